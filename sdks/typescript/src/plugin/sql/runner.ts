// Executes each command, timer and notice as a savepoint in the batch's transaction.

import { inspect } from "node:util";

import { Refused } from "../../errors.js";
import { Notice, presentCall } from "../calls.js";
import { isOrdinary, sqliteCode } from "../crash.js";
import { currentEntry, enterTimer, executing, NO_BYTES, type Entry } from "../entry.js";
import { described, log } from "../failure.js";
import { NotDeterministic } from "../guard.js";
import { outcome, stateOf, type Machine, type Outcome, type Step } from "../machine.js";
import { Runner, type Receiver, type Role, type SqlFeatures } from "../runner.js";
import { readFields } from "../state.js";
import { isProgress } from "../timers.js";
import { addCall, dropCalls, isLater, Later, SqlCalls, waitingCalls } from "./calls.js";
import { checkFile } from "./check.js";
import { Statement } from "./database.js";
import { sqliteVersion } from "./functions.js";
import { select } from "./select.js";
import type { Store } from "./store.js";
import { dueOf, firstPunctualTimer, firstTimer, putOff, type DueTimer } from "./timers.js";

const SQLITE_CONSTRAINT = 19;

/** The snapshot of a machine in memory. */
export interface OldState {
  readonly version: string;
  /** Its fields, as Machine.migrate gets them. One of type Timers is an array, for SqlTimers.load. */
  fields(): Record<string, unknown>;
  /** For a machine that had its own format. */
  readonly bytes: Iterable<Buffer>;
}

/** What is needed of a SqlMachine. */
interface Hooks extends Machine {
  readonly timers: { cancel(key: string): boolean };
  onTimer?(value: unknown, key: string): void;
  importState?(old: OldState): void;
}

export class SqlRunner extends Runner<Hooks> {
  override readonly sql: SqlFeatures = {
    version: sqliteVersion(),
    waiting: () => waitingCalls(this.#store.state.writer.own),
    openReader: (directory) => this.#store.openReader(directory),
    takeOver: (request) => this.#store.takeOver(request),
    capture: (pages, signal) => this.#store.state.capture(pages, signal),
    select: (request, signal) => select(this.#store.state.path, request, signal),
    checkFile: (signal) => checkFile(() => this.#store.state.path, signal),
  };
  readonly #store: Store;
  readonly #isTest: boolean;
  #thrown: unknown[] = []; // in a test, by the present step
  #timerFailure = ""; // the newest

  constructor(machine: Hooks, store: Store, role: Role) {
    super(machine);
    checkFields(machine);
    Object.preventExtensions(machine);
    this.#store = store;
    this.#isTest = role !== "node";
    store.isTwin = role === "twin";
  }

  override get hasTimers(): boolean {
    return this.machine.onTimer !== undefined;
  }

  override get due(): bigint {
    return this.hasTimers ? dueOf(this.#store.state) : 0n;
  }

  override get failing(): { count: bigint; newest: string } {
    const count = this.due > 0n ? this.#store.state.timers.failing : 0n;
    return { count, newest: count > 0n ? this.#timerFailure : "" };
  }

  override isDue(entry: Entry): boolean {
    return super.isDue(entry) && (!this.late.wait || this.late.fire > 0 || this.#firstPunctual(entry) !== undefined);
  }

  #firstPunctual({ time }: Entry): DueTimer | undefined {
    return this.late.wait ? firstPunctualTimer(this.#store.state, time) : undefined;
  }

  /** In a test each step is a batch, and what it has thrown is thrown again after the rollback. */
  override execute(entry: Entry, notices?: readonly Notice[]): Step {
    const step = super.execute(entry, notices);
    if (this.#isTest) this.#store.state.commit(NO_BYTES);
    for (const error of this.#thrown.splice(0)) throw error;
    return step;
  }

  /** A fault fails the query even if that catches it, but does not lose the machine. */
  override query(entry: Entry): Buffer {
    const { reader } = this.#store;
    reader.recover(); // from an invariant or an example
    reader.own("begin"); // all its statements see one batch, also in another process than the writer's
    const answer = attempt(() => super.query(entry));
    const fault = reader.recover();
    if (fault) throw fault;
    if (answer instanceof Thrown) throw answer.error;
    return answer;
  }

  override receive(): Receiver {
    return receiverOf(this.machine, this.#store);
  }

  protected override onTimer(): void {
    const { state } = this.#store;
    const punctual = this.#firstPunctual(currentEntry());
    const timer = punctual ?? firstTimer(state);
    if (!timer) return;
    if (!punctual) this.late.fire--;
    if (isProgress(timer.key)) this.fired++;
    enterTimer(timer.key, timer.at);
    const result = this.#atomically(() => {
      this.machine.timers.cancel(timer.key);
      this.machine.onTimer?.(timer.value, timer.key);
    });
    if (!(result instanceof Thrown)) return;
    const next = `attempt ${timer.failures + 2} is in ${putOff(state, timer)} s`;
    const name = `the timer ${JSON.stringify(timer.key.slice(0, 200))}`;
    this.#timerFailure = `${name}: ${described(result.error).slice(0, 1000)}`;
    this.#report(result.error, `${name} has failed and had no effect; ${next}`);
  }

  protected override onNotice(notice: Notice): void {
    const { writer } = this.#store.state;
    writer.begin();
    const told = new Notice(notice.kind, notice.caller, notice.call, dropCalls(writer.own, notice));
    const result = this.#atomically(() => this.machine.onNotice?.(told));
    if (!(result instanceof Thrown)) return;
    this.noticeFailure = `caller ${notice.caller}: ${described(result.error).slice(0, 1000)}`;
    this.#report(
      result.error,
      `the notice about caller ${notice.caller} has failed and had no effect, but its calls are dropped`,
    );
  }

  protected override onCommand(entry: Entry): Outcome {
    const { state } = this.#store;
    const result = this.#atomically(() => {
      const before = entry.quota > 0 ? state.size : 0;
      const answer = this.#answer(entry);
      if (entry.quota > 0) entry.checkQuota(before, state.size);
      return answer;
    });
    return result instanceof Thrown ? outcome(this.#refusal(result.error, entry)) : result;
  }

  /** It throws unless the command's changes stay. */
  #answer({ data }: Entry): Outcome {
    try {
      const answer = this.machine.onCommand(data);
      if (answer instanceof Refused) throw answer;
      return outcome(answer);
    } catch (error) {
      if (!isLater(error)) throw error;
      addCall(this.#store.state.writer.own, presentCall(), error instanceof Later ? error.queue : null);
      return outcome(error);
    }
  }

  /** If the work throws, it is undone with its outputs. This throws only if the machine is lost. */
  #atomically<T>(work: () => T): T | Thrown {
    const { writer, timers } = this.#store.state;
    const { wantsIndex } = timers;
    const outputs = executing?.outputs ?? [];
    const before = outputs.length;
    writer.begin();
    writer.forget();
    const result = attempt(() => writer.atomically(work));
    if (result instanceof Thrown) {
      if (!isOrdinary(result.error)) throw result.error;
      outputs.length = before;
      timers.wantsIndex = wantsIndex;
    }
    return result;
  }

  /** Replicas compare results, and the texts of other errors differ with versions and paths. */
  #refusal(error: unknown, { index }: Entry): Refused {
    if (error instanceof Refused) return error;
    if (error instanceof Error && sqliteCode(error) === SQLITE_CONSTRAINT) return new Refused(error.message);
    this.#report(error, `command ${index} has failed and had no effect`);
    if (error instanceof NotDeterministic) return new Refused(error.message);
    const type = sqliteCode(error) ? "SQLiteError" : error instanceof Error ? error.name : typeof error;
    return new Refused(`the command has failed and had no effect: ${type}; the node's log has the details`);
  }

  #report(error: unknown, what: string): void {
    if (sqliteCode(error) && /levels of trigger recursion|triggers nested too deep/.test(String(error)))
      what += " (recursive triggers are on: limit one that updates its own table with UPDATE OF)";
    if (this.#isTest) this.#thrown.push(error instanceof Error ? Object.assign(error, { onANode: what }) : error);
    else if (error instanceof Error) log(`${what}: ${String(error)}`, error.stack);
    else log(`${what}: ${inspect(error)}`, undefined);
  }
}

/** Takes in rows, pages, or the snapshot of a machine in memory. */
export function receiverOf(machine: Hooks, store: Store): Receiver {
  return store.receive((bytes, version) => {
    if (!machine.importState) {
      throw new Refused(
        `the snapshot of version ${version} is no database: to upgrade a machine in memory, ` +
          "give this one the method importState, which inserts the old state",
      );
    }
    return machine.importState({ version, bytes, fields: () => readFields(Buffer.concat([...bytes])) });
  });
}

/** Any value can be thrown, also undefined. */
class Thrown {
  constructor(readonly error: unknown) {}
}

function attempt<T>(work: () => T): T | Thrown {
  try {
    return work();
  } catch (error) {
    return new Thrown(error);
  }
}

const PARTS = ["db", "timers", "calls", "onTimer", "importState"];

function checkFields(machine: Hooks): void {
  const kind = machine.constructor.name;
  for (const name of PARTS) {
    const value: unknown = Reflect.get(machine, name);
    const isHook = name === "onTimer" || name === "importState";
    if (Object.hasOwn(machine, name) && !(isHook && typeof value === "function"))
      throw new TypeError(`the field ${kind}.${name} hides a part of SqlMachine: rename it`);
    if (value?.constructor.name === "AsyncFunction") throw new TypeError(`${kind}.${name} cannot be async`);
  }
  const { migrations, ...others } = stateOf(machine);
  if (!Array.isArray(migrations) || !migrations.every((step) => typeof step === "string" || typeof step === "function"))
    throw new TypeError(`${kind}.migrations must be an array of steps, each SQL or a function that gets the database`);
  for (const [name, value] of Object.entries(others)) {
    if (value instanceof Statement || value instanceof SqlCalls) continue;
    throw new TypeError(
      `the field ${kind}.${name} would be neither rolled back nor saved: use a table, this.timers, this.calls, or a constant`,
    );
  }
}
