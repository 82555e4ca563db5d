// One file that is open as the machine's state.

import { setImmediate } from "node:timers/promises";

import { NO_BYTES } from "../entry.js";
import { Checkpoints } from "./checkpoints.js";
import { Connection } from "./connection.js";
import { dumpPages, dumpRows } from "./dump.js";
import { connect, type NativeDatabase } from "./native.js";
import { watchSize } from "./schema.js";
import { beginTallies, endTallies } from "./tallies.js";
import { TimerRows } from "./timer-rows.js";

export class State {
  readonly writer: Connection;
  /** The time of the next timer, until a timer changes. It is asked for only between steps, so no rollback can outdate it. */
  due: bigint | undefined;
  readonly timers = new TimerRows();
  readonly #reverse: boolean;
  readonly #checkpoints: Checkpoints;
  #reader: Connection | undefined;
  #copies = 0;

  constructor(
    readonly path: string,
    { reverse, isDurable }: { reverse: boolean; isDurable: boolean },
  ) {
    this.#reverse = reverse;
    this.writer = new Connection(path, "write", reverse);
    this.writer.own(`pragma synchronous = ${isDurable ? "normal" : "off"}`); // the group's log is what is durable
    watchSize(this.writer.own);
    this.#checkpoints = new Checkpoints(path, this.writer.own);
  }

  /** It sees the last batch that was committed. */
  get reader(): Connection {
    return (this.#reader ??= new Connection(this.path, "read", this.#reverse));
  }

  get mark(): Uint8Array | undefined {
    return this.writer.own<[Uint8Array | null]>("select mark from diarchy_host where id = 0")[0]?.[0] ?? undefined;
  }

  get size(): number {
    return Number(this.writer.own("select bytes from diarchy_size where id = 0")[0]?.[0]);
  }

  commit(mark: Uint8Array): void {
    this.#reader?.closeCursors();
    this.timers.endBatch(this.writer.own);
    this.writer.commit(mark);
    this.#checkpoints.afterCommit();
  }

  /** Lets another version survey the file. */
  offer(): void {
    this.#checkpoints.pause();
    beginTallies(this.writer.own);
  }

  /** Undoes `offer`. */
  keep(): void {
    endTallies(this.writer.own);
    this.#checkpoints.resume();
  }

  /** The rows, all at once. */
  dump(): Buffer {
    const db = this.#read();
    try {
      return Buffer.concat([...dumpRows(db)]);
    } finally {
      db.close();
    }
  }

  /** Captures the state now. Its parts are made between later commands. */
  async capture(pages: boolean, signal: AbortSignal): Promise<AsyncIterable<Uint8Array>> {
    signal.throwIfAborted();
    const parts = this.#parts(pages, signal);
    signal.addEventListener("abort", () => void parts.return().catch(() => {})); // a read that stays would let the WAL grow
    await parts.next();
    return parts;
  }

  close(): void {
    this.#reader?.close();
    this.writer.close();
    this.#checkpoints.close();
  }

  async *#parts(pages: boolean, signal: AbortSignal): AsyncGenerator<Uint8Array, void, void> {
    const db = this.#read();
    try {
      yield NO_BYTES;
      if (pages) return yield* dumpPages(db, `${this.path}-pages-${++this.#copies}`, signal);
      for (const part of dumpRows(db)) {
        yield part;
        await setImmediate();
      }
    } finally {
      db.close();
    }
  }

  /** A connection of its own, which keeps seeing the last batch that is committed now. */
  #read(): NativeDatabase {
    const db = connect(this.path, { readOnly: true });
    try {
      db.exec("begin; select 1 from diarchy_size");
    } catch (error) {
      db.close();
      throw error;
    }
    return db;
  }
}
