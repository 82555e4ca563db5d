/** Random numbers that follow from a seed, in every version of Node. They are no secret. The generator is SFC32. */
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
