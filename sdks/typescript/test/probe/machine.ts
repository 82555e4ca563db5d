// The probe of sdks/pluginsuite: a machine on SQLite that does what a test sends. See sql_probe_test.go there.

import assert from "node:assert/strict";

import { Refused, type Notice } from "diarchy/plugin";
import { SqlMachine, type Migration, type OldState } from "diarchy/plugin/sql";

type Action =
  | string
  | { first: string }
  | { try: Action[] }
  | { nested: Action[] }
  | { timer: string; after?: number; at?: number; late?: boolean; then: Action[] }
  | { timers: number; from: number; at: number; then: Action[] }
  | { again: number }
  | { pause: number }
  | { cancel: string }
  | { wait: string }
  | { count: string }
  | { pop: string }
  | { answer: string; with: string }
  | { add: string; call: number; caller: number }
  | { id: true }
  | { draw: true }
  | { emit: string }
  | { errno: number }
  | { refuse: string; because?: Action[] }
  | { throw: string };

const { PROBE_MIGRATIONS = "[]", PROBE_VERSION = "1", PROBE_IMPORTS, PROBE_INVARIANT } = process.env;

function migration(step: string | string[]): Migration {
  return typeof step === "string" ? step : (db) => step.forEach((sql) => db.prepare(sql).run());
}

const actionsOf = (json: Buffer | string) => JSON.parse(json.toString()) as Action[];
const line = (row: unknown[] | void) => (row ?? []).join("|");

export default class Probe extends SqlMachine<unknown> {
  readonly name = "probe";
  override readonly version = PROBE_VERSION;
  readonly migrations = (JSON.parse(PROBE_MIGRATIONS) as (string | string[])[]).map(migration);

  override onCommand(data: Buffer): Buffer {
    return this.run(actionsOf(data), []);
  }

  override onQuery(data: Buffer): Buffer {
    return this.onCommand(data);
  }

  override onTimer(actions: unknown, key: string): void {
    this.run(actions as Action[], [key]);
  }

  override onNotice({ withdrawn }: Notice): void {
    for (const { actions } of this.db.prepare<{ actions: string }>("select actions from on_notice order by rowid").all()) {
      const indexes = withdrawn.map(({ index }) => index);
      this.run(actionsOf(actions), indexes);
    }
  }

  private run(actions: Action[], said: unknown[]): Buffer {
    for (const action of actions) this.act(action, said);
    return Buffer.from(said.join(" "));
  }

  private act(action: Action, said: unknown[]): void {
    const rows = (sql: string) => this.db.prepare<unknown[]>(sql).setReturnArrays(true);
    const oldest = (queue: string) => this.calls(queue).shift() ?? assert.fail("no call waits");
    if (typeof action === "string") said.push(...rows(action).all().map(line));
    else if ("first" in action) said.push(line(rows(action.first).iterate().next().value));
    else if ("try" in action) {
      try {
        this.run(action.try, said);
      } catch {
        said.push("caught");
      }
    } else if ("nested" in action) this.db.transaction(() => this.run(action.nested, said));
    else if ("timer" in action)
      this.timers.set(action.timer, action.after ?? new Date(action.at ?? 0), action.then, { late: action.late ?? false });
    else if ("timers" in action) {
      for (let i = 0; i < action.timers; i++)
        this.timers.set(`${action.from + i}`, new Date(action.at), action.then, { late: true });
    } else if ("again" in action) this.timers.set(String(said[0]), action.again, [action]);
    else if ("pause" in action) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, action.pause);
    else if ("cancel" in action) said.push(Number(this.timers.cancel(action.cancel)));
    else if ("wait" in action) this.calls(action.wait).wait();
    else if ("count" in action) said.push(this.calls(action.count).size);
    else if ("pop" in action) said.push(oldest(action.pop).index);
    else if ("answer" in action) this.answer(oldest(action.answer), Buffer.from(action.with));
    else if ("add" in action) this.calls(action.add).add({ index: action.call, caller: action.caller });
    else if ("id" in action) said.push(this.entry.newId());
    else if ("draw" in action) said.push(Math.random() * 2 ** 53);
    else if ("emit" in action) this.emit(action.emit, Buffer.from(said.join(" ")));
    else if ("errno" in action) {
      const cause = Object.assign(new Error("no file"), { syscall: "open", errno: action.errno ? -action.errno : undefined });
      throw new Error("no prices", { cause });
    } else if ("refuse" in action) {
      try {
        this.run(action.because ?? [], said);
      } catch (cause) {
        throw Object.assign(new Refused(action.refuse), { cause });
      }
      throw new Refused(action.refuse);
    } else if (action.throw === "stack") this.act(action, said);
    else throw new TypeError(`thrown in ${process.pid}`);
  }
}

if (PROBE_INVARIANT) {
  Probe.prototype.invariant = function () {
    this.onCommand(Buffer.from(PROBE_INVARIANT));
  };
}

if (PROBE_IMPORTS) {
  Probe.prototype.importState = function ({ bytes }: OldState) {
    this.onCommand(Buffer.concat([...bytes]));
  };
}
