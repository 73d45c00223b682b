// Writes a picture of the status page to the file in its argument: `make picture`. A real cluster works for it, for
// some minutes.

import { writeFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Browser } from "./browser.mjs";
import { Cluster } from "./cluster.mjs";

const LOAD_MS = 12 * 60_000;

/** @type {(name: string, regions: number) => string[]} */
const keys = (name, regions) => Array.from({ length: regions }, (_, nth) => `${name}/${String(nth).padStart(2, "0")}`);
/** @type {(at: number, middle: number, width: number) => number} */
const bell = (at, middle, width) => Math.exp(-(((at - middle) / width) ** 2));

const began = Date.now();
const cluster = await Cluster.start(["a", "b", "c"], [...keys("cart", 7), ...keys("order", 24), ...keys("stock", 8), ...keys("user", 8)]);
// A shop: orders are appended, some carts are always busy, and a job rewrites the stock.
cluster.load(key => {
  const [name, number] = key.split("/"), nth = Number(number), time = (Date.now() - began) / LOAD_MS;
  const writes = {
    cart: bell(nth, 3, 1.2) * (16 + 8 * Math.sin(14 * time)),
    order: 50 * bell(nth, 1 + 21 * time, 1.3),
    stock: 25 * bell(time, 0.4, 0.08) * bell(nth, 3.5, 3),
    user: 6 * bell(nth, 4, 1.5),
  }[name] ?? 0;
  return { writes, reads: name === "user" ? 20 + 15 * bell(time, 0.7, 0.2) : 0 };
});
console.log(`a load runs for ${LOAD_MS / 60_000} minutes: http://${cluster.stores[0].status}/`);
const browser = await Browser.start();
await sleep(began + LOAD_MS + 8000 - Date.now());
await browser.open(cluster.stores[0].status);
await browser.shows("#peak", "order");
// The curves of the stores come with the next overview.
await sleep(3000);
writeFileSync(process.argv[2], await browser.picture("#stores"));
process.exit();
