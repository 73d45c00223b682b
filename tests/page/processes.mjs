// Processes and directories that end with this program.

import { spawn } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

/** @typedef {import("node:child_process").ChildProcess} Child */

/** Only a broken build waits so long. */
const DEADLINE_MS = 240_000;

const top = mkdtempSync(join(tmpdir(), "raftyard-page-"));
/** @type {Set<Child>} */
const running = new Set();

export const directory = () => mkdtempSync(join(top, "data-"));

/** @type {(program: string, words: string[], stdio?: import("node:child_process").StdioOptions) => Child} */
export function start(program, words, stdio = "inherit") {
  const child = spawn(program, words, { stdio, detached: true, env: { ...process.env, TMPDIR: top } });
  running.add(child);
  return child.on("exit", () => running.delete(child));
}

/** @type {(child: Child) => void} Ends the child's own children too. */
export function kill(child) {
  if (running.delete(child) && child.pid) process.kill(-child.pid, "SIGKILL");
}

/** @type {<T>(what: string, attempt: () => Promise<T>) => Promise<NonNullable<T>>} Repeats an attempt that fails or gives nothing. */
export async function until(what, attempt) {
  let cause;
  for (const end = Date.now() + DEADLINE_MS; Date.now() < end; await sleep(250)) {
    const result = await attempt().catch(error => void (cause = error));
    if (result) return result;
  }
  throw new Error(`waited in vain: ${what}`, { cause });
}

for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) process.on(signal, () => process.exit(1));
process.on("exit", () => {
  running.forEach(kill);
  rmSync(top, { recursive: true, maxRetries: 5 });
});
