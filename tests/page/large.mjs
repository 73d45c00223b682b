// A real coordinator with very many regions. This file plays their one store.

import { createServer } from "node:http";
import { json, launch, newAddress } from "./cluster.mjs";
import { call, frame } from "./grpc.mjs";
import { kill, until } from "./processes.mjs";

/** The id of the first region. */
const FIRST = 1_000_000;

/** @type {(count: number, hot: number, label: string) => Promise<import("./cluster.mjs").Process>} Region `n` begins at `key/n`. */
export async function coordinatorOf(count, hot, label) {
  const coordinator = await launch(newAddress(), "coordinator", "--api", "raw", "--replicas", "1", "--initial-regions", "1");
  // A process that lives on would keep a failed test from ending.
  await fill(coordinator.address, count, hot, label).catch(error => { kill(coordinator.child); throw error; });
  return coordinator;
}

/** @type {(address: string, count: number, hot: number, label: string) => Promise<void>} */
async function fill(address, count, hot, label) {
  const store = newAddress();
  createServer((_, answer) => answer.end('{"store_id": 1, "points": []}')).listen(Number(store.split(":")[1]), "127.0.0.1").unref();
  // The id has too many digits for a number.
  const id = async () => (await (await fetch(`http://${address}/pd/api/v1/cluster`)).text()).match(/"id":(\d+)/)?.[1];
  const header = { 1: BigInt(await until("the coordinator leads", id)) };
  // A new cluster refuses a store of a lower level.
  const { level } = await json(address, "/pd/api/v1/upgrade");
  await call(address, "pdpb.PD/AllocID", frame({ 1: header }));
  await call(address, "pdpb.PD/PutStore", frame({ 1: header, 2: { 1: 1, 2: store, 4: { 1: "zone", 2: label }, 5: "8.5.6", 7: store, 1002: level } }));
  for (const step of ["GetLayout", "ConfirmBootstrap"]) await call(address, `raftyard.coordinator.Coordinator/${step}`, frame({ ...header, 2: 1, 3: 1 }));
  /** @type {(nth: number) => string} */
  const key = nth => nth % count ? `key/${String(nth).padStart(6, "0")}` : "";
  const reports = Array.from({ length: count }, (_, nth) => {
    const peer = { 1: 2 * FIRST + nth, 2: 1 }, region = { 1: FIRST + nth, 2: key(nth), 3: key(nth + 1), 4: { 1: 9, 2: 9 }, 5: peer };
    const seconds = 600, writes = nth === hot ? 5000 : nth % 7;
    return frame({ 1: header, 2: region, 3: peer, 10: 200 << 20, 12: { 2: seconds }, 14: 9, 16: { 7: writes * seconds } });
  });
  await call(address, "pdpb.PD/RegionHeartbeat", Buffer.concat(reports));
}
