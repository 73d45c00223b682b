// Real processes of the program in RAFTYARD, on loopback, and a load for them.

import { execFile } from "node:child_process";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { call, frame } from "./grpc.mjs";
import { directory, kill, start, until } from "./processes.mjs";

/** @typedef {{address: string, status: string, child: import("./processes.mjs").Child}} Process */

export const PROGRAM = process.env.RAFTYARD ?? "target/debug/raftyard";
const MOST_UNDER_WAY = 500;
let nextPort = Number(process.env.FIRST_PORT ?? 32000);

export const newAddress = () => `127.0.0.1:${nextPort++}`;

/** @type {(address: string, path: string) => Promise<any>} */
export async function json(address, path) {
  const answer = await fetch(`http://${address}${path}`);
  if (!answer.ok) throw new Error(`${path}: ${await answer.text()}`);
  return answer.json();
}

/** @type {(address: string, ...words: string[]) => Promise<unknown>} */
export const ctl = (address, ...words) => promisify(execFile)(PROGRAM, ["ctl", "--pd", address, ...words]);

/** @type {(address: string, ...words: string[]) => Promise<Process>} */
export async function launch(address, ...words) {
  const status = newAddress(), home = directory();
  const child = start(PROGRAM, [...words, "--addr", address, "--status-addr", status, "--data-dir", join(home, "data"), "--log-file", join(home, "log")]);
  // A cluster that has the ports already must get no command.
  await until("the process answers", async () => child.exitCode !== null || JSON.stringify(await json(status, "/config")).includes(home));
  if (child.exitCode !== null) throw new Error("the process has ended; if its ports are taken, set FIRST_PORT");
  return { address, status, child };
}

export class Cluster {
  /** @type {Process[]} */
  stores = [];
  #isRunning = true;

  /** @type {(zones: string[], splitKeys: string[]) => Promise<Cluster>} A store for each zone. */
  static async start(zones, splitKeys) {
    const cluster = new Cluster(), addresses = zones.map(newAddress), config = join(directory(), "raftyard.toml");
    writeFileSync(config, `[coordinator]\nsplit-keys = ${JSON.stringify(splitKeys)}\n[raftstore]\npd-heartbeat-interval-ms = 10_000\n`);
    cluster.stores = await Promise.all(addresses.map((address, nth) =>
      launch(address, "server", "--config", config, "--join", addresses.join(), "--labels", `zone=${zones[nth]}`)));
    await until("the cluster is founded", () => ctl(addresses[0], "init"));
    await until("the cluster serves", () => ctl(addresses[0], "put", "key", "value"));
    return cluster;
  }

  /**
   * Reads and writes the first key of each region, at these rates a second, until the cluster stops. Requests may fail.
   * @param {(key: string) => {reads: number, writes: number}} rates
   */
  async load(rates) {
    const api = this.stores[0].address, /** @type {{stores: any[]}} */ { stores } = await json(api, "/pd/api/v1/stores");
    let /** @type {any[]} */ regions = [], underWay = 0;
    for (let round = 0; this.#isRunning; round++, await sleep(50)) {
      if (round % 20 === 0) json(api, "/pd/api/v1/regions").then(answer => ({ regions } = answer), () => {});
      for (const { id, start_key, epoch, leader } of regions) {
        const key = Buffer.from(start_key, "hex").toString(), { reads, writes } = rates(key);
        const address = stores.find(({ store }) => store.id === leader?.store_id)?.store.address;
        /** @type {(method: string, rate: number, more: object) => void} */
        const send = (method, rate, more) => {
          for (let left = rate / 20 - Math.random(); address && left > 0 && underWay < MOST_UNDER_WAY; left--) {
            underWay++;
            const request = frame({ 1: { 1: id, 2: { 1: epoch.conf_ver, 2: epoch.version } }, 2: `${key}!`, ...more });
            call(address, `tikvpb.Tikv/${method}`, request).catch(() => {}).finally(() => underWay--);
          }
        };
        send("RawGet", reads, {});
        send("RawPut", writes, { 3: "value" });
      }
    }
  }

  stop() {
    this.#isRunning = false;
    this.stores.forEach(store => kill(store.child));
  }
}
