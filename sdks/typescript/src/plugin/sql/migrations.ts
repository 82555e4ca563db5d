// Runs an author's steps. They run in one transaction, so one that fails changes nothing.

import { isDeepStrictEqual } from "node:util";

import { Refused } from "../../errors.js";
import { during, type Entry } from "../entry.js";
import { described } from "../failure.js";
import type { Connection } from "./connection.js";
import { Database } from "./database.js";
import type { Run } from "./native.js";
import { Forbidden, NO_ENTRY } from "./rules.js";
import { countSize, HOST, LARGEST_ROWID, LIBRARY, quoted, ROWID_MAX, tablesOf } from "./schema.js";
import { bytesOf, mustCheckKeys, type Tallies } from "./tallies.js";

/** Any number of statements, or a function. */
export type Migration = string | ((db: Database) => void);

function recorded(step: Migration): string {
  return typeof step === "string" ? step.replace(/[ \t\r\n]+/g, " ").replace(/^ | $/g, "") : "";
}

/** Quotes two texts of a step around the place where they part. 'diarchy dev' reads it. */
function difference(was: string, now: string): string {
  let same = 0;
  while (same < was.length && was[same] === now[same]) same++;
  const from = Math.max(0, same - 60);
  return `It was: ${was.slice(from, from + 120)} It is now: ${now.slice(from, from + 120)}`;
}

function done(run: Run): string[] {
  return run<[string]>("select sql from diarchy_migrations order by step").flat();
}

export function areDone(run: Run, steps: readonly Migration[]): boolean {
  return isDeepStrictEqual(done(run), steps.map(recorded));
}

/** Says whether any was missing. Then `finish` must follow. */
export function runMissing(connection: Connection, steps: readonly Migration[]): boolean {
  const earlier = done(connection.own);
  for (const [place, sql] of earlier.entries()) {
    const [step, name] = [steps[place], `migration ${place + 1}`];
    if (step === undefined)
      throw new Refused(`${name} is missing, and the state has run it: keep all steps, and undo one with a new one`);
    if (sql !== recorded(step))
      throw new Refused(
        `${name} has changed since the state ran it: put it back, and add a new step. ${difference(sql, recorded(step))}`,
      );
  }
  const db = new Database(() => connection);
  for (const [place, step] of [...steps.entries()].slice(earlier.length)) {
    runStep(connection, `migration ${place + 1}`, () => (typeof step === "string" ? db.exec(step) : step(db)));
    connection.own("insert into diarchy_migrations values (?, ?)", BigInt(place + 1), recorded(step));
  }
  return steps.length > earlier.length;
}

/** The clocks and random numbers of SQL and of Node all ask the entry. Replicas migrate at different times. */
const TIMELESS = new Proxy({} as Entry, {
  get() {
    throw new Forbidden(NO_ENTRY);
  },
});

/** Runs code of the author's that builds a state. */
export function runStep(connection: Connection, name: string, step: () => unknown): void {
  connection.forget();
  try {
    if (during({ entry: TIMELESS }, step) instanceof Promise) throw new TypeError("it cannot be async");
    connection.closeCursors();
  } catch (error) {
    throw new Refused(`${name} has failed: ${described(error)}`);
  }
}

const MISSING_PARENT = `select child.name, key."table" from sqlite_master child, pragma_foreign_key_list(child.name) key
  where child.type = 'table' and key."table" collate nocase not in (select name from sqlite_master where type = 'table')
  order by 1, 2 limit 1`;

/** Checks what the steps have left, and counts its size. It does not read the tables that they have kept. */
export function finish(run: Run, kept: Tallies = new Map()): void {
  for (const [table, parent] of run<[string, string]>(MISSING_PARENT))
    throw new Refused(`after the migrations, a foreign key of ${table} refers to the table ${parent}, which does not exist`);
  const library = [HOST, ...LIBRARY].map((statement) => statement.split(" ")[2]);
  for (const table of tablesOf(run)) {
    const { name, rowid, order } = table;
    if (mustCheckKeys(run, table, kept)) {
      for (const [parent] of run<[string]>("select parent from pragma_foreign_key_check(?) limit 1", name))
        throw new Refused(`after the migrations, a foreign key of ${name} refers to a row that ${parent} lacks`);
    }
    const parents = run<[string]>('select "table" from pragma_foreign_key_list(?)', name).flat();
    if (!library.includes(name) && [name, ...parents].some((each) => /^diarchy_/i.test(each)))
      throw new Refused(`the table ${name} is not allowed to have or refer to a name that begins with diarchy_`);
    if (rowid !== undefined && run(`select 1 from ${quoted(name)} where ${order} = ${ROWID_MAX}`).length > 0)
      throw new Refused(`in ${name}, ${LARGEST_ROWID}`);
  }
  countSize(run, (table) => bytesOf(run, table, kept));
}
