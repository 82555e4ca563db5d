import { closeSync, openSync, readSync, unlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";

import { asBuffer } from "./json.js";

const PART_BYTES = 1 << 20;

/** Holds a snapshot until it is whole: in memory, or in a file without a name if it is given a directory. */
export class Spool implements Iterable<Buffer> {
  size = 0;
  readonly #parts: Buffer[] = [];
  readonly #file: number | undefined;

  constructor(directory: string | undefined) {
    if (directory === undefined) return;
    const path = join(directory, ".diarchy-restore");
    this.#file = openSync(path, "w+", 0o600);
    unlinkSync(path);
  }

  add(part: Uint8Array): void {
    this.size += part.length;
    if (this.#file === undefined) this.#parts.push(asBuffer(part));
    else writeFileSync(this.#file, part);
  }

  *[Symbol.iterator](): Iterator<Buffer> {
    if (this.#file === undefined) return yield* this.#parts;
    for (let at = 0; at < this.size; at += PART_BYTES) {
      const part = Buffer.allocUnsafe(Math.min(PART_BYTES, this.size - at));
      if (readSync(this.#file, part, { position: at }) < part.length) throw new Error("the copy of the snapshot was cut short");
      yield part;
    }
  }

  close(): void {
    if (this.#file !== undefined) closeSync(this.#file);
  }
}
