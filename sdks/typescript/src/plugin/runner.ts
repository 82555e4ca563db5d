import { Refused } from "../errors.js";
import { Calls, Notice } from "./calls.js";
import { during, NO_BYTES, type Entry, type Output } from "./entry.js";
import { dump } from "./json.js";
import { Machine, outcome, type Step } from "./machine.js";
import { Timers } from "./timers.js";

// A field with one of these names would be taken for the method.
const METHODS = (
  "entry emit answer onCommand onQuery onNotice invariant exampleCommand exampleQuery nextCommand " +
  "stateBytes freesRoom digest migrate snapshot restore onOpen onCommit onClose"
).split(" ");

/** Executes entries on a machine, for a node and for tests alike. */
export class Runner<M extends Machine = Machine> {
  readonly machine: M;
  // The names of the fields, since their values may be replaced.
  readonly #timers: string[];
  readonly #calls: string[];

  /** Finds what is wrong with a class at the start, and not at the first snapshot. */
  constructor(kind: new () => M) {
    process.env.TZ = "UTC"; // for getHours and its like
    this.machine = new kind();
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

  /** Whether a timer must fire before an entry. */
  isDue(entry: Entry): boolean {
    const timers = this.#firstDue();
    return timers !== undefined && timers.due <= entry.time;
  }

  /** Fires one such timer ahead of `execute`, and returns its outputs. */
  fire(entry: Entry): Output[] {
    const outputs: Output[] = [];
    during({ entry, outputs }, () => this.#firstDue()?.fireNext());
    return outputs;
  }

  /** An entry without an index is a tick. After an error the machine is lost. */
  execute(entry: Entry, notices: readonly Notice[] = []): Step {
    const step: Step = { entry, notices, value: NO_BYTES, error: "", outputs: [] };
    during(step, () => {
      while (this.isDue(entry)) this.#firstDue()?.fireNext();
      for (const notice of notices) {
        const withdrawn = this.#calls.flatMap((field) => (Reflect.get(this.machine, field) as Calls).drop(notice));
        this.machine.onNotice?.(new Notice(notice.kind, notice.caller, notice.call, withdrawn));
      }
      if (entry.index === 0) return;
      ({ data: step.value, error: step.error } = outcome(this.#command(entry.data)));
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
