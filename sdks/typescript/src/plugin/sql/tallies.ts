// The size of each table, for a version that takes over a file and has no time to count while commands wait.
//
// It counts before, and the old version tallies what its commands change meanwhile. The tallies are rows of diarchy_host. For
// the n-th of the author's tables by name, from 0, the row 2n+1 has a number of rows, and the row 2n+2 their bytes.

import { Refused } from "../../errors.js";
import { readEffects, spoilTally } from "./effects.js";
import type { Run } from "./native.js";
import { quoted, ROW_BYTES, sizeOf, tablesOf, type Table } from "./schema.js";

const DROP = "delete from diarchy_host where id <> 0";
const PARENTS = `select (select name from sqlite_master where type = 'table' and name = key."table" collate nocase)
  from pragma_foreign_key_list(?) key`;

interface Tally {
  readonly number: number;
  readonly columns: number;
  readonly keys: number;
  rows: bigint;
  bytes: bigint;
}

/** By the table's name. */
export type Tallies = ReadonlyMap<string, Tally>;

function authorsTables(run: Run): Table[] {
  return tablesOf(run).filter(({ name }) => !name.startsWith("diarchy_"));
}

/** Makes the writer's triggers that keep the tallies. It is called between two batches. */
export function beginTallies(run: Run): void {
  run("begin");
  run(DROP);
  for (const [number, table] of authorsTables(run).entries()) {
    const [first, now, before] = [2 * number + 1, sizeOf(table, "new"), sizeOf(table, "old")];
    const create = (event: string, rows: number, bytes: string): unknown =>
      run(`create temp trigger diarchy_tally_${event}_${number} after ${event} on main.${quoted(table.name)} begin
           update diarchy_host set mark = mark + case id when ${first} then ${rows} else ${bytes} end
           where id between ${first} and ${first + 1}; end`);
    run("insert into diarchy_host values (?, 0), (?, 0)", BigInt(first), BigInt(first + 1));
    create("insert", 1, now);
    create("delete", -1, `-${before}`);
    create("update", 0, `${now} - ${before}`);
  }
  run("commit");
}

export function endTallies(run: Run): void {
  for (const [name] of run<[string]>("select name from sqlite_temp_master where name glob 'diarchy_tally_*'"))
    run(`drop trigger ${name}`);
  run(DROP);
}

/** Counts the tables that a transaction sees, less what is tallied so far. It leaves out those whose tallies may be wrong. */
export function survey(run: Run): Tallies {
  const found = new Map<string, Tally>();
  const effects = readEffects(run);
  for (const [number, table] of authorsTables(run).entries()) {
    if (spoilTally(effects, table.name)) continue;
    const count = `select count(*), ifnull(sum(${sizeOf(table, "t")}), 0) from ${quoted(table.name)} t`;
    for (const [rows, bytes] of run<[bigint, bigint]>(count))
      found.set(table.name, { number, rows, bytes, columns: table.columns.length, keys: run(PARENTS, table.name).length });
  }
  add(run, found, -1n);
  return found;
}

/** Brings a survey up to date when the old version has executed its last batch, and removes the tallies from the file. */
export function finishTallies(run: Run, surveyed: Tallies): void {
  add(run, surveyed, 1n);
  run(DROP);
}

function add(run: Run, to: Tallies, sign: bigint): void {
  const marks = run<[bigint]>("select mark from diarchy_host where id <> 0 order by id").flat();
  for (const [name, tally] of to) {
    const [rows, bytes] = [marks[2 * tally.number], marks[2 * tally.number + 1]];
    if (rows === undefined || bytes === undefined) throw new Refused(`the old version does not tally the table ${name}`);
    tally.rows += sign * rows;
    tally.bytes += sign * bytes;
  }
}

/** The rows of a table that migrations have kept all have the same values in its new columns. */
export function bytesOf(run: Run, table: Table, kept: Tallies): bigint {
  const [was, from] = [kept.get(table.name), `from ${quoted(table.name)} t`];
  const first = (sql: string): bigint => run<[bigint | null]>(sql)[0]?.[0] ?? 0n;
  if (!was || table.columns.length < was.columns) return first(`select sum(${sizeOf(table, "t")}) ${from}`);
  if (table.columns.length === was.columns) return was.bytes;
  const added = sizeOf({ ...table, columns: table.columns.slice(was.columns) }, "t");
  return was.bytes + was.rows * first(`select ${added} - ${ROW_BYTES} ${from} limit 1`);
}

/** It need not if the table has no new foreign key, and was kept with all its parents. */
export function mustCheckKeys(run: Run, { name }: Table, kept: Tallies): boolean {
  const parents = run<[string]>(PARENTS, name).flat();
  return parents.length !== (kept.get(name)?.keys ?? 0) || parents.some((parent) => !kept.has(parent));
}
