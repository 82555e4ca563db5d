// Messages that follow each other on a stream of bytes, each after a head with its length.

export class Frames {
  readonly #headBytes: number;
  readonly #lengthOf: (head: Buffer) => number;
  #chunks: Buffer[] = [];
  #bytes = 0;
  #needed = 0;

  /** `lengthOf` throws if it does not accept a head. */
  constructor(headBytes: number, lengthOf: (head: Buffer) => number) {
    this.#headBytes = headBytes;
    this.#lengthOf = lengthOf;
  }

  /** The messages that are whole after one more chunk. The chunks of a long one are joined only once. */
  after(chunk: Buffer): Buffer[] {
    const messages: Buffer[] = [];
    this.#chunks.push(chunk);
    this.#bytes += chunk.length;
    if (this.#bytes < this.#needed) return messages;
    let rest = this.#chunks.length === 1 ? chunk : Buffer.concat(this.#chunks);
    for (;;) {
      this.#needed = this.#headBytes + (rest.length < this.#headBytes ? 0 : this.#lengthOf(rest));
      if (rest.length < this.#needed) break;
      messages.push(rest.subarray(this.#headBytes, this.#needed));
      rest = rest.subarray(this.#needed);
    }
    this.#chunks = rest.length > 0 ? [rest] : [];
    this.#bytes = rest.length;
    return messages;
  }
}
