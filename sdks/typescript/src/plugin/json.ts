// The JSON of commands, answers and events. The texts of errors become answers, so they never quote Node's own,
// which change between versions.

import { isUtf8 } from "node:buffer";

import * as json from "../client/json.js";
import { Refused } from "../errors.js";

/** What a client reads if a machine answers with a T. */
export type Json<T> = T extends string | number | boolean | null
  ? T
  : T extends bigint
    ? number | bigint
    : T extends Date | Uint8Array
      ? string
      : T extends ReadonlyMap<unknown, infer V>
        ? Record<string, Json<V>>
        : T extends ReadonlySet<infer E> | readonly (infer E)[]
          ? Json<E>[]
          : T extends object
            ? { [K in keyof T]: Json<T[K]> }
            : unknown extends T
              ? unknown
              : undefined;

const DEPTH_MAX = 64;

/** Reads a client's JSON, without the values on which ordinary code would crash. */
export function parse(data: Buffer): unknown {
  try {
    const text = data.toString();
    const value: unknown = JSON.parse(text); // unlike json.parse, it does not recurse
    if (isUtf8(data) && isHarmless(value, DEPTH_MAX)) return /\d{16}/.test(text) ? json.parse(text) : value;
  } catch (error) {
    if (!(error instanceof SyntaxError)) throw error; // a lack of memory is no answer
  }
  throw new Refused(`expected JSON in UTF-8, with finite numbers, at most ${DEPTH_MAX} levels and no key "__proto__"`);
}

const HALF_A_PAIR = /\p{Surrogate}/u;

function isHarmless(value: unknown, depth: number): boolean {
  if (typeof value === "string") return !HALF_A_PAIR.test(value);
  if (typeof value === "number") return Number.isFinite(value);
  if (typeof value !== "object" || value === null) return true;
  if (depth === 0) return false;
  if (Array.isArray(value)) return value.every((each) => isHarmless(each, depth - 1));
  return Object.entries(value).every(([key, each]) => key !== "__proto__" && isHarmless(key, 0) && isHarmless(each, depth - 1));
}

/** An answer or event. Bytes are copied, because the machine may change them before they are sent. */
export function dump(value: unknown): Buffer {
  return value instanceof Uint8Array ? Buffer.from(value) : Buffer.from(json.stringify(value ?? null));
}

/** A command or query as a client sends it: bytes stay, text becomes UTF-8, and everything else JSON. */
export function request(value: unknown): Buffer {
  return typeof value === "string" ? Buffer.from(value) : dump(value);
}

/** The same bytes, without a copy. */
export function asBuffer(bytes: Uint8Array): Buffer {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
}
