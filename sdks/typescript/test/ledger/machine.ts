// A machine with the parts of the contract that the queue lacks: a state on disk, a digest, bytes, and long outputs.

import { createHash, randomBytes } from "node:crypto";
import { existsSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";

import { Machine, type Opening } from "diarchy/plugin";

console.log("this must not be taken for the handshake");

const HASH_BYTES = 32;
const { now } = Date;

export default class Ledger extends Machine {
  readonly name = "ledger";
  #hash: Buffer = Buffer.alloc(HASH_BYTES);
  #file: string | undefined; // has the hash, and then the mark

  override onOpen({ directory }: Opening): Buffer | undefined {
    this.#file = directory && join(directory, "ledger");
    if (!this.#file || !existsSync(this.#file)) return undefined;
    const saved = readFileSync(this.#file);
    this.#hash = saved.subarray(0, HASH_BYTES);
    return saved.subarray(HASH_BYTES);
  }

  override onCommit(mark: Buffer): void {
    if (!this.#file) return;
    writeFileSync(`${this.#file}.new`, Buffer.concat([this.#hash, mark]), { flush: true });
    renameSync(`${this.#file}.new`, this.#file);
  }

  override onCommand(data: Buffer): Buffer {
    switch (data.toString()) {
      case "long":
        this.emit("long", Buffer.alloc(251 * 25_000, Uint8Array.from(Array(251).keys())));
        return Buffer.alloc(5 << 20);
      case "entropy":
        return randomBytes(1);
      case "id":
        return Buffer.from(this.entry.id);
    }
    const surroundings = [now(), new Date().getHours(), Math.random()].join();
    return (this.#hash = createHash("sha256").update(this.#hash).update(data).update(surroundings).digest());
  }

  override onQuery(): Buffer {
    return this.#hash;
  }

  override digest(): Buffer {
    return this.#hash;
  }

  override freesRoom(data: Buffer): boolean {
    return data.toString() === "id";
  }

  override snapshot(): Buffer[] {
    return Array.from(this.#hash, (byte) => Buffer.of(byte));
  }

  override restore(snapshot: Iterable<Buffer>): void {
    const hash = Buffer.concat([...snapshot]);
    if (hash.length !== HASH_BYTES) throw new Error("this is no snapshot of a ledger");
    this.#hash = hash;
  }
}
