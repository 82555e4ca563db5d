// The file of the old version, while this one takes it over in an upgrade. docs/reference/plugin-protocol.md has the steps.

import { Connection } from "./connection.js";
import { areDone, finish, runMissing, type Migration } from "./migrations.js";
import { finishTallies, survey, type Tallies } from "./tallies.js";

export class Takeover {
  #writer: Connection | undefined;
  readonly #path: string;
  readonly #steps: readonly Migration[];
  readonly #reverse: boolean;
  readonly #hasAll: boolean;
  readonly #tallies: Tallies;

  /** Surveys the file, beside the old version's commands. */
  constructor(path: string, steps: readonly Migration[], reverse: boolean) {
    [this.#path, this.#steps, this.#reverse] = [path, steps, reverse];
    const reader = new Connection(path, "read", reverse);
    try {
      reader.own("begin");
      this.#hasAll = areDone(reader.own, steps);
      this.#tallies = this.#hasAll ? new Map() : survey(reader.own);
    } finally {
      reader.close();
    }
  }

  /** It is there from `prepare` on. */
  get writer(): Connection | undefined {
    return this.#writer;
  }

  /** Migrates in a transaction that stays open, and says whether there were migrations. */
  prepare(): boolean {
    const writer = (this.#writer = new Connection(this.#path, "migrate", this.#reverse));
    // A power cut may take batches back, but no migration: without it this version could not open the file.
    writer.own(`pragma synchronous = ${this.#hasAll ? "normal" : "full"}`);
    writer.own("pragma wal_autocheckpoint = 0");
    writer.begin();
    finishTallies(writer.own, this.#tallies);
    const hasChanged = runMissing(writer, this.#steps);
    if (hasChanged) finish(writer.own, new Map([...this.#tallies].filter(([name]) => !writer.written.has(name.toLowerCase()))));
    writer.onlyRead();
    return hasChanged;
  }

  commit(mark: Uint8Array): void {
    if (!this.#writer) throw new Error("no takeover is prepared");
    this.#writer.closeCursors();
    this.#writer.commit(mark);
  }
}
