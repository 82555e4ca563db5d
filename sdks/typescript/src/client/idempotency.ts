// What a client checks before it sends an idempotency key.

import { inspect } from "node:util";

import { DiarchyError } from "../errors.js";
import { Attempts, type Route } from "./retry.js";
import type { WriteOptions } from "./values.js";
import { Limit, sleep } from "./waiting.js";

const FEATURE = "idempotency_keys";
const KEY_BYTES_MAX = 255;
const ASK_FOR_MS = 2000;
const ASK_AGAIN_AFTER_MS = 200;

/** Returns the key as the protocol has it, where "" stands for none. */
export function checkKey({ idempotencyKey: key }: WriteOptions): string {
  if (key === undefined) return "";
  if (typeof key !== "string") throw new TypeError(`idempotencyKey is ${inspect(key, { depth: 0 })}: expected a string`);
  // All lone surrogates have the same encoding, so different keys would become one.
  if (/\p{Surrogate}/u.test(key)) throw invalid("an idempotency key must be UTF-8, and this one has a lone surrogate");
  const size = Buffer.byteLength(key);
  if (size < 1 || size > KEY_BYTES_MAX) {
    throw invalid(`an idempotency key must have 1 to ${KEY_BYTES_MAX} bytes, and this one has ${size}`);
  }
  return key;
}

/** For writes that a key would not make safe to repeat. Their types do not stop an object with more options. */
export function refuseKey(what: string, options: WriteOptions | undefined): void {
  if (options?.idempotencyKey !== undefined) throw invalid(`${what} takes no idempotency key`);
}

function invalid(why: string): DiarchyError {
  return new DiarchyError(`${why}; nothing was sent`, "invalid");
}

/**
 * Returns once any node has confirmed that the cluster honors keys. Below feature level 8 it would ignore them.
 * Usually a link's greeting has. But the cluster may have been upgraded since, or that node had just started.
 */
export async function requireKeys({ cluster, group, address }: Route, limit: Limit): Promise<void> {
  const brief = new Limit(Math.min(limit.leftMs, ASK_FOR_MS), limit.signal);
  while (!cluster.features.has(FEATURE)) {
    cluster.throwIfClosed();
    brief.throwIfAborted();
    if (brief.leftMs <= 0) {
      const message = "an idempotency key needs feature level 8, which no node has confirmed: see 'diarchy upgrade status'";
      throw new DiarchyError(message, "unsupported");
    }
    const version = await new Attempts({ cluster, group, address }, brief)
      .ask((rpc, call) => rpc.version({}, call))
      .catch(() => undefined); // the response to the greeting then stands
    for (const feature of version?.features ?? []) cluster.features.add(feature);
    if (cluster.features.has(FEATURE)) return;
    address = cluster.after(address);
    await sleep(Math.min(ASK_AGAIN_AFTER_MS, brief.leftMs), limit.signal, cluster.closed);
  }
}
