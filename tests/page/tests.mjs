// The status page in a real browser: `make page`. The pictures in `target/page` show what the tests saw.

import assert from "node:assert/strict";
import { mkdirSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { Browser } from "./browser.mjs";
import { Cluster, ctl, json } from "./cluster.mjs";
import { coordinatorOf } from "./large.mjs";
import { Mock } from "./mock.mjs";
import { kill, until } from "./processes.mjs";

const HOSTILE = ["</code><img src=x onerror=document.title='taken'>", "<script>document.title='taken'</script>"];
const SPLIT_KEYS = [...HOSTILE, ..."abcdefghijklmnopqrst", `u\u202e${"long".repeat(100)}`];
const FROM = "#regions td[data-name=From]";

/** @type {(browser: Browser, name: string) => Promise<void>} */
async function looksRight(browser, name) {
  mkdirSync("target/page", { recursive: true });
  for (const width of [390, 900, 1280]) {
    for (const scheme of ["dark", "light"]) {
      await browser.look(width, scheme);
      writeFileSync(`target/page/${name}-${width}-${scheme}.png`, await browser.picture("#list"));
      assert.equal(await browser.run(() => document.documentElement.scrollWidth), width, "the page is wider than its window");
    }
  }
  assert.doesNotMatch((await browser.texts("body"))[0], /undefined|NaN|null|\[object/);
  assert.equal(await browser.run(() => document.querySelectorAll("img, main script").length), 0);
  assert.deepEqual(browser.errors, []);
}

/** @type {(browser: Browser) => Promise<number>} The middle of the darkest pixels at the map's right edge, as a share of its height. */
const hottest = browser => browser.run(selector => {
  const map = document.querySelector(selector), { data } = map.getContext("2d").getImageData(map.width - 1, 0, 1, map.height);
  const greens = [...data].filter((_, nth) => nth % 4 === 1), darkest = Math.min(...greens);
  return (greens.indexOf(darkest) + greens.lastIndexOf(darkest) + 1) / 2 / map.height;
}, "#map");

test("a cluster of four stores", async t => {
  const cluster = await Cluster.start(["a", "b", "c", "d"], SPLIT_KEYS), browser = await Browser.start();
  t.after(() => { cluster.stop(); browser.close(); });
  const [first, second, third, last] = cluster.stores;
  await ctl(first.address, "scheduler", "pause", "fill");
  let readsOfOthers = 0;
  cluster.load(key => ({ reads: key === HOSTILE[0] ? 80 : readsOfOthers, writes: key === "p" ? 40 : 0 }));
  await browser.open(last.status);

  await t.test("a hot range appears where it is, and a click names its region", async () => {
    for (const [by, from, to] of [["writes", "p", "q"], ["reads", ...HOSTILE]]) {
      await browser.click(`#by [value=${by}]`);
      await browser.shows("#peak", `Most ${by} in the last minute: `);
      await browser.shows("#peak", `${from} to ${to}`);
      const down = await hottest(browser), { id } = await json(first.address, `/pd/api/v1/region/key/${encodeURIComponent(from)}`);
      assert.equal(SPLIT_KEYS[Math.floor(down * (SPLIT_KEYS.length + 1)) - 1], from);
      await browser.click("#map", 0.99, down);
      await browser.shows("#picked", `${from} to ${to}: region ${id} `);
      await browser.shows("#tip", `${from} to ${to}`);
      assert.deepEqual(await browser.texts(FROM), [from]);
      await browser.run(() => history.back());
      await browser.shows("#shown", "1–20 of 24");
    }
  });

  await t.test("curves show the load", () => browser.shows("#curves b", /^[4-9]\d\/s\n[2-4]\d\/s\n[\d.]+ m?s\n[\d.]+ m?s\n/).then(() => {}));

  await t.test("the load names its client, prefix and key, and a click measures the disk", async () => {
    await browser.shows("#top-clients", "127.0.0.1");
    await browser.shows("#top-prefixes", "</");
    await browser.shows("#top-keys", `${HOSTILE[0]}!`);
    await browser.shows("#keys", "</");
    await browser.shows("#threshold", "500 ms");
    assert.deepEqual(await browser.texts("#usage"), []);
    await browser.click("#measure-disk");
    await browser.shows("#usage-note", /The data directories take [1-9]/);
  });

  await t.test("hostile keys stay text", async () => {
    assert.deepEqual((await browser.texts(FROM)).slice(1, 3), HOSTILE);
    await looksRight(browser, "healthy");
    await browser.open(last.status, "#by=constructor&store=<img>&from=75E3");
    await browser.shows(FROM, /^u\\342\\200\\256long\w+…\w+$/);
    await looksRight(browser, "long-key");
  });

  await t.test("regions are sorted, paged and found", async () => {
    await browser.open(last.status);
    await browser.click("#next");
    await browser.shows(FROM, /^r\ns\n/);
    await browser.click("#regions th:last-child a");
    await browser.shows(FROM, /^p\n/);
    await browser.click("#key");
    await browser.send("Input.insertText", { text: "k\\x00" });
    await browser.click("#search button");
    await browser.shows(FROM, /^k\nl\n/);
    await browser.open(last.status, "#only=unwell");
    await browser.shows("#regions", "There is no such region.");
  });

  await t.test("a drain shows its progress, and schedulers their reasons", async () => {
    await browser.open(last.status);
    await browser.shows("#schedulers", "until raftyard ctl scheduler resume fill");
    await ctl(first.address, "config", "set", "schedule.replica-schedule-limit", "0");
    await ctl(first.address, "store", "remove", String((await json(first.status, "/status")).store_id));
    await browser.shows("#stores", /Draining[^]*\d+ regions left/);
    await looksRight(browser, "draining");
  });

  await t.test("moves show their steps", async () => {
    // Copies to a store that has just died do not end. A new leader of the coordinator would not know that store, and
    // begin none.
    const leader = String((await json(second.status, "/status")).store_id);
    await until("a survivor leads the coordinator", () => ctl(first.address, "coordinator", "transfer", leader));
    const path = `/pd/api/v1/store/${(await json(third.status, "/status")).store_id}`, sinceNs = Date.now() * 1e6;
    await until("the leader has heard the store", async () => (await json(second.address, path)).store.last_heartbeat > sinceNs);
    kill(third.child);
    await until("repairs go on", () => ctl(first.address, "config", "set", "schedule.replica-schedule-limit", "64"));
    await browser.shows("#operators", /\d of \d/);
    await looksRight(browser, "moves");
  });

  await t.test("one outage is one message, and the map outlasts the coordinator", async () => {
    readsOfOthers = 5;
    [first, second].forEach(store => kill(store.child));
    await browser.shows("#verdict", /^Stores \d+, \d+ and \d+ are out of reach$/);
    await browser.shows("#effect", /have no quorum.*The coordinator has no leader/);
    await browser.shows("#severity", "Outage");
    await browser.shows("#first-steps p", "switch the stores off for good");
    await browser.shows("#first-steps li", /^Start stores/);
    await browser.shows("#first-steps .irreversible", /lost for good, run raftyard ctl recover --failed .*cannot be undone/);
    assert.equal((await browser.texts(".message.critical")).length, 1);
    await browser.shows("#heat-note", "The map has no new figures");
    await browser.shows("#curves-note", "3 stores");
    await browser.shows("#curves figure:last-child b", /^[1-9]/);
    await browser.shows("#keys", "p to q");
    await looksRight(browser, "outage");
    await browser.click("summary");
    await browser.shows("#findings", `(${second.address}) does not answer`);
    kill(last.child);
    await browser.shows("#verdict", `${last.status} does not answer`);
  });
});

test("slow requests, names of rows, and missing rights", async t => {
  const mock = await Mock.start(HOSTILE[0]), browser = await Browser.start();
  t.after(() => { mock.close(); browser.close(); });
  await browser.open(mock.address);
  await browser.shows("#slow td[data-name='Longest phase']", /^queue 640 ms\nreplicate 270 ms/);
  for (const column of ["Request", "Client", "Key"]) await browser.shows(`#slow td[data-name=${column}]`, HOSTILE[0]);
  await browser.shows("#slow", "blocked at orders/8");
  await browser.shows("#top-clients", /billing\s+800\/s · 80 %/);
  assert.doesNotMatch(String(await browser.texts("#top-keys")), /by\/chance/, "a key below 1 % is hidden");
  await browser.shows("#peak", "etcd /app/, orders/ (keys a to o)");
  await browser.shows("#keys", "table stock");
  assert.ok(!mock.asked.has("/du"), "only a click measures the disk");
  await browser.click("#measure-disk");
  await browser.shows("#usage", HOSTILE[0]);
  for (const id of ["load", "slow", "usage"]) await browser.shows(`#${id}-note`, "Without store 3: it does not answer");
  await looksRight(browser, "activity");

  mock.mayReadKeys = false;
  await browser.open(mock.address);
  await browser.shows("#peak", ": keys a to o");
  for (const id of ["load", "slow"]) await browser.shows(`#${id}-note`, "the right to read all keys");
  await browser.click("#measure-disk");
  await browser.shows("#usage-note", "raftyard:monitor");
  await browser.shows("#verdict", "healthy");
  await looksRight(browser, "no-right");
});

test("100,000 regions draw within a second", async t => {
  const { status, child } = await coordinatorOf(100_000, 70_000, HOSTILE[0]), browser = await Browser.start();
  t.after(() => { kill(child); browser.close(); });
  await until("the map has all regions", async () => (await json(status, "/heat?by=size")).columns.at(-1).every(Boolean));
  const began = Date.now();
  await until("the health check has all regions", async () => (await json(status, "/overview")).region_count === 100_000);
  t.diagnostic(`the first health check took ${Date.now() - began} ms`);
  // The test cannot wait for an hour, so the page gets the last column for each step.
  const prepare = () => {
    const { json } = Response.prototype;
    Response.prototype.json = function () {
      return json.call(this).then(answer => answer.columns ? { ...answer, columns: Array(240).fill(answer.columns.at(-1)) } : answer);
    };
    const watch = () => document.querySelector("#peak a") && document.querySelector("#regions code") ? setTimeout(() => performance.mark("drawn")) : requestAnimationFrame(watch);
    watch();
  };
  await browser.send("Page.addScriptToEvaluateOnNewDocument", { source: `(${prepare})()` });
  const times = [];
  while (times.length < 5) {
    await browser.open(status);
    times.push(Math.round(await until("the page is drawn", () => browser.run(() => performance.getEntriesByName("drawn")[0]?.startTime))));
  }
  t.diagnostic(`from the navigation to map and tables: ${times.join(", ")} ms`);
  await browser.shows("#peak", "5,000/s");
  await browser.click("#map", 0.5, await hottest(browser));
  await browser.shows("#picked", /: regions? 1070000\b/);
  await browser.shows("#stores", `zone=${HOSTILE[0]}`);
  await looksRight(browser, "large");
  assert.ok(Math.min(...times) < 1000, "the best of five counts, because other programs may take the cores");
});
