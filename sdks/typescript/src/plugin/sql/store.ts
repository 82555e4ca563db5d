// A machine's directory.
//
// The state is state-N.db with the highest N. A new state is built as incoming.db, and gets the next number when it is whole and
// synced. So it never meets another state's WAL, and a snapshot or SELECT that is under way reads its old file to the end.

import { closeSync, fsyncSync, mkdtempSync, openSync, readdirSync, renameSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";

import { Refused } from "../../errors.js";
import { TakeOverRequest_Step as Step, type TakeOverRequest } from "../../gen/fsm_pb.js";
import { executing } from "../entry.js";
import type { Receiver } from "../runner.js";
import { Connection } from "./connection.js";
import { createEmpty, Incoming } from "./incoming.js";
import { areDone, finish, runMissing, runStep, type Migration } from "./migrations.js";
import { connect } from "./native.js";
import { State } from "./state.js";
import { Takeover } from "./takeover.js";

const OURS = /^(?:state-(\d+)|incoming)\.db(-wal|-shm|-journal)?$/;

/** Directories to remove at the exit. Nothing closes the machine of a test. */
const temporaries = new Set<string>();
process.on("exit", () => temporaries.forEach((directory) => rmSync(directory, { recursive: true, force: true })));

export class Store {
  /** For Replica's twin, which is restored at once, and runs unordered queries backwards. */
  isTwin = false;
  #directory = "";
  #isDurable = false;
  #steps: readonly Migration[] = [];
  #number = 0;
  #state: State | undefined;
  #migrating: Connection | undefined;
  #onlyReader: Connection | undefined;
  #takeover: Takeover | undefined;

  get state(): State {
    if (!this.#state) throw new Error("the database is not open: a constructor can prepare statements, but not run them");
    return this.#state;
  }

  /** The one for the author's statements at this moment. */
  readonly connection = (): Connection => this.#migrating ?? (executing?.outputs ? this.state.writer : this.reader);

  /** It sees the last batch that was committed. In a takeover, the migrations and then the invariant get it. */
  get reader(): Connection {
    return this.#onlyReader ?? this.#takeover?.writer ?? this.state.reader;
  }

  /** In place of `open`, in a process that answers the queries of another. It changes nothing in the directory. */
  openReader(directory: string): void {
    keepTemporaryFilesIn(directory);
    this.#onlyReader = new Connection(join(directory, `state-${newestIn(directory)}.db`), "read", this.#reverse);
  }

  /** Says that a timer is about to change. */
  forgetDue(): void {
    if (this.#state) this.#state.due = undefined;
  }

  /** Returns the host's mark. Without a directory it makes a temporary one. */
  open(directory: string | undefined, steps: readonly Migration[]): Uint8Array | undefined {
    this.#steps = steps;
    this.#isDurable = directory !== undefined;
    this.#directory = resolve(directory ?? mkdtempSync(join(tmpdir(), "diarchy-sql-")));
    if (this.#isDurable) keepTemporaryFilesIn(this.#directory);
    else temporaries.add(this.#directory);
    try {
      return this.isTwin ? undefined : this.#find();
    } catch (error) {
      this.close();
      throw error;
    }
  }

  /** `convert` gets a snapshot that is neither rows nor pages, after all migrations. */
  receive(convert: (snapshot: Iterable<Buffer>, version: string) => unknown): Receiver {
    const incoming = new Incoming(this.#incoming);
    return {
      add: (part) => incoming.add(part),
      finish: ({ version, host }) => {
        const inMemory = incoming.finish();
        this.#adopt(host, inMemory !== undefined, inMemory && (() => convert(inMemory, version)));
      },
      close: () => {
        incoming.close();
        this.#removeOthers();
      },
    };
  }

  /** One step of an upgrade that passes the file on. It says whether the step has run migrations. */
  takeOver({ step, dir, host }: TakeOverRequest): boolean {
    const takeover = this.#takeover;
    if (step === Step.OFFER) this.state.offer();
    else if (step === Step.KEEP) this.state.keep();
    else if (step === Step.SURVEY)
      this.#takeover = new Takeover(join(dir, `state-${newestIn(dir)}.db`), this.#steps, this.#reverse);
    else if (step === Step.PREPARE && takeover) return takeover.prepare();
    else if (step === Step.COMMIT && takeover) takeover.commit(host);
    else if (step === Step.MOVE_IN && takeover) this.#moveIn(dir);
    else throw new Refused(`a takeover has no step ${step} now`);
    return false;
  }

  #moveIn(directory: string): void {
    this.#closeState();
    [this.#directory, this.#number] = [resolve(directory), newestIn(directory)];
    keepTemporaryFilesIn(this.#directory);
    this.#openNewest();
    this.#endTakeover(); // only now, because the last connection to a file would copy its whole WAL
  }

  #endTakeover(): void {
    this.#takeover?.writer?.close();
    this.#takeover = undefined;
  }

  close(): void {
    this.#endTakeover();
    this.#closeState();
    if (temporaries.delete(this.#directory)) rmSync(this.#directory, { recursive: true, force: true });
  }

  get #incoming(): string {
    return join(this.#directory, "incoming.db");
  }

  get #reverse(): boolean {
    return this.isTwin || process.env.DIARCHY_VERIFY_REVERSE === "1";
  }

  #find(): Uint8Array | undefined {
    this.#number = newestIn(this.#directory);
    for (const name of readdirSync(this.#directory)) {
      if (/^state-\d+\.db-pages-/.test(name)) rmSync(join(this.#directory, name));
    }
    this.#removeOthers();
    if (this.#number > 0) {
      const { writer, mark } = this.#openNewest();
      if (areDone(writer.own, this.#steps)) return mark;
      if (mark) {
        throw new Refused(
          "the database was made by other migrations than this program's, and they run only in an upgrade: " +
            "put the earlier program back, and then use 'diarchy deploy' or 'diarchy group upgrade'",
        );
      }
    }
    try {
      createEmpty(this.#incoming);
      this.#adopt(null, true);
    } finally {
      this.#removeOthers();
    }
    return undefined;
  }

  /** Migrates incoming.db, and makes it the state. */
  #adopt(mark: Uint8Array | null, isNew: boolean, importState?: () => unknown): void {
    const connection = (this.#migrating = new Connection(this.#incoming, "migrate", this.#reverse));
    try {
      connection.own("pragma synchronous = off");
      connection.own("pragma journal_mode = delete");
      connection.begin();
      const hasChanged = runMissing(connection, this.#steps);
      if (importState) runStep(connection, "importState", importState);
      if (hasChanged || isNew) finish(connection.own);
      connection.commit(mark);
      connection.own("pragma journal_mode = wal");
    } finally {
      this.#migrating = undefined;
      connection.close();
    }
    this.#sync(this.#incoming);
    renameSync(this.#incoming, this.#pathOf(this.#number + 1));
    this.#number++;
    if (process.platform !== "win32") this.#sync(this.#directory);
    this.#closeState();
    this.#openNewest();
  }

  #pathOf(number: number): string {
    return join(this.#directory, `state-${number}.db`);
  }

  #openNewest(): State {
    return (this.#state = new State(this.#pathOf(this.#number), { reverse: this.#reverse, isDurable: this.#isDurable }));
  }

  #closeState(): void {
    const state = this.#state;
    this.#state = undefined;
    state?.close();
  }

  #removeOthers(): void {
    for (const name of readdirSync(this.#directory)) {
      const ours = OURS.exec(name);
      if (ours && ours[1] !== String(this.#number)) rmSync(join(this.#directory, name), { force: true });
    }
  }

  #sync(path: string): void {
    if (!this.#isDurable) return;
    const file = openSync(path, path === this.#directory ? "r" : "r+");
    try {
      fsyncSync(file);
    } finally {
      closeSync(file);
    }
  }
}

/** The highest number of a state, or 0. */
function newestIn(directory: string): number {
  return Math.max(0, ...readdirSync(directory).map((name) => Number(/^state-(\d+)\.db$/.exec(name)?.[1] ?? 0)));
}

/** The setting is the process's. */
function keepTemporaryFilesIn(directory: string): void {
  const db = connect(":memory:");
  try {
    db.exec(`pragma temp_store_directory = '${directory.replaceAll("'", "''")}'`);
  } finally {
    db.close();
  }
}
