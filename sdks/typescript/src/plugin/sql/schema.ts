// The library's tables, the shape of all tables, and the size for the quota. Every language has the same.

import { Refused } from "../../errors.js";
import type { Run } from "./native.js";
import { wordsOf } from "./rules.js";

/** No part of the state. Its one row has the id 0. */
export const HOST = "CREATE TABLE diarchy_host (id integer primary key, mark blob)";
export const LIBRARY = [
  "CREATE TABLE diarchy_calls (call integer primary key, caller integer, queue text) without rowid",
  "CREATE TABLE diarchy_migrations (step integer primary key, sql text) without rowid",
  "CREATE TABLE diarchy_size (id integer primary key, bytes integer) without rowid",
  "CREATE TABLE diarchy_timers (key text primary key, at integer, value text, failures integer) without rowid",
  "CREATE INDEX diarchy_calls_caller on diarchy_calls (caller, call)",
  "CREATE INDEX diarchy_calls_queue on diarchy_calls (queue, call)",
  "CREATE INDEX diarchy_timers_at on diarchy_timers (at, key)",
];

export const ROWID_MAX = 2n ** 63n - 1n;
export const LARGEST_ROWID = "the largest rowid is not allowed, because SQLite would choose the next ones at random";
const COUNTER_MAX = 9_223_372_036_000_000_000n;
const COUNTER_ENDS = `ids above ${COUNTER_MAX} are not allowed with AUTOINCREMENT, because its counter would run out`;
const AUTOINCREMENT = /(?<![\w$\u0080-\uffff])autoincrement(?![\w$\u0080-\uffff])/i;

export const ROW_BYTES = 16;

export interface Table {
  readonly name: string;
  /** Without generated ones. */
  readonly columns: readonly string[];
  /** A name of the rowid, if it has one. It is among the columns if one is its alias. */
  readonly rowid?: string;
  /** For ORDER BY: the order in which it is stored. */
  readonly order: string;
}

export function quoted(name: string): string {
  return `"${name.replaceAll('"', '""')}"`;
}

/** A balanced expression, because SQLite limits the depth to less than a table's columns. */
export function joined(operator: string, terms: readonly string[]): string {
  if (terms.length <= 16) return terms.join(` ${operator} `);
  const middle = terms.length >> 1;
  return `(${joined(operator, terms.slice(0, middle))}) ${operator} (${joined(operator, terms.slice(middle))})`;
}

/** The tables of the state, by name, without SQLite's own. */
export function tablesOf(run: Run): Table[] {
  return run<[string, bigint]>("select name, wr from pragma_table_list where schema = 'main' and type = 'table' order by name")
    .filter(([name]) => !name.startsWith("sqlite_") && name !== "diarchy_host")
    .map(([name, lacksRowid]) => describe(run, name, lacksRowid > 0n));
}

function describe(run: Run, name: string, lacksRowid: boolean): Table {
  const described = run<[string, bigint, bigint]>("select name, pk, hidden from pragma_table_xinfo(?) order by cid", name);
  const columns = described.flatMap(([column, , hidden]) => (hidden ? [] : [column]));
  const key = run<[string, string, bigint]>(
    "select c.name, c.coll, c.desc from pragma_index_list(?) i, pragma_index_xinfo(i.name) c" +
      " where i.origin = 'pk' and c.key order by c.seqno",
    name,
  );
  if (lacksRowid) {
    const order = key.map(([column, by, down]) => `${quoted(column)} collate ${quoted(by)}${down ? " desc" : ""}`);
    return { name, columns, order: order.join() };
  }
  const alias = key.length > 0 ? undefined : described.find(([, pk]) => pk)?.[0]; // any other primary key has an index
  const taken = described.map(([column]) => column.toLowerCase());
  const rowid = alias ?? ["rowid", "_rowid_", "oid"].find((each) => !taken.includes(each));
  if (rowid === undefined)
    throw new Refused(`the columns of ${name} hide rowid, _rowid_ and oid, so a snapshot cannot read its rowids: rename one`);
  return { name, columns, rowid, order: quoted(rowid) };
}

function counted(run: Run): Table[] {
  return tablesOf(run).filter(({ name }) => name !== "diarchy_migrations" && name !== "diarchy_size");
}

/** An expression for the size of a row. */
export function sizeOf({ columns }: Table, row: string): string {
  const terms = columns
    .map((column) => `${row}.${quoted(column)}`)
    .map((v) => `case typeof(${v}) when 'text' then octet_length(${v}) when 'blob' then length(${v}) else 8 end`);
  return `(${ROW_BYTES} + ${joined("+", terms)})`;
}

export function countSize(run: Run, bytesOf: (table: Table) => bigint): void {
  const size = counted(run).reduce((sum, table) => sum + bytesOf(table), 0n);
  run("replace into diarchy_size values (0, ?)", size);
}

/** Makes the connection's triggers, which keep the size in a table, where it is rolled back with the rows. */
export function watchSize(run: Run): void {
  for (const [number, table] of counted(run).entries()) {
    const [now, before] = [sizeOf(table, "new"), sizeOf(table, "old")];
    const isLargest = table.rowid === undefined ? "0" : `new.${table.order} = ${ROWID_MAX}`;
    const check = table.rowid === undefined ? "" : `select raise(abort, '${LARGEST_ROWID}') where ${isLargest};`;
    const add = (bytes: string): string => `update diarchy_size set bytes = bytes + ${bytes} where id = 0;`;
    const create = (event: string, rest: string): unknown =>
      run(`create temp trigger diarchy_${event}_${number} after ${event} on main.${quoted(table.name)} ${rest}`);
    create("insert", `begin ${check} ${add(now)} end`);
    create("delete", `begin ${add(`-${before}`)} end`);
    create("update", `when ${now} <> ${before} or ${isLargest} begin ${check} ${add(`${now} - ${before}`)} end`);
    const definition = run<[string]>("select sql from sqlite_master where type = 'table' and name = ?", table.name)[0]?.[0];
    if (AUTOINCREMENT.test(wordsOf(definition ?? "")))
      run(`create temp trigger diarchy_counter_${number} ${counterTrigger(table, check)}`);
  }
}

/**
 * Keeps the counter of AUTOINCREMENT from running out, which SQLite would report as a full disk.
 *
 * The counter also takes the ids of rows that are then ignored, and a trigger cannot see how far it has come within a
 * statement. Hence the wide margin. An id that SQLite has yet to choose is -1.
 */
function counterTrigger(table: Table, first: string): string {
  const [name, rowid, text] = [`main.${quoted(table.name)}`, table.order, table.name.replaceAll("'", "''")];
  const isUsedUp =
    `exists (select 1 from main.sqlite_sequence where name = '${text}' and seq >= ${COUNTER_MAX})` +
    ` or exists (select 1 from ${name} t where t.${rowid} >= ${COUNTER_MAX})`;
  const when = `new.${rowid} > ${COUNTER_MAX} or new.${rowid} = -1 and (${isUsedUp})`;
  return `before insert on ${name} when ${when} begin ${first} select raise(abort, '${COUNTER_ENDS}'); end`;
}
