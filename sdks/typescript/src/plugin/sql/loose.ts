// Definitions under which a table takes all rows that a file can hold.
//
// ADD COLUMN does not touch the rows that exist. So they can have what no INSERT would store: a generated column that cannot be
// computed, or a default that breaks NOT NULL, STRICT or the column's affinity.
//
// Such a table is therefore loaded under a loose definition, and gets its own back afterwards. Both store a row in the same way.
// The loose one lacks the virtual columns, which take no room, and its last columns have no type.
//
// SQLite itself edits the text, in a scratch database. What was added can be dropped again, the last column first. And what
// cannot be dropped, because a key or a stored column needs it, was there when the rows were inserted.

import { isOrdinary } from "../crash.js";
import { runOn, type NativeDatabase, type Run } from "./native.js";
import { quoted } from "./schema.js";

export const CREATE_TABLE = "CREATE TABLE ";

/** The columns from the first that may hold such a value. The two usual kinds of default cannot, so most tables have none. */
const DOUBTFUL_COLUMNS = `with c as (select * from pragma_table_xinfo(?, 'scratch'))
  select name, hidden from c where cid >= (select min(cid) from c where hidden = 2 or dflt_value is not null
    and not (type like 'integer' and dflt_value = cast(cast(dflt_value as integer) as text))
    and not (type like 'text' and dflt_value like '''%'))
  order by cid desc`;
const [VIRTUAL, STORED] = [2n, 3n]; // the values of "hidden" for generated columns

export interface Definition {
  readonly name: string;
  readonly own: string;
  readonly loose: string;
}

/** The connection must be in no transaction. */
export function loosen(run: Run, own: string): Definition {
  run("attach ':memory:' as scratch");
  run(`${CREATE_TABLE}scratch.${own.slice(CREATE_TABLE.length)}`);
  const [[name, isStrict] = ["", 0n]] = run<[string, bigint]>(
    "select name, strict from pragma_table_list where schema = 'scratch' and name not glob 'sqlite_*'",
  );
  const alter = (verb: "add" | "drop", column: string): void =>
    void run(`alter table scratch.${quoted(name)} ${verb} column ${quoted(column)}${verb === "add" && isStrict ? " any" : ""}`);
  const canAlter = (verb: "add" | "drop", column: string): boolean => {
    try {
      alter(verb, column);
      return true;
    } catch (error) {
      if (isOrdinary(error)) return false;
      throw error;
    }
  };
  const columns = run<[string, bigint]>(DOUBTFUL_COLUMNS, name);
  let loose = own;
  if (columns.length > 0) {
    const spare = "_".repeat(own.length); // a table needs one column at all times, and this name is longer than any other
    const hasSpare = canAlter("add", spare);
    const dropped = [];
    let isTail = true; // only virtual columns can be taken from the middle
    for (const [column, kind] of columns) {
      if (kind === VIRTUAL) canAlter("drop", column);
      else if (isTail && kind !== STORED && canAlter("drop", column)) dropped.push(column);
      else isTail = false;
    }
    for (const column of dropped.reverse()) alter("add", column);
    if (hasSpare) alter("drop", spare);
    loose = run<[string]>("select sql from scratch.sqlite_master where type = 'table' and name = ?", name)[0]?.[0] ?? own;
  }
  run("detach scratch");
  return { name, own, loose };
}

/** Gives the tables their own definitions back. */
export function tighten(db: NativeDatabase, tables: readonly Definition[]): void {
  const run = runOn(db);
  db.enableDefensive(false);
  run("pragma writable_schema = on");
  for (const { name, own, loose } of tables) {
    if (loose !== own) run("update sqlite_master set sql = ? where type = 'table' and name = ?", own, name);
  }
  run("pragma writable_schema = reset");
}
