// Keeps the WAL short, out of the commands' way.
//
// SQLite would checkpoint in a commit, which takes seconds after a long read. Here a thread copies and syncs, until little is
// left. The writer does that rest between two batches, because the WAL starts anew only if a write finds all of it copied.
//
// Before 3.51.3, SQLite loses commits if the WAL starts anew while a checkpoint begins: the checkpoint then counts frames of the
// new WAL as copied ("the WAL-reset bug" in its wal.html). A build of Node may use the system's SQLite. So the thread checkpoints
// only while it has a read open on another connection. If that read uses the WAL, the WAL cannot start anew. If it does not, the
// checkpoint may copy nothing. No write waits for a read, and the writer's own checkpoint has no commit beside it.

import { statSync } from "node:fs";
import { Worker } from "node:worker_threads";

import { scriptOf, SMALL_THREAD } from "./apart.js";
import type { Run, Sqlite } from "./native.js";

const WAL_BYTES = 32 << 20; // a longer WAL is checkpointed
const SHRINK_BYTES = 64 << 20; // at a time, since a commit truncates the file, and gigabytes would take long

export class Checkpoints {
  readonly #path: string;
  readonly #writer: Run;
  #thread: Worker | undefined; // it starts when it is first needed
  #phase: "idle" | "copying" | "copied" = "idle";
  #error: Error | undefined;
  readonly #isPaused = new Int32Array(new SharedArrayBuffer(4)); // the thread reads it

  constructor(path: string, writer: Run) {
    this.#path = path;
    this.#writer = writer;
    writer("pragma wal_autocheckpoint = 0");
  }

  afterCommit(): void {
    if (this.#error) throw this.#error;
    if (this.#phase === "copying" || this.#isPaused[0]) return;
    const { size } = statSync(`${this.#path}-wal`);
    if (this.#phase === "copied") {
      this.#phase = "idle";
      // In whole steps, because the writer keeps each text that it has run.
      const limit = Math.max(WAL_BYTES, (Math.floor(size / SHRINK_BYTES) - 1) * SHRINK_BYTES);
      this.#writer(`pragma journal_size_limit = ${limit}`);
      this.#writer("pragma wal_checkpoint(passive)");
    } else if (size > WAL_BYTES) {
      this.#phase = "copying";
      (this.#thread ??= this.#start()).postMessage(this.#isPaused);
    }
  }

  /** It does not wait for a round that is under way, which is safe beside any writer. */
  pause(): void {
    Atomics.store(this.#isPaused, 0, 1);
  }

  resume(): void {
    Atomics.store(this.#isPaused, 0, 0);
    if (this.#phase === "copied") this.#phase = "idle"; // much may have been written since
  }

  close(): void {
    void this.#thread?.terminate();
  }

  #start(): Worker {
    const thread = new Worker(scriptOf(copyWhenAsked), { ...SMALL_THREAD, workerData: this.#path });
    thread.on("message", (wasPaused) => (this.#phase = wasPaused ? "idle" : "copied"));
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

  const { fsyncSync, openSync } = process.getBuiltinModule("node:fs");
  const threads = process.getBuiltinModule("node:worker_threads");
  const { DatabaseSync } = process.getBuiltinModule("node:sqlite") as Sqlite;
  const path = threads.workerData as string;
  const file = openSync(path, "r+");
  const db = new DatabaseSync(path, { timeout: 5000, readBigInts: true, returnArrays: true });
  const reader = new DatabaseSync(path, { readOnly: true, timeout: 5000, readBigInts: true, returnArrays: true });
  db.exec("pragma fullfsync = on"); // as connect does
  const checkpoint = db.prepare("pragma wal_checkpoint(passive)");
  const never = new Int32Array(new SharedArrayBuffer(4));
  threads.parentPort?.on("message", (isPaused: Int32Array) => {
    for (let rounds = 0, before = 0n; rounds < ROUNDS_MAX;) {
      if (Atomics.load(isPaused, 0)) return threads.parentPort?.postMessage(true);
      reader.exec("begin; select 1 from diarchy_size");
      const [busy, pages, copied] = checkpoint.get() as [bigint, bigint, bigint];
      reader.exec("commit");
      fsyncSync(file); // SQLite leaves that to the checkpoint that reaches the end
      if (copied - before > REST_PAGES) rounds++;
      else if (!busy && pages - copied <= REST_PAGES) break;
      else Atomics.wait(never, 0, 0, READER_WAIT_MS); // a reader needs the old pages
      if (copied > before) before = copied;
    }
    threads.parentPort?.postMessage(false);
  });
}
