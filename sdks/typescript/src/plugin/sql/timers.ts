// Timers, as rows.

import { parse, stringify } from "../../client/json.js";
import { currentEntry, executing } from "../entry.js";
import type { Json } from "../json.js";
import { noteSet, timeOf, type Timer } from "../timers.js";
import type { Run } from "./native.js";
import type { State } from "./state.js";
import type { Store } from "./store.js";
import { INDEX_PUNCTUAL, IS_PUNCTUAL, LATE_MARK } from "./timer-rows.js";

const RETRY_SECONDS_MAX = 3600;

/** Named timers in the group's time, as Timers has them. SqlMachine.onTimer gets them by time, and then by key. */
export class SqlTimers<T = void> implements Iterable<Timer<Json<T>>> {
  readonly #store: Store;
  readonly #canFire: () => boolean;

  /** @internal */
  constructor(store: Store, canFire: () => boolean) {
    this.#store = store;
    this.#canFire = canFire;
  }

  get size(): number {
    return Number(this.#read("select count(*) from diarchy_timers")[0]?.[0]);
  }

  /** The time of the next timer, or 0 if none is set. */
  get due(): bigint {
    return this.#read<[bigint | null]>("select min(at) from diarchy_timers")[0]?.[0] ?? 0n;
  }

  has(key: string): boolean {
    return this.#read("select 1 from diarchy_timers where key = ?", String(key)).length > 0;
  }

  /**
   * Sets or replaces a timer, for a date or for a number of milliseconds after the entry's time. The value is stored as JSON.
   * With `late`, commands of a later time may come before it, so they need not wait when many are due at once.
   */
  set(key: string, when: Date | number, value: T, { late = false }: { late?: boolean } = {}): void {
    this.#add({ key, at: timeOf(key, when), value }, late ? LATE_MARK : "");
    if (!late) return;
    if (executing?.outputs) this.#store.state.timers.wantsIndex = true;
    else this.#change(INDEX_PUNCTUAL); // an import is in no batch
  }

  /** Removes a timer, and says whether it was set. */
  cancel(key: string): boolean {
    return this.#change("delete from diarchy_timers where key = ? returning 1", String(key)).length > 0;
  }

  /** Replaces all timers, in SqlMachine.importState: by those that a field of type Timers had. */
  load(timers: Iterable<Timer<T>>): void {
    const all = [...timers];
    this.#change("delete from diarchy_timers");
    for (const timer of all) this.#add(timer);
  }

  /** The timers, in the order in which they fire. */
  [Symbol.iterator](): Iterator<Timer<Json<T>>> {
    const rows = this.#read<[string, bigint, string]>("select key, at, value from diarchy_timers order by at, key");
    return rows.map(([key, at, value]) => ({ key, at, value: parse(value) as Json<T> })).values();
  }

  #add({ key, at, value }: Timer<T>, mark = ""): void {
    if (!this.#canFire()) throw new TypeError("for timers, the machine needs the method onTimer");
    this.#change("replace into diarchy_timers values (?, ?, ?, 0)", String(key), at, mark + stringify(value ?? null));
    noteSet(String(key), at);
  }

  get #read(): Run {
    return this.#store.connection().own;
  }

  get #change(): Run {
    this.#store.forgetDue();
    return this.#store.connection().change;
  }
}

/** The time of the next timer, or 0. It is asked for before every command. */
export function dueOf(state: State): bigint {
  return (state.due ??= state.timers.findDue(state.writer.own));
}

export interface DueTimer {
  readonly key: string;
  readonly at: bigint;
  readonly value: unknown;
  readonly failures: number;
}

export function firstTimer({ writer }: State): DueTimer | undefined {
  return timerOf(writer.own("select key, at, value, failures from diarchy_timers order by at, key limit 1"));
}

/** The first timer that is due, and cannot be late. */
export function firstPunctualTimer({ writer }: State, now: bigint): DueTimer | undefined {
  const sql = `select key, at, value, failures from diarchy_timers where at <= ? and ${IS_PUNCTUAL} order by at, key limit 1`;
  return timerOf(writer.own(sql, now));
}

function timerOf([row]: [string, bigint, string, bigint][]): DueTimer | undefined {
  return row && { key: row[0], at: row[1], value: parse(row[2]), failures: Number(row[3]) };
}

/** Counts one more failure, and returns the seconds until the next attempt. */
export function putOff(state: State, { key, failures }: DueTimer): number {
  const seconds = Math.min(2 ** failures, RETRY_SECONDS_MAX);
  const at = currentEntry().time + BigInt(seconds) * 10n ** 9n;
  state.due = undefined;
  state.writer.own("update diarchy_timers set at = ?, failures = failures + 1 where key = ?", at, key);
  return seconds;
}
