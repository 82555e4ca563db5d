// JSON with integers of 64 bits. Node 20 has no JSON.rawJSON, so they pass through as marked strings.

import { randomUUID } from "node:crypto";
import { types } from "node:util";

const MARK = randomUUID();
const MARKED = new RegExp(`"${MARK}(-?\\d+)"`, "g");
// An escape, a quote or a number. A pattern for whole strings would overflow the stack on long ones.
const TOKENS = /\\.|"|-?\d+(?:\.\d+)?(?:[eE][+-]?\d+)?/g;

/** A bigint becomes a number, bytes base64, a Map an object, and a Set an array. */
export function stringify(value: unknown): string {
  const text = JSON.stringify(value, function (this: Record<string, unknown>, key, each: unknown) {
    const original = this[key]; // before toJSON, which a Buffer has
    if (typeof original === "bigint") return MARK + original;
    // Under Jest, values such as the results of structuredClone come from another realm, where instanceof fails.
    if (types.isUint8Array(original)) return Buffer.from(original).toString("base64");
    const tag = (each as { [Symbol.toStringTag]?: unknown } | null | undefined)?.[Symbol.toStringTag];
    if (each instanceof Map || tag === "Map") return Object.fromEntries(each as Map<string, unknown>);
    if (each instanceof Set || tag === "Set") return [...(each as Set<unknown>)];
    if (each instanceof Promise || tag === "Promise") throw new TypeError("JSON has no promises: is an await missing?");
    if (typeof each === "number" && !Number.isFinite(each)) throw new TypeError(`JSON has no ${each}`);
    return each;
  }) as string | undefined;
  if (text === undefined) throw new TypeError(`expected bytes, text or a value for JSON, not ${typeof value}`);
  return text.replace(MARKED, "$1");
}

/** An integer that a number cannot hold exactly becomes a bigint. */
export function parse(text: string): unknown {
  const plain: unknown = JSON.parse(text);
  if (!/\d{16}/.test(text)) return plain;
  let inString = false;
  const marked = text.replace(TOKENS, (token) => {
    if (token === '"') inString = !inString;
    return !inString && /^-?\d{16,}$/.test(token) && !Number.isSafeInteger(Number(token)) ? `"${MARK}${token}"` : token;
  });
  return JSON.parse(marked, (_, each: unknown) =>
    typeof each === "string" && each.startsWith(MARK) ? BigInt(each.slice(MARK.length)) : each,
  );
}
