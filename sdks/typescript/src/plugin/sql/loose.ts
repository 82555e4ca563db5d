// Definitions under which a table takes all rows that a file can hold.
//
// ADD COLUMN does not touch the rows that exist. So they can have what no INSERT would store: a generated column that cannot be
// computed, or a default that breaks NOT NULL, STRICT or the column's affinity.
// INSERT … SELECT * can copy such rows unchanged, also into a table with keys on those columns.
//
// Such a table is therefore loaded under a loose definition, and gets its own back afterwards. Both store a row in the same way.
// The loose one lacks checks, the table's foreign keys, and the virtual columns, which take no room. A column with a doubtful
// default keeps only what shapes an index.
//
// The definition is tried in a scratch database, where SQLite tells which columns a key or a generated column needs.

import { isOrdinary } from "../crash.js";
import { runOn, type NativeDatabase, type Run } from "./native.js";
import { quoted } from "./schema.js";

export const CREATE_TABLE = "CREATE TABLE ";

const [IS_VIRTUAL, IS_GENERATED] = ["hidden = 2", "hidden <> 0"];
/** The two usual kinds of default fit their column, so most tables have none of these. */
const IS_DOUBTFUL = `dflt_value is not null and not pk
  and not (type like 'integer' and dflt_value = cast(cast(dflt_value as integer) as text))
  and not (type like 'text' and dflt_value like '''%')`;
const TOKEN = /(?:'[^']*')+|(?:"[^"]*")+|(?:`[^`]*`)+|\[[^\]]*\]|--[^\n]*|\/\*.*?\*\/|[\w$\u0080-\uffff]+|./gs;
const BLANK = /^(?:[ \t\n\f\r]|--|\/\*)/;

export interface Definition {
  readonly name: string;
  readonly own: string;
  readonly loose: string;
}

/** The connection must be in no transaction. */
export function loosen(run: Run, own: string): Definition {
  run("attach ':memory:' as scratch");
  const unchecked = textOf(split(own).filter((part) => !part.isForeignKey()));
  run(`${CREATE_TABLE}scratch.${unchecked.slice(CREATE_TABLE.length)}`);
  const [[name, isStrict] = ["", 0n]] = run<[string, bigint]>(
    "select name, strict from pragma_table_list where schema = 'scratch' and name not glob 'sqlite_*'",
  );
  const columns = (condition: string): [number, string][] =>
    run<[bigint, string]>(
      `select cid, name from pragma_table_xinfo(?, 'scratch') where ${condition} order by cid desc`,
      name,
    ).map(
      ([place, column]) => [1 + Number(place), column], // its place among the parts
    );
  const alter = (change: string): void => void run(`alter table scratch.${quoted(name)} ${change}`);
  const read = (): Part[] =>
    split(run<[string]>("select sql from scratch.sqlite_master where type = 'table' and name = ?", name)[0]?.[0] ?? own);
  for (const [, column] of columns(IS_VIRTUAL)) {
    try {
      alter(`drop column ${quoted(column)}`);
    } catch (error) {
      if (!isOrdinary(error)) throw error; // what a key or a stored column needs was there when the rows were inserted
    }
  }
  const [parts, generated] = [read(), columns(IS_GENERATED)];
  let doubtful = columns(IS_DOUBTFUL);
  if (generated.length > 0) {
    // Without its type, a column could give them other values.
    let unused = "_";
    while (own.includes(unused)) unused += "_";
    for (const [place, column] of doubtful) alter(`rename column ${quoted(column)} to "${unused}${place}_"`);
    const marked = read();
    const needs = generated.map(([place]) => marked[place]?.text).join();
    doubtful = doubtful.filter(([place]) => !needs.includes(`${unused}${place}_`));
  }
  for (const [place, column] of doubtful) parts[place]?.strip(column, isStrict !== 0n);
  run("detach scratch");
  return { name, own, loose: textOf(parts) };
}

/** A piece of a definition: its head, a column, a constraint, or its end. */
class Part {
  /** That of a column begins with the bracket or the comma before it. */
  text = "";
  /** The tokens that are not in further brackets. */
  readonly words: string[] = [];

  /** SQLite needs no comma between constraints, so a part can have a key as well. */
  isForeignKey(): boolean {
    return this.words.some((word) => /^foreign$/i.test(word)) && !this.words.some((word) => /^(unique|primary)$/i.test(word));
  }

  /** Leaves a column only its collation and its index. */
  strip(column: string, isStrict: boolean): void {
    const kept = this.words.filter(
      (word, i) => /^(unique|collate)$/i.test(word) || this.words[i - 1]?.toLowerCase() === "collate",
    );
    this.text = [this.text[0], quoted(column), isStrict ? "any" : "", ...kept].join(" ");
  }
}

function textOf(parts: readonly Part[]): string {
  return parts.map(({ text }) => text).join("");
}

/** It empties each check. */
function split(definition: string): Part[] {
  let [part, depth] = [new Part(), 0];
  const parts = [part];
  for (const [token] of definition.matchAll(TOKEN)) {
    if (token === "(") depth++;
    if (token === ")") depth--;
    if (depth === 1 ? token === "(" || token === "," : depth === 0 && token === ")") parts.push((part = new Part()));
    else if (depth === 1 && !BLANK.test(token)) part.words.push(token);
    if (depth < 2 || part.words.at(-1)?.toLowerCase() !== "check") part.text += token;
    else if (depth === 2 && token === "(") part.text += "(1";
  }
  return parts;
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
