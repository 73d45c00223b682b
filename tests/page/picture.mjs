// Writes a picture of the status page to the file in its argument: `make picture`. A transactional playground works for
// it under the full load of `raftyard bench`, for MINUTES. A multiple of 4 fills the page's time axis.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Browser } from "./browser.mjs";
import { PROGRAM, ctl, json, newAddress } from "./cluster.mjs";
import { start, until } from "./processes.mjs";

const MINUTES = Number(process.env.MINUTES || 8);
assert.ok(MINUTES >= 1 && MINUTES <= 60, "MINUTES must be from 1 to 60");

const KEYS = 10_000, HOT_KEY = "/services/leader";
/** A shop. `from`, `to` and `splitAt` are shares of the time; a load without `to` outlasts the picture. */
const LOADS = [
  { prefix: "carts/", load: "put", clients: 12, from: 0, regions: 8 },
  { prefix: "orders/", load: "put", clients: 16, from: 0, regions: 10, splitAt: 0.4 },
  { prefix: "products/", load: "get", clients: 12, from: 0, regions: 3 },
  { prefix: "stock/", load: "put", clients: 24, from: 0.3, to: 0.5, regions: 6 },
  { prefix: "sessions/", load: "put", clients: 12, from: 0.6, regions: 7 },
  { prefix: "/services/", load: "put", clients: 4, from: 0, isEtcd: true },
];

const browser = await Browser.start(), etcd = newAddress();
const playground = start(PROGRAM, ["playground", "--api", "txn", "--regions", "1", "--etcd-addr", etcd], ["pipe", "pipe", "inherit"]);
playground.on("exit", () => assert.fail("the playground has ended"));
let said = "";
playground.stdout?.on("data", text => { said += text; });
const [, address, status] = await until("the playground serves", async () => said.match(/^ *\d+ +[a-z]+ +(127\.0\.0\.1:\d+) +(127\.0\.0\.1:\d+)/m));
await ctl(address, "split", ...LOADS.map(({ prefix, isEtcd }) => isEtcd ? `etcd/k/${prefix}` : prefix).sort().slice(1));

/**
 * Splits the keys of a load into regions of different sizes. The keys have the id of their run, and then eight digits.
 * @param {string} prefix @param {number} regions
 */
async function split(prefix, regions) {
  const scan = () => ctl(address, "kv", "scan", `--prefix=${prefix}`, "--limit=1", "--keys-only");
  const [, run] = await until(`${prefix} has keys`, async () => (await scan()).stdout.match(/^(.*)\d{8}$/m));
  const borders = Array.from({ length: regions - 1 }, (_, at) => Math.round(KEYS * ((at + 1) / regions) ** 2));
  await ctl(address, "split", ...borders.map(number => run + String(number).padStart(8, "0")));
}

for (const { prefix, load, clients, from, to = 10, isEtcd, regions, splitAt = from } of LOADS) {
  if (regions) setTimeout(() => split(prefix, regions), splitAt * MINUTES * 60_000);
  const words = [load, isEtcd ? `--etcd=${etcd}` : `--pd=${address}`, `--prefix=${prefix}`, `--keys=${KEYS}`, `--clients=${clients}`, `--seconds=${Math.ceil((to - from) * MINUTES * 60)}`];
  setTimeout(() => start(PROGRAM, ["bench", ...words], ["ignore", "ignore", "inherit"])
    .on("exit", code => assert.equal(code, 0, `the load of ${prefix} has failed`)), from * MINUTES * 60_000);
}
/** @returns {Promise<never>} */
async function readHotKey() {
  const body = JSON.stringify({ key: btoa(HOT_KEY) });
  for (;;) await (await fetch(`http://${etcd}/v3/kv/range`, { method: "POST", body })).text();
}
for (let reader = 0; reader < 4; reader++) setTimeout(readHotKey, 0.8 * MINUTES * 60_000);
console.log(`a load runs for ${MINUTES} minutes: http://${status}/`);
await sleep((MINUTES - 1) * 60_000);
// One more step would lengthen the time axis.
await until("the curves are complete", async () => (await json(status, "/traffic")).points.length >= 4 * MINUTES);
await browser.open(status);
await browser.shows("#verdict", "The cluster is healthy");
await browser.shows("#top-prefixes", "orders/");
await browser.shows("#top-keys", HOT_KEY);
await browser.shows("#keys", "carts/");
// The curves of the stores come with the next overview.
await sleep(3000);
writeFileSync(process.argv[2], await browser.picture("#stores"));
console.log((await browser.texts("#curves figure")).map(text => text.split("\n").slice(0, 2).join(": ")).join("\n"));
process.exit();
