// Enough of gRPC to send requests. The numbers of the fields are those of `proto/`.

import { connect } from "node:http2";

/** @typedef {{[field: number]: number | bigint | string | Message | Message[]}} Message */

/** @type {(value: bigint) => number[]} */
const varint = value => value < 128n ? [Number(value)] : [Number(value & 127n) | 128, ...varint(value >> 7n)];

/** @type {(message: Message) => number[]} */
function encode(message) {
  /** @type {number[]} */
  const out = [];
  for (const [field, values] of Object.entries(message)) {
    for (const value of Array.isArray(values) ? values : [values]) {
      if (typeof value === "number" || typeof value === "bigint") {
        out.push(...varint(BigInt(field) * 8n), ...varint(BigInt(value)));
      } else {
        const bytes = typeof value === "string" ? Buffer.from(value) : encode(value);
        out.push(...varint(BigInt(field) * 8n + 2n), ...varint(BigInt(bytes.length)), ...bytes);
      }
    }
  }
  return out;
}

/** @type {(message: Message) => Buffer} */
export function frame(message) {
  const bytes = Buffer.from([0, 0, 0, 0, 0, ...encode(message)]);
  bytes.writeUInt32BE(bytes.length - 5, 1);
  return bytes;
}

/** @type {Map<string, import("node:http2").ClientHttp2Session>} */
const sessions = new Map();

/** @type {(address: string, method: string, frames: Buffer) => Promise<void>} Waits for the end of the answers, and drops them. */
export function call(address, method, frames) {
  const forget = () => sessions.delete(address);
  const session = sessions.get(address) ?? connect(`http://${address}`, { maxSessionMemory: 100 }).on("error", forget).on("close", forget);
  sessions.set(address, session);
  return new Promise((resolve, reject) => {
    /** @type {(headers: import("node:http2").IncomingHttpHeaders) => unknown} */
    const check = headers => Number(headers["grpc-status"]) && reject(new Error(`${method}: ${headers["grpc-message"]}`));
    const stream = session.request({ ":method": "POST", ":path": `/${method}`, "content-type": "application/grpc", te: "trailers" });
    stream.on("response", check).on("trailers", check).on("error", reject).on("close", resolve).resume().end(frames);
  });
}
