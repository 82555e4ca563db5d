// Reads a snapshot of rows into an empty database, part by part.

import { Refused } from "../../errors.js";
import { damaged, END, isRawText, MIDDLE, readRow } from "./format.js";
import { CREATE_TABLE, loosen, tighten, type Definition } from "./loose.js";
import { runOn, type NativeDatabase, type NativeStatement, type Value } from "./native.js";
import { HOST, quoted } from "./schema.js";

const NEWLINE = 10;

/** It gets the lines, and is done after the last that it expects. */
type Reader = Generator<void, void, string>;

export class Loader {
  readonly #reader: Reader;
  #unfinished: Buffer[] = []; // the beginning of a line
  #isDone = false;

  constructor(db: NativeDatabase) {
    this.#reader = readDocument(db);
    this.#reader.next("");
  }

  add(part: Buffer): void {
    const end = part.lastIndexOf(NEWLINE);
    if (end < 0) return void this.#unfinished.push(part);
    const lines = Buffer.concat([...this.#unfinished, part.subarray(0, end)]).toString();
    this.#unfinished = [part.subarray(end + 1)];
    for (const line of lines.split("\n")) {
      if (this.#isDone) throw damaged(line);
      this.#isDone = this.#reader.next(line).done === true;
    }
  }

  finish(): void {
    if (!this.#isDone) throw new Refused("the snapshot ends too early");
  }
}

/** Indexes and triggers come last, so no trigger fires. */
function* readDocument(db: NativeDatabase): Reader {
  const run = runOn(db);
  yield; // the head
  const [tables, last] = [[] as Definition[], [] as string[]];
  for (let line; (line = yield) !== MIDDLE;) {
    const sql: unknown = JSON.parse(line.replace(/,$/, ""));
    if (typeof sql !== "string" || !sql.startsWith("CREATE ")) throw damaged(line);
    if (sql.startsWith(CREATE_TABLE)) tables.push(loosen(run, sql));
    else last.push(sql);
  }
  db.exec(`pragma foreign_keys = off; pragma ignore_check_constraints = on; begin; ${HOST}`);
  for (const { loose } of tables) run(loose);
  const sequence: Value[][] = [];
  for (let head; (head = yield) !== END;) {
    const [table] = Object.entries(JSON.parse(`{${head}]}}`) as Record<string, { columns: string[] }>);
    if (!table) throw damaged(head);
    const [name, { columns }] = table;
    const insert = name === "sqlite_sequence" ? undefined : inserter(db, name, columns);
    for (let line; !(line = yield).startsWith("]}");) {
      const row = readRow(line);
      if (row.length !== columns.length) throw damaged(line);
      if (insert) insert(row);
      else sequence.push(row as Value[]);
    }
  }
  tighten(db, tables);
  if (run("select 1 from sqlite_master where name = 'sqlite_sequence'").length > 0) {
    run("delete from sqlite_sequence"); // the inserts have counted there
    for (const row of sequence) run("insert into sqlite_sequence values (?, ?)", ...row);
  }
  for (const sql of last) run(sql);
  run("commit");
}

function inserter(db: NativeDatabase, table: string, columns: string[]): (row: ReturnType<typeof readRow>) => void {
  const prepare = (value: (number: number) => string): NativeStatement => {
    const values = columns.map((_, place) => value(place + 1));
    return db.prepare(`insert or fail into ${quoted(table)} (${columns.map(quoted).join()}) values (${values.join()})`);
  };
  const plain = prepare(() => "?");
  let casting: NativeStatement | undefined; // its last parameter has a letter for each column: "t" for bytes that are a text
  return (row) => {
    if (!row.some(isRawText)) return void plain.run(...row);
    casting ??= prepare((n) => `iif(substr(?${columns.length + 1}, ${n}, 1) = 't', cast(?${n} as text), ?${n})`);
    casting.run(
      ...row.map((each) => (isRawText(each) ? each.text : each)),
      row.map((each) => (isRawText(each) ? "t" : "-")).join(""),
    );
  };
}
