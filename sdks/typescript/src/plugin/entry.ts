// What a machine gets in place of a clock, unique ids and random numbers.

import { createHash } from "node:crypto";

import { OVER_QUOTA, Refused } from "../errors.js";
import { Random, SeededRandom } from "./random.js";

export const MILLISECOND = 1_000_000n;
export const NO_BYTES: Buffer = Buffer.alloc(0);

/** The command, tick or query that is being executed. A tick has only a time. */
export class Entry {
  #random: Random | undefined;
  #ids = 0n;
  readonly #seed: Uint8Array;

  constructor(
    /** The group's time, in Unix nanoseconds. */
    readonly time: bigint,
    /** The number of the command. A group keeps it below 2^53. */
    readonly index = 0,
    readonly data = NO_BYTES,
    /** The limit on the size of the state, in bytes; 0 for none. */
    readonly quota = 0,
    /** Identifies the client's session; 0 without one. */
    readonly caller = 0,
    /** The client's name in the access rules. */
    readonly callerName = "",
    /** The group's secret, if it has one. */
    seed: Uint8Array = NO_BYTES,
  ) {
    this.#seed = seed;
  }

  /** The time, to the millisecond. */
  get when(): Date {
    return new Date(Number(this.time / MILLISECOND));
  }

  /** A new UUID of version 7 at each call, the same as in Go. It has the group's time, and 62 random bits. */
  newId(): string {
    const { key = "", at = 0n } = latestTimers.get(this) ?? {};
    const seed = this.#key(++this.#ids, at);
    return this.#uuid(BigInt.asUintN(62, createHash("sha256").update(seed).update(key).digest().readBigUInt64BE()));
  }

  #key(...more: bigint[]): Buffer {
    const numbers = [BigInt(this.index), this.time, ...more];
    const key = Buffer.alloc(this.#seed.length + 8 * numbers.length);
    key.set(this.#seed);
    numbers.forEach((each, i) => key.writeBigInt64BE(each, this.#seed.length + 8 * i));
    return key;
  }

  /** @deprecated It is the same at each use in a command or tick. Use `newId`, in a new version of the machine. */
  get id(): string {
    return this.#uuid(BigInt(this.index));
  }

  #uuid(low: bigint): string {
    const fraction = ((this.time % MILLISECOND) << 12n) / MILLISECOND;
    const bits = ((this.time / MILLISECOND) << 80n) | (7n << 76n) | (fraction << 64n) | (2n << 62n) | low;
    const digits = bits.toString(16).padStart(32, "0");
    return digits.replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
  }

  /** Numbers that follow from the index, the time and the group's secret seed, which a query lacks. Math.random draws from them too. */
  get random(): Random {
    if (this.#seed.length > 0) return (this.#random ??= new SeededRandom(this.#key()));
    return (this.#random ??= new Random((BigInt(this.index) << 64n) | BigInt.asUintN(64, this.time)));
  }

  /** Throws Refused if the state may not grow from one size to the other. Call it before you change anything. */
  checkQuota(size: number, after: number): void {
    if (this.quota > 0 && after > Math.max(this.quota, size)) {
      throw new Refused(
        `${OVER_QUOTA} the state would grow from ${size} to ${after} bytes, and the quota is ${this.quota}; ` +
          "nothing was changed: delete data, or raise the quota with 'diarchy group quota'",
      );
    }
  }
}

const latestTimers = new WeakMap<Entry, { key: string; at: bigint }>();

/** Is called before each timer fires. It tells apart the ids of ticks that have the same time. */
export function enterTimer(key: string, at: bigint): void {
  latestTimers.set(currentEntry(), { key, at });
}

/** An event if `call` is 0, or else the answer to the command with that index. */
export interface Output {
  readonly topic: string;
  readonly call: number;
  readonly data: Buffer;
  readonly error: string;
}

/** What runs now. One variable is enough, because a machine never awaits. A query has no outputs. */
export let executing: { readonly entry: Entry; readonly outputs?: Output[] } | undefined;

export function during<T>(what: typeof executing, run: () => T): T {
  const outside = executing;
  executing = what;
  try {
    return run();
  } finally {
    executing = outside;
  }
}

export function currentEntry(): Entry {
  if (!executing) throw new Error("there is an entry only in a command, query, timer or notice; in a test, use Replica.propose");
  return executing.entry;
}
