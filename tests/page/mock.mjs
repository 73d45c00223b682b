// The page with fixed answers, for states that a real cluster reaches only with faults or certificates.

import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { newAddress } from "./cluster.mjs";

const PAGE = new URL("../../components/front/server/src/http/status/page.html", import.meta.url);

/** @type {(key: string) => string} */
const hex = key => Buffer.from(key, "latin1").toString("hex").toUpperCase();
/** @type {(name: string, requests: number, key?: string) => object} */
const load = (name, requests, key = name) => ({ name, key_hex: hex(key), requests, bytes: 200 * requests, time_ms: requests, conflicts: 0 });

/** @type {(markup: string) => Record<string, object>} */
function answers(markup) {
  const keys = Array.from({ length: 16 }, (_, nth) => nth ? hex(String.fromCharCode(16 * nth)) : ""), long = "long".repeat(32);
  const cause = "it does not answer", missing = [{ store_id: 3, cause }];
  const slow = { store_id: 1, unix_ms: Date.now(), request: "prewrite", client: "billing", key: "orders/7", bytes: 300, total_ms: 912, phases: { lock: 0, queue: 640, read: 2, replicate: 270 } };
  return {
    "/overview": {
      age_ms: 0, kind: "txn", placement_driver: true, problems: [], notices: [], stores: [], operators: [], schedulers: [],
      regions: [], region_count: 16, regions_selected: 0, unwell_regions: {},
    },
    "/traffic/stores": { stores: [], missing: [] },
    "/heat": { keys, names: keys.map(() => null), columns: Array(16).fill(keys.map((_, row) => ({ 0: 100, 6: 850, 7: 20 })[row] ?? 0)) },
    "/top": {
      period_ms: 10_000, total: load("", 10_000), missing,
      clients: [load("billing", 8000), load(markup, 2000)],
      prefixes: [load("etcd /app/", 6000, "etcd/k//app/"), load("orders/", 2500), load("table stock", 1000, "\x02stock\0"), load(markup, 300), load("(no prefix)", 200, "")],
      keys: [load("orders/7", 900), load(long, 500), load(markup, 100), load("by/chance", 99)],
    },
    "/slow": { threshold_ms: 500, missing, requests: [slow, { ...slow, client: markup, key: markup, error: markup, blocked_at: "orders/8" }, { ...slow, key: long, phases: {} }] },
    "/du": {
      prefixes: ["orders/", markup].map((name, nth) => ({ name, prefix: hex(name), bytes: 9e8 >> 3 * nth })), other: { bytes: 4e6 }, deleted_bytes: 0,
      stores: [{ directory_bytes: 2e9, log_bytes: 3e8, reserve_bytes: 5e8, preallocated_bytes: 1e8 }], missing,
    },
  };
}

export class Mock {
  address = newAddress();
  mayReadKeys = true;
  /** @type {Set<string>} The paths that the page has asked for. */
  asked = new Set();
  #server = createServer();

  /** @type {(markup: string) => Promise<Mock>} `markup` is a client's name, a prefix and a key. */
  static async start(markup) {
    const mock = new Mock();
    mock.#server.on("request", ({ url = "" }, answer) => {
      const [path] = url.split("?");
      mock.asked.add(path);
      if (path === "/") answer.setHeader("content-type", "text/html").end(readFileSync(PAGE));
      else if (!mock.mayReadKeys && ["/top", "/slow", "/du"].includes(path)) answer.writeHead(403).end('{"error": "permission denied"}');
      else answer.end(JSON.stringify(answers(markup)[path]));
    });
    await once(mock.#server.listen(Number(mock.address.split(":")[1]), "127.0.0.1"), "listening");
    return mock;
  }

  close() {
    this.#server.close().closeAllConnections();
  }
}
