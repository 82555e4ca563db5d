// What the table of timers needs for those that are late, or fail.

import type { Run } from "./native.js";

// A timer that can be late is a row like any other, whose value begins with a space. So a library that knows no late timers
// fires it as an ordinary one. The index finds an ordinary timer behind any number of late ones.
export const LATE_MARK = " ";
export const IS_PUNCTUAL = "substr(value, 1, 1) <> ' '";
export const INDEX_PUNCTUAL = `create index if not exists diarchy_timers_punctual on diarchy_timers (at, key) where ${IS_PUNCTUAL};`;

// The number of failing timers is in a table of the connection, where it is rolled back with the rows.
const WATCH_FAILING = [
  "create temp table if not exists diarchy_failing as select count(*) timers from main.diarchy_timers where failures > 0",
  `create temp trigger if not exists diarchy_fails after update of failures on main.diarchy_timers when old.failures = 0
   begin update diarchy_failing set timers = timers + 1; end`,
  `create temp trigger if not exists diarchy_mends after delete on main.diarchy_timers when old.failures > 0
   begin update diarchy_failing set timers = timers - 1; end`,
];

/** What an open file's writer knows of its timers. */
export class TimerRows {
  /** It is as new as State.due. */
  failing = 0n;
  /**
   * The batch has set a late timer. The index is made only at its end, because after a change of the schema a rollback
   * ends all open statements, and that would show how commands are divided into batches.
   */
  wantsIndex = false;
  #isWatching = false;

  /** Returns the time of the next timer. It is first called before any step, and so in no transaction. */
  findDue(run: Run): bigint {
    if (!this.#isWatching) for (const statement of WATCH_FAILING) run(statement);
    this.#isWatching = true;
    const [row] = run<[bigint | null, bigint]>("select (select min(at) from diarchy_timers), timers from diarchy_failing");
    this.failing = row?.[1] ?? 0n;
    return row?.[0] ?? 0n;
  }

  endBatch(run: Run): void {
    if (this.wantsIndex) run(INDEX_PUNCTUAL);
    this.wantsIndex = false;
  }
}
