// Keeps the WAL short, out of the commands' way.
//
// SQLite would checkpoint in a commit, which takes seconds after a long read. Here a thread copies and syncs, until little is
// left. The writer does that rest between two batches, because the WAL starts anew only if a write finds all of it copied.
//
// A writer that outruns the thread, as in a replay, would fill the disk. So it waits once the WAL has passed a bound. It never
// waits for a reader: one that holds up the checkpoint raises the bound, until the WAL starts anew.
//
// Before 3.51.3, SQLite loses commits if the WAL starts anew while a checkpoint begins: the checkpoint then counts frames of the
// new WAL as copied ("the WAL-reset bug" in its wal.html). A build of Node may use the system's SQLite. So the thread checkpoints
// only while it has a read open on another connection. If that read uses the WAL, the WAL cannot start anew. If it does not, the
// checkpoint may copy nothing. No write waits for a read, and the writer's own checkpoint has no commit beside it.

import { closeSync, openSync, readSync, statSync } from "node:fs";
import { Worker } from "node:worker_threads";

import { scriptOf, SMALL_THREAD } from "./apart.js";
import type { Run, Sqlite } from "./native.js";

const WAL_BYTES = 32 << 20; // a longer WAL is checkpointed
const BOUND_BYTES = 48 << 20; // beside a longer WAL, the writer waits for the checkpoint
const SHRINK_BYTES = 64 << 20; // at a time, since a commit truncates the file, and gigabytes would take long
const LOOK_EVERY_MS = 5; // while the writer waits
const START_WAIT_MS = 10_000;

/** What the writer and the thread share. Each has one element, which is 0 or 1. */
export type Flags = Record<"isPaused" | "hasStarted" | "isCopying" | "hasCopied" | "isHeldUp", Int32Array>;

export function newFlags(): Flags {
  const flag = () => new Int32Array(new SharedArrayBuffer(4));
  return { isPaused: flag(), hasStarted: flag(), isCopying: flag(), hasCopied: flag(), isHeldUp: flag() };
}

export class Checkpoints {
  readonly #path: string;
  readonly #writer: Run;
  readonly #flags = newFlags();
  #thread: Worker | undefined; // it starts when it is first needed
  #error: Error | undefined;
  #bound = BOUND_BYTES;
  #oldSalt: string | undefined; // of the WAL that was last copied

  constructor(path: string, writer: Run) {
    this.#path = path;
    this.#writer = writer;
    this.#raiseBound(); // a migration may have left a long WAL
    writer("pragma wal_autocheckpoint = 0");
  }

  afterCommit(): void {
    const { isPaused, isCopying, hasCopied } = this.#flags;
    if (this.#error) throw this.#error;
    if (Atomics.load(isPaused, 0)) return;
    if (!Atomics.load(isCopying, 0) && !Atomics.load(hasCopied, 0)) {
      if (this.#size() <= WAL_BYTES) return;
      if (this.#salt() === this.#oldSalt) this.#raiseBound(); // a reader has kept it from starting anew
      Atomics.store(isCopying, 0, 1);
      (this.#thread ??= this.#start()).postMessage(this.#flags);
    }
    this.#waitAtBound();
    if (!Atomics.load(isCopying, 0) && Atomics.exchange(hasCopied, 0, 0)) this.#restart();
  }

  /** It does not wait for a round that is under way, which is safe beside any writer. */
  pause(): void {
    Atomics.store(this.#flags.isPaused, 0, 1);
  }

  resume(): void {
    Atomics.store(this.#flags.isPaused, 0, 0);
    Atomics.store(this.#flags.hasCopied, 0, 0); // much may have been written since
    this.#raiseBound();
  }

  close(): void {
    void this.#thread?.terminate();
  }

  #waitAtBound(): void {
    const { hasStarted, isCopying, isHeldUp } = this.#flags;
    while (Atomics.load(isCopying, 0)) {
      if (Atomics.exchange(isHeldUp, 0, 0)) this.#raiseBound();
      if (this.#size() <= this.#bound) return;
      // The error of a thread that does not start arrives only after this call.
      if (Atomics.wait(hasStarted, 0, 0, START_WAIT_MS) === "timed-out") return;
      Atomics.wait(isCopying, 0, 1, LOOK_EVERY_MS);
    }
  }

  /** Copies the rest, so that the next batch writes at the WAL's beginning. */
  #restart(): void {
    // In whole steps, because the writer keeps each text that it has run.
    const kept = Math.max(WAL_BYTES, (Math.floor(this.#size() / SHRINK_BYTES) - 1) * SHRINK_BYTES);
    this.#bound = Math.max(BOUND_BYTES, kept);
    this.#oldSalt = this.#salt();
    Atomics.store(this.#flags.isHeldUp, 0, 0);
    this.#writer(`pragma journal_size_limit = ${kept}`);
    this.#writer("pragma wal_checkpoint(passive)");
  }

  /** Lets the WAL grow by half, so that commands go on while it is copied. */
  #raiseBound(): void {
    this.#bound = Math.max(this.#bound, this.#size() * 1.5);
  }

  #size(): number {
    return statSync(`${this.#path}-wal`, { throwIfNoEntry: false })?.size ?? 0;
  }

  /** It changes when the WAL starts anew. */
  #salt(): string {
    const salt = Buffer.alloc(8);
    const wal = openSync(`${this.#path}-wal`, "r");
    try {
      readSync(wal, salt, 0, salt.length, 16);
    } finally {
      closeSync(wal);
    }
    return salt.toString("hex");
  }

  #start(): Worker {
    const thread = new Worker(scriptOf(copyWhenAsked), { ...SMALL_THREAD, workerData: this.#path });
    thread.on("error", (error) => (this.#error = error));
    thread.unref();
    return thread;
  }
}

/** The thread. Its file stays open as long as it runs, because closing it drops the process's locks on the database. */
export function copyWhenAsked(): void {
  const REST_PAGES = 500n;
  const ROUNDS_MAX = 8; // if writes are faster than the disk, the writer has to wait at some point
  const READER_WAIT_MS = 100;

  const fs = process.getBuiltinModule("node:fs");
  const threads = process.getBuiltinModule("node:worker_threads");
  const { DatabaseSync } = process.getBuiltinModule("node:sqlite") as Sqlite;
  const path = threads.workerData as string;
  const file = fs.openSync(path, "r+");
  const db = new DatabaseSync(path, { timeout: 5000, readBigInts: true, returnArrays: true });
  const reader = new DatabaseSync(path, { readOnly: true, timeout: 5000, readBigInts: true, returnArrays: true });
  db.exec("pragma fullfsync = on"); // as connect does
  const checkpoint = db.prepare("pragma wal_checkpoint(passive)");
  const never = new Int32Array(new SharedArrayBuffer(4));
  threads.parentPort?.on("message", ({ isPaused, hasStarted, isCopying, hasCopied, isHeldUp }: Flags) => {
    Atomics.store(hasStarted, 0, 1);
    Atomics.notify(hasStarted, 0);
    try {
      for (let rounds = 0, before = 0n; rounds < ROUNDS_MAX;) {
        if (Atomics.load(isPaused, 0)) return;
        reader.exec("begin; select 1 from diarchy_size");
        const [busy, pages, copied] = checkpoint.get() as [bigint, bigint, bigint];
        reader.exec("commit");
        fs.fsyncSync(file); // SQLite leaves that to the checkpoint that reaches the end
        if (copied - before > REST_PAGES) rounds++;
        else if (!busy && pages - copied <= REST_PAGES) break;
        else {
          Atomics.store(isHeldUp, 0, 1); // a reader needs the old pages
          Atomics.wait(never, 0, 0, READER_WAIT_MS);
        }
        if (copied > before) before = copied;
      }
      Atomics.store(hasCopied, 0, 1);
    } catch (error) {
      Atomics.store(hasStarted, 0, 0); // the thread ends
      throw error;
    } finally {
      Atomics.store(isCopying, 0, 0);
      Atomics.notify(isCopying, 0);
    }
  });
}
