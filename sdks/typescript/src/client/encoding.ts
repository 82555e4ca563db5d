// The commands and answers of the key-value machine, as fsm/kv/doc.go describes them. Nothing here does input or output.

import { inspect } from "node:util";

import { shareAcrossCopies } from "../copies.js";
import { Conflict, DiarchyError, type Happened, Refused } from "../errors.js";
import { Payload, type Result, toDate, type Token } from "./values.js";
import { milliseconds } from "./waiting.js";

export enum Code {
  Put = 1,
  Delete,
  Cas,
  DeleteIf,
  Append,
  Add,
  Get,
  Txn,
  List,
  Watch,
  PutInSession,
  Lock,
}

const TTL_MAX_MS = 9e12; // the machine counts nanoseconds in 63 bits

/** A key or value. Text stands for its UTF-8. */
export type Bytes = string | Uint8Array;

/** A key with its value. */
export class Item extends Payload {
  /** A key need not be UTF-8. If it is not, only `keyBytes` is exact. */
  readonly key: string;
  readonly keyBytes: Uint8Array;
  /** The number of the command that last wrote it. */
  readonly revision: bigint;
  readonly expires: Date | undefined;

  /** @internal */
  constructor(key: string, keyBytes: Uint8Array, value: Uint8Array, revision: bigint, expires: bigint) {
    super(value);
    this.key = key;
    this.keyBytes = keyBytes;
    this.revision = revision;
    this.expires = expires ? toDate(expires) : undefined;
  }
}

/** The answer to a command. */
export interface Outcome {
  readonly token: Token;
  /** The key existed (delete, get), or the conditions held (transact). */
  readonly ok: boolean;
  readonly revision: bigint;
  /** The counter after add, and the length after append. */
  readonly number: bigint;
  /** What a get in a transaction has found. */
  readonly item?: Item;
  /** Of a transaction: one for each operation. */
  readonly results: readonly Outcome[];
  /** As in Result. It is present only if it is true. */
  readonly duplicate?: boolean;
}

/** Numbers become uvarints, and so codes and flags one byte. Bytes follow their length. */
export function pack(...fields: (number | bigint | boolean | Uint8Array)[]): Uint8Array {
  const parts = [];
  for (const field of fields) {
    const digits = [];
    let rest = BigInt(field instanceof Uint8Array ? field.length : field);
    for (; rest > 0x7fn; rest >>= 7n) digits.push(Number(rest & 0x7fn) | 0x80);
    parts.push(Uint8Array.of(...digits, Number(rest)));
    if (field instanceof Uint8Array) parts.push(field);
  }
  return Buffer.concat(parts);
}

/** Checks a key or value, since pack would take a number for another field. */
export function blob(value: Bytes): Uint8Array {
  if (typeof value === "string") return Buffer.from(value);
  if (value instanceof Uint8Array) return value;
  throw new TypeError(`keys and values are strings or Uint8Arrays, not ${inspect(value, { depth: 0 })}`);
}

/** Checks an integer. `fit` is BigInt.asUintN or BigInt.asIntN. */
function integer(name: string, value: bigint | number, fit: (bits: number, n: bigint) => bigint): bigint {
  const n = Number.isSafeInteger(value) ? BigInt(value) : value;
  if (typeof n === "bigint" && fit(64, n) === n) return n;
  throw new RangeError(`${name} is ${inspect(value)}: expected an integer that fits into 64 bits, as a bigint beyond 2 ** 53`);
}

export function revisionOf(revision: bigint | number): bigint {
  return integer("revision", revision, (bits, n) => BigInt.asUintN(bits, n));
}

export function nanoseconds(ttlMs: number | undefined): bigint {
  return ttlMs === undefined ? 0n : BigInt(Math.ceil(milliseconds("ttlMs", ttlMs, 1, TTL_MAX_MS))) * 1_000_000n;
}

/** A condition of a transaction. */
export class If {
  readonly #encoded: Uint8Array;

  private constructor(encoded: Uint8Array) {
    this.#encoded = encoded;
  }

  /** @internal */
  get encoded(): Uint8Array {
    return this.#encoded;
  }

  /** The key has this revision; 0 means that it is absent. */
  static revision(key: Bytes, revision: bigint | number): If {
    return new If(pack(1, blob(key), revisionOf(revision)));
  }

  static value(key: Bytes, value: Bytes): If {
    return new If(pack(2, blob(key), blob(value)));
  }

  static exists(key: Bytes): If {
    return new If(pack(3, blob(key)));
  }

  static absent(key: Bytes): If {
    return new If(pack(4, blob(key)));
  }
}

/** An operation of a transaction. */
export class Op {
  readonly #encoded: Uint8Array;

  private constructor(encoded: Uint8Array) {
    this.#encoded = encoded;
  }

  /** @internal */
  get encoded(): Uint8Array {
    return this.#encoded;
  }

  static put(key: Bytes, value: Bytes, options: { ttlMs?: number } = {}): Op {
    return new Op(pack(Code.Put, blob(key), nanoseconds(options.ttlMs), blob(value)));
  }

  static delete(key: Bytes): Op {
    return new Op(pack(Code.Delete, blob(key)));
  }

  static append(key: Bytes, value: Bytes): Op {
    return new Op(pack(Code.Append, blob(key), blob(value)));
  }

  static add(key: Bytes, by: bigint | number = 1n): Op {
    const n = integer("by", by, (bits, n) => BigInt.asIntN(bits, n));
    return new Op(pack(Code.Add, blob(key), (n << 1n) ^ (n >> 63n)));
  }

  static get(key: Bytes): Op {
    return new Op(pack(Code.Get, blob(key)));
  }
}

shareAcrossCopies(If, "If");
shareAcrossCopies(Op, "Op");

export function transaction(conditions: readonly If[], then: readonly Op[], otherwise: readonly Op[]): Uint8Array {
  const list = (parts: readonly (If | Op)[], kind: typeof If | typeof Op): Uint8Array[] => {
    if (!Array.isArray(parts) || !parts.every((part) => part instanceof kind)) {
      throw new TypeError("a transaction takes an array of If, and one or two arrays of Op");
    }
    return [pack(parts.length), ...parts.map((part: If | Op) => part.encoded)];
  };
  return Buffer.concat([pack(Code.Txn), ...list(conditions, If), ...list(then, Op), ...list(otherwise, Op)]);
}

/** Takes fields from the front of an answer. `happened` is for the error if they are not there. */
export class Reader {
  readonly #data: Uint8Array;
  readonly #text: Buffer; // the same memory
  readonly #happened: Happened;
  #at = 0;

  constructor(data: Uint8Array, happened: Happened = "no") {
    this.#data = new Uint8Array(data.buffer, data.byteOffset, data.length); // a Buffer's slice would not copy
    this.#text = Buffer.from(data.buffer, data.byteOffset, data.length);
    this.#happened = happened;
  }

  get isEmpty(): boolean {
    return this.#at === this.#data.length;
  }

  expect(holds: unknown): asserts holds {
    if (holds) return;
    const message = "the group does not run the key-value machine: its answer cannot be decoded";
    throw new DiarchyError(message, "internal", { happened: this.#happened });
  }

  byte(): number {
    this.expect(!this.isEmpty);
    return this.#data[this.#at++]!;
  }

  /** Returns a copy, so that an item that is kept does not keep its whole page. */
  take(size: number): Uint8Array {
    this.expect(size <= this.#data.length - this.#at);
    return this.#data.slice(this.#at, (this.#at += size));
  }

  /** A length or a count. */
  size(): number {
    return Number(this.#uvarint());
  }

  unsigned(): bigint {
    const value = this.#uvarint();
    return value === 0 ? 0n : BigInt(value);
  }

  /** Returns a bigint only beyond 49 bits, because each operation on one allocates. */
  #uvarint(): number | bigint {
    const start = this.#at;
    for (let value = 0, weight = 1; this.#at < start + 7; weight *= 0x80) {
      const byte = this.byte();
      value += (byte & 0x7f) * weight;
      if (byte < 0x80) return value;
    }
    this.#at = start;
    for (let value = 0n, shift = 0n; ; shift += 7n) {
      const byte = this.byte();
      value |= BigInt(byte & 0x7f) << shift;
      this.expect(shift < 64n && value >> 64n === 0n);
      if (byte < 0x80) return value;
    }
  }

  signed(): bigint {
    const value = this.unsigned();
    return value && (value >> 1n) ^ -(value & 1n);
  }

  /** A count, and that many elements. */
  list<T>(element: () => T): T[] {
    const all = [];
    for (let left = this.size(); left > 0; left--) all.push(element());
    return all;
  }

  item(): Item {
    const key = this.take(this.size());
    const text = this.#text.toString("utf8", this.#at - key.length, this.#at);
    return new Item(text, key, this.take(this.size()), this.unsigned(), this.signed());
  }

  code(...expected: Code[]): Code {
    const code: Code = this.byte();
    this.expect(expected.includes(code));
    return code;
  }

  /** The answer to a list. */
  page(): { items: Item[]; more: boolean } {
    this.code(Code.List);
    const [more, items] = [this.byte() > 0, this.list(() => this.item())];
    this.expect(items.length > 0 || !more);
    return { items, more };
  }

  outcome(token: Token, ...expected: Code[]): Outcome {
    const code = this.code(...expected);
    const outcome = { token, ok: this.byte() > 0, revision: 0n, number: 0n, results: [] };
    if (code === Code.Get) return { ...outcome, item: outcome.ok ? this.item() : undefined };
    outcome.revision = this.unsigned();
    if (code === Code.Append || code === Code.Add) outcome.number = this.signed();
    if (code !== Code.Txn) return outcome;
    return { ...outcome, results: this.list(() => this.outcome(token, Code.Put, Code.Delete, Code.Append, Code.Add, Code.Get)) };
  }
}

/** Reads the answer to a command, and turns a refusal that stands for a conflict into that. */
export async function outcomeOf(command: Uint8Array, answer: Promise<Result>): Promise<Outcome> {
  const code: Code = command[0]!;
  try {
    const { value, token, duplicate } = await answer;
    const outcome = new Reader(value, "yes").outcome(token, code);
    return duplicate ? { ...outcome, duplicate } : outcome;
  } catch (error) {
    const conditional = code === Code.Cas || code === Code.DeleteIf || code === Code.Lock;
    if (conditional && error instanceof Refused && error.value[0] === command[0] && error.value[1] === 0) {
      throw new Conflict(error.message, new Reader(error.value.subarray(2)).unsigned(), error.duplicate);
    }
    throw error;
  }
}
