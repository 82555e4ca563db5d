import { Refused } from "../errors.js";
import type * as pb from "../gen/fsm_pb.js";
import { Calls, Notice } from "./calls.js";
import { during, enterTimer, NO_BYTES, type Entry, type Output } from "./entry.js";
import { duringHandover } from "./handover.js";
import { dump } from "./json.js";
import { Machine, outcome, type Outcome, type Step } from "./machine.js";
import { Spool } from "./spool.js";
import { isProgress, Timers, type Late } from "./timers.js";

// A field with one of these names would be taken for the method.
const METHODS = (
  "entry emit answer onCommand onQuery onNotice invariant exampleCommand exampleQuery nextCommand " +
  "stateBytes freesRoom digest migrate snapshot restore onOpen onCommit onClose"
).split(" ");

/** Who has the machine. A twin is Replica's second one, which begins with a restore. */
export type Role = "node" | "test" | "twin";

/** The method by which a SqlMachine brings its own runner, so that other programs need none of that code. */
export const OWN_RUNNER = Symbol("runner");

export function runnerOf<M extends Machine>(kind: new () => M, role: Role): Runner<M> {
  process.env.TZ = "UTC"; // for getHours and its like
  const machine: M & { [OWN_RUNNER]?: (role: Role) => Runner<M> } = new kind();
  return machine[OWN_RUNNER]?.(role) ?? new Runner(machine);
}

/** Takes a snapshot in. The state changes only in `finish`, and `close` follows in any case. */
export interface Receiver {
  add(part: Uint8Array): void;
  finish(info: Pick<pb.SnapshotInfo, "version" | "host" | "dropFields">): void;
  close(): void;
}

/** What the protocol has only for a machine on SQLite. */
export interface SqlFeatures {
  /** Such as "SQLite 3.53.1". */
  readonly version: string;
  /** The indexes of the commands that wait, ascending. */
  waiting(): bigint[];
  /** Opens the file of another process, only for queries. */
  openReader(directory: string): void;
  /** One step of an upgrade that passes the file on. It says whether the step has run migrations. */
  takeOver(request: pb.TakeOverRequest): boolean;
  /** Captures the state. Its parts are made while later commands run, and end early with the signal. */
  capture(pages: boolean, signal: AbortSignal): Promise<AsyncIterable<Uint8Array>>;
  select(request: pb.SelectRequest, signal: AbortSignal): Promise<Pick<pb.SelectReply, "columns" | "rows" | "more">>;
  /** Returns what SQLite finds wrong with the file, while commands go on. */
  checkFile(signal: AbortSignal): Promise<string[]>;
}

/** Executes entries on a machine, for a node and for tests alike. */
export class Runner<M extends Machine = Machine> {
  readonly machine: M;
  readonly sql: SqlFeatures | undefined;
  /** Of the present batch. */
  late: Late = { wait: false, fire: 0 };
  /** Why a notice of the present batch has had no effect. */
  noticeFailure = "";
  /** Counts the timers that were set before the step in which they fired. */
  fired = 0;
  // The names of the fields, since their values may be replaced.
  readonly #timers: string[];
  readonly #calls: string[];

  /** Finds what is wrong with a class at the start, and not at the first snapshot. */
  constructor(machine: M) {
    const kind = machine.constructor;
    this.machine = machine;
    const fields = Object.entries(this.machine as object);
    for (const [name, value] of fields) {
      if (METHODS.includes(name) && typeof value !== "function")
        throw new TypeError(`the field ${kind.name}.${name} hides a part of Machine: rename it`);
    }
    for (const method of METHODS.slice(1)) {
      if (Reflect.get(this.machine, method)?.constructor.name === "AsyncFunction")
        throw new TypeError(`${kind.name}.${method} cannot be async`);
    }
    const { name, version } = this.machine as { name: unknown; version: unknown };
    if (!name || typeof name !== "string" || typeof version !== "string") {
      throw new TypeError(`the fields "name" and "version" of ${kind.name} must be strings: they label its snapshots`);
    }
    this.#timers = fields.flatMap(([field, value]) => (value instanceof Timers ? [field] : []));
    this.#calls = fields.flatMap(([field, value]) => (value instanceof Calls ? [field] : []));
    if (this.machine.snapshot === Machine.prototype.snapshot) this.machine.snapshot();
  }

  get hasTimers(): boolean {
    return this.#timers.length > 0;
  }

  /** The time of the next timer, or 0. */
  get due(): bigint {
    return this.#firstDue()?.due ?? 0n;
  }

  /** How many timers have failed at their last attempt, and the newest failure. */
  get failing(): { count: bigint; newest: string } {
    return { count: 0n, newest: "" };
  }

  /** Whether a timer must fire before an entry. */
  isDue(entry: Entry): boolean {
    const { due } = this;
    return due > 0n && due <= entry.time;
  }

  /** Fires one such timer ahead of `execute`, and returns its outputs. */
  fire(entry: Entry): Output[] {
    const outputs: Output[] = [];
    during({ entry, outputs }, () => this.onTimer());
    return outputs;
  }

  /** An entry without an index is a tick. After an error the machine is lost. */
  execute(entry: Entry, notices: readonly Notice[] = []): Step {
    const step: Step = { entry, notices, value: NO_BYTES, error: "", outputs: [] };
    during(step, () => {
      while (this.isDue(entry)) this.onTimer();
      for (const notice of notices) this.onNotice(notice);
      if (entry.index === 0) return;
      ({ data: step.value, error: step.error } = this.onCommand(entry));
    });
    return step;
  }

  query(entry: Entry): Buffer {
    return during({ entry }, () => dump(this.machine.onQuery(entry.data)));
  }

  snapshot(): Iterable<Uint8Array> | AsyncIterable<Uint8Array> {
    const state = this.machine.snapshot();
    return state instanceof Uint8Array ? [state] : state;
  }

  /** The machine sees a snapshot only when it is whole. */
  receive(directory: string | undefined): Receiver {
    const { machine } = this;
    const spool = new Spool(machine.onCommit && directory); // a state on disk may not fit into memory
    return {
      add: (part) => spool.add(part),
      finish({ version, host, dropFields }) {
        duringHandover(dropFields.length > 0, dropFields, () => machine.restore(spool, version));
        machine.onCommit?.(Buffer.from(host));
      },
      close: () => spool.close(),
    };
  }

  protected onTimer(): void {
    const timers = this.#firstDue();
    if (!timers) return;
    if (isProgress(timers.nextKey)) this.fired++;
    enterTimer(timers.nextKey, timers.due);
    timers.fireNext();
  }

  protected onNotice(notice: Notice): void {
    const withdrawn = this.#calls.flatMap((field) => (Reflect.get(this.machine, field) as Calls).drop(notice));
    this.machine.onNotice?.(new Notice(notice.kind, notice.caller, notice.call, withdrawn));
  }

  protected onCommand({ data }: Entry): Outcome {
    return outcome(this.#command(data));
  }

  /** Returns the answer or the refusal. */
  #command(data: Buffer): unknown {
    try {
      return this.machine.onCommand(data);
    } catch (error) {
      if (error instanceof Refused) return error;
      throw error;
    }
  }

  #firstDue(): Timers<unknown> | undefined {
    let first;
    for (const field of this.#timers) {
      const timers = Reflect.get(this.machine, field) as Timers<unknown>;
      if (timers.size > 0 && (!first || timers.due < first.due)) first = timers;
    }
    return first;
  }
}
