// The class that an author extends. fsm/fsm.go has the contract behind it.

import { Refused } from "../errors.js";
import type { Call, Notice } from "./calls.js";
import { warnIfDropsError } from "./dropped.js";
import { currentEntry, executing, NO_BYTES, type Entry, type Output } from "./entry.js";
import { dispatch, Handler } from "./handlers.js";
import { drops, isHandover } from "./handover.js";
import { dump } from "./json.js";
import type { Random } from "./random.js";
import { readState, writeState, type Classes } from "./state.js";
import { Timers, type Timer } from "./timers.js";

/** A command or tick with all that came of it. */
export interface Step {
  readonly entry: Entry;
  readonly notices: readonly Notice[];
  value: Buffer;
  error: string;
  readonly outputs: Output[];
}

/** What a node tells a machine at its start. In a test there is no directory, and the limits are 0. */
export interface Opening {
  /** The machine's own. Its files are still there at the next start. */
  readonly directory: string | undefined;
  readonly commandBytes: number;
  readonly resultBytes: number;
}

/**
 * One replica of the state. The fields of a subclass are the state, except those with `#`.
 *
 * No method may be async. Refused is a command's answer, and undoes nothing. Any other error in a command ends the
 * process, on every replica. Defining an optional method turns its feature on.
 */
export abstract class Machine {
  /** Snapshots have the name and the version, and only a machine of that name restores them. */
  abstract readonly name: string;
  readonly version: string = "1";
  /** No query depends on the time, so the group need not commit a tick for it. */
  readonly queriesIgnoreTime: boolean = false;
  /** A refused command may change the state on purpose, as to count failed logins. Otherwise that is taken for a bug. */
  readonly rejectionsChangeState: boolean = false;
  /** Your classes with instances in the state, such as `{ Job }`. A restore runs no constructor, and sets no `#` field. */
  readonly classes: Classes = {};

  /** What is being executed. */
  get entry(): Entry {
    return currentEntry();
  }

  /** Announces an event. */
  emit(topic: string, value: unknown): void {
    send({ topic, call: 0, data: dump(value), error: "" });
  }

  /** Answers a command that waits. The value may be a Refused. */
  answer({ index }: Call, value: unknown): void {
    send({ topic: "", call: index, ...outcome(value) });
  }

  /** Calls a field that `command` has made. Override it for another format. */
  onCommand(data: Buffer): unknown {
    return dispatch(this, "command", data);
  }

  /** Calls a field that `query` has made. Override it for another format. */
  onQuery(data: Buffer): unknown {
    return dispatch(this, "query", data);
  }

  /** Releases what a caller held. */
  onNotice?(notice: Notice): void;

  /** Throws unless all is as it must be. Tests call it after every step, and nodes before an upgrade. */
  invariant?(last?: Step): void;

  /** A command as a client would send it, for tests. It must not depend on the state. */
  exampleCommand?(random: Random): unknown;

  /** The same for a query. */
  exampleQuery?(random: Random): unknown;

  /** Like exampleCommand, but suits the state, so that tests get further. */
  nextCommand?(random: Random): unknown;

  /** The size for the group's quota. It must be cheap, and commands must call Entry.checkQuota. */
  stateBytes?(): number;

  /**
   * Whether a command helps to delete data, and so may run while memory, disk or the consumers' backlog is full.
   * It may add a little state and emit events, if the existing data bounds their total.
   */
  freesRoom?(data: Buffer): boolean;

  /** A cheap hash of the state, by which replicas find out that they differ before their answers do. */
  digest?(): Uint8Array;

  /** Changes the fields that another version has saved, so that they fit this version. */
  migrate?(state: Record<string, unknown>, version: string): void;

  /** The whole state. An iterable is read while later commands run, so it must have its own view by now. */
  snapshot(): Uint8Array | Iterable<Uint8Array> | AsyncIterable<Uint8Array> {
    return writeState(stateOf(this), this.classes, isHandover());
  }

  /** Replaces the whole state by the one that a version of this machine has written. Extend it to rebuild `#` caches. */
  restore(snapshot: Iterable<Buffer>, version: string): void {
    const initial = stateOf(new (this.constructor as new () => Machine)());
    const saved = readState(snapshot, this.classes, (state) => {
      if (version !== this.version) this.migrate?.(state, version);
      for (const name of Object.keys(state).filter((each) => !Object.hasOwn(initial, each))) {
        if (!drops(name)) {
          throw new TypeError(
            `the snapshot has the field ${JSON.stringify(name)}, which this machine lacks: ` +
              'raise "version" and convert it in migrate, or upgrade with --drop-field',
          );
        }
        Reflect.deleteProperty(state, name);
      }
    });
    const fields = this as unknown as Record<string, unknown>;
    for (const [name, value] of Object.entries({ ...initial, ...saved })) {
      const present = fields[name];
      if (present instanceof Timers) present.load(value as Timer<unknown>[]);
      else fields[name] = value;
    }
  }

  /** The first call. A machine with onCommit returns its newest mark. */
  onOpen?(opening: Opening): Uint8Array | undefined;

  /** For a state on disk: stores the mark in one transaction with the batch or restore that has just run. */
  onCommit?(mark: Buffer): void;

  /** The last call, unless the process is killed. */
  onClose?(): void;
}

const SETTINGS = new Set(["name", "version", "queriesIgnoreTime", "rejectionsChangeState", "classes"]);

/** The fields that a snapshot has. */
export function stateOf(machine: Machine): Record<string, unknown> {
  const fields = Object.entries(machine as object).filter(
    ([name, value]) => !SETTINGS.has(name) && !(value instanceof Handler) && typeof value !== "function",
  );
  return Object.fromEntries(fields.map(([name, value]) => [name, value instanceof Timers ? [...value] : value]));
}

function send(output: Output): void {
  if (!executing?.outputs) throw new Error("only a command, a timer or a notice can emit and answer");
  executing.outputs.push(output);
}

export interface Outcome {
  readonly data: Buffer;
  readonly error: string;
}

/** What a client gets for a command's answer, or for its Refused. */
export function outcome(answer: unknown): Outcome {
  if (answer instanceof Refused) return { data: Buffer.from(answer.value), error: reason(answer) };
  if (answer instanceof Promise) throw new TypeError("a machine cannot answer with a promise: use Calls to answer later");
  try {
    const data = dump(answer);
    warnIfDropsError(answer, data);
    return { data, error: "" };
  } catch (error) {
    if (!(error instanceof TypeError)) throw error;
    return {
      data: NO_BYTES,
      error: "the command was executed, but its answer cannot be written as JSON: look for NaN, Infinity or a cycle",
    };
  }
}

export function reason(refusal: Refused): string {
  return refusal.message || "refused without a reason"; // an empty text would look like success
}
