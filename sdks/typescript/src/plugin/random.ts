import { createHash } from "node:crypto";

/** Random numbers that follow from a seed, in every version of Node. The generator is SFC32, which is predictable. */
export class Random {
  #a: number;
  #b: number;
  #c: number;
  #counter: number;

  /** The lowest 128 bits of the seed count. */
  constructor(seed: bigint | number) {
    const word = (shift: bigint): number => Number(BigInt.asIntN(32, BigInt(seed) >> shift));
    this.#a = word(0n);
    this.#b = word(32n);
    this.#c = word(64n);
    this.#counter = word(96n);
    for (let i = 0; i < 20; i++) this.#next(); // until similar seeds give unlike numbers
  }

  /** A number from 0 to below 1, like Math.random. */
  float(): number {
    return ((this.#next() >>> 11) * 2 ** 32 + this.#next()) / 2 ** 53;
  }

  /** An integer from min to max, both included. */
  int(min: number, max: number): number {
    if (!Number.isSafeInteger(min) || !Number.isSafeInteger(max) || min > max) {
      throw new RangeError(`there is no range of integers from ${min} to ${max}`);
    }
    return min + Math.floor(this.float() * (max - min + 1));
  }

  /** One of the choices. */
  pick<T>(choices: readonly T[]): T {
    if (choices.length === 0) throw new RangeError("there is nothing to pick from");
    return choices[this.int(0, choices.length - 1)] as T;
  }

  #next(): number {
    const sum = (this.#a + this.#b + this.#counter) | 0;
    this.#counter = (this.#counter + 1) | 0;
    this.#a = this.#b ^ (this.#b >>> 9);
    this.#b = Math.imul(this.#c, 9);
    this.#c = (((this.#c << 21) | (this.#c >>> 11)) + sum) | 0;
    return sum >>> 0;
  }
}

const BLOCK_BYTES = 512;

/** The numbers of a group that has a seed: the sequence of Go's fsm.Generator. It reaches the state, so it must never change. */
export class SeededRandom extends Random {
  readonly #key: Buffer;
  #blocks = 0n; // how many it has made
  #rest: Buffer = Buffer.alloc(0); // of the last block

  constructor(key: Buffer) {
    super(0);
    this.#key = key;
  }

  override float(): number {
    return Number(BigInt.asUintN(53, this.bytes(8).readBigUInt64LE())) / 2 ** 53;
  }

  /** It draws whole words of 8 bytes. */
  bytes(count: number): Buffer {
    const size = Math.ceil(count / 8) * 8;
    const parts = [this.#rest];
    for (let have = this.#rest.length; have < size; have += BLOCK_BYTES) {
      const block = Buffer.alloc(8);
      block.writeBigUInt64BE(this.#blocks++);
      parts.push(createHash("shake256", { outputLength: BLOCK_BYTES }).update(this.#key).update(block).digest());
    }
    const drawn = parts.length > 1 ? Buffer.concat(parts) : this.#rest;
    this.#rest = drawn.subarray(size);
    return drawn.subarray(0, count);
  }
}
