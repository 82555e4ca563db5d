/**
 * Machines whose state is a SQLite database. Read machine.ts first; docs/developing/sql.md is the manual.
 *
 *     export default class Notes extends SqlMachine {
 *       readonly name = "notes";
 *       readonly migrations = ["create table notes (body text not null)"];
 *       add = command(z.string(), (body) => this.db.prepare("insert into notes values (?)").run(body));
 *     }
 *
 * @module
 */

import "../index.js"; // it guards the clocks

export type { SqlCalls } from "./calls.js";
export type { Changes, Database, Parameter, Parameters, Row, Statement } from "./database.js";
export { SqlMachine } from "./machine.js";
export type { Migration } from "./migrations.js";
export type { Value } from "./native.js";
export type { OldState } from "./runner.js";
export type { SqlTimers } from "./timers.js";
