// What an author's SQL may not do, because it would differ between replicas or with the cut of batches. All of it is pure.

import { NotDeterministic } from "../guard.js";

/** The library has refused a statement. The text is the same on every replica. */
export class Forbidden extends NotDeterministic {}

/** Queries, invariants and examples read. Commands, timers and notices write. */
export type Access = "read" | "write" | "migrate";

export const READ_ONLY = "a change is not allowed here: only a command, a timer or a notice can write";
export const NO_ENTRY = "time and chance are not allowed here: only a command, a query, a timer or a notice has them";
const TRANSACTIONS =
  "transactions are not allowed, because each command is one already: throw Refused to undo it, or nest db.transaction";
const ROLLBACK = "ROLLBACK is not allowed, because it would undo other commands too: use ABORT";
const DEFERRED =
  "INITIALLY DEFERRED is not allowed, because it is checked only after several commands: write the parent row first";
const SCHEMA = "a change of the schema is not allowed outside migrations: add a step to them";
const FOREIGN_KEYS = "PRAGMA foreign_keys is not allowed, and not needed: they are on in commands, and off during migrations";
const INTERNALS = "SQLite's own tables are not allowed, because they differ between replicas: keep what you need in a table";
const TEMPORARY = "temporary tables, views and triggers are not allowed, because a restart loses them: use ordinary ones";
const VIRTUAL = "virtual tables are not allowed, because their content depends on how commands were batched: use ordinary ones";
const LIBRARY = "this is not allowed for names that begin with diarchy_, which are the library's: use its timers and calls";

function local(what: string): string {
  return `${what} is not allowed, because it concerns one replica's file or connection, and not the state`;
}

const QUOTED = /'[^']*'?|"[^"]*"?|`[^`]*`?|\[[^\]]*\]?|(--[^\n]*|\/\*.*?(?:\*\/|$))/gs;
const ANYWHERE = [
  [/\b(?:or\s+|conflict\s+|raise\s*\(\s*)rollback\b/, ROLLBACK],
  [/\binitially\s+deferred\b/, DEFERRED],
  [/\bsqlite_(?:temp_)?(?:master|schema)\b/, INTERNALS],
] as const;

/** SQL of the same length, without its comments, strings and quoted names. */
export function wordsOf(sql: string): string {
  return sql.replace(QUOTED, (all, comment) => (comment ? " " : "?").repeat(all.length));
}

/** Splits a script. Only the body of a trigger has semicolons of its own. */
export function statementsOf(script: string): string[] {
  const words = wordsOf(script);
  const statements = [];
  let start = 0;
  for (const { index } of words.matchAll(/;|$/g)) {
    const text = words.slice(start, index);
    const isInTrigger = /^\s*create\s+(temp\w*\s+)?trigger\b/i.test(text) && !/;\s*end\s*$/i.test(text);
    if (isInTrigger && index < words.length) continue;
    if (text.trim()) statements.push(script.slice(start, index + 1));
    start = index + 1;
  }
  return statements;
}

const NAMED = /(?<![\w$\u0080-\uffff])\$[\w$\u0080-\uffff]+|[:@][\w$\u0080-\uffff]+/g;

/** The values that a statement needs: how many by their place, and which by name, such as ":id". */
export interface Needs {
  readonly places: number;
  readonly names: readonly string[];
}

export function needsOf(sql: string): Needs {
  const bare = sql.replace(QUOTED, " ");
  const names = [...new Set(bare.match(NAMED))];
  let places = 0;
  for (const [, number] of bare.matchAll(/\?(\d*)/g)) {
    if (!number) places++;
    else if (names.length === 0) places = Math.max(places, Number(number)); // or it may be the number of a name
  }
  return { places, names };
}

/** node:sqlite would bind null for a value that is left out. */
export function checkNeeds({ places, names }: Needs, parameters: readonly unknown[]): void {
  const [first] = parameters;
  const named = typeof first === "object" && first !== null && !(first instanceof Uint8Array) ? first : undefined;
  for (const name of names)
    if (!named || !(Object.hasOwn(named, name.slice(1)) || Object.hasOwn(named, name)))
      throw new TypeError(`the statement got no value for ${name}`);
  const given = parameters.length - (named ? 1 : 0);
  if (given < places) throw new TypeError(`the statement got ${given} of the ${places} values for its question marks`);
}

/** Why a statement may not run. The authorizer cannot see these. */
export function refusalOfText(access: Access, sql: string): string | undefined {
  const words = wordsOf(sql).toLowerCase();
  const first = /\w+/.exec(words)?.[0] ?? "";
  if (["begin", "commit", "end", "rollback", "savepoint", "release"].includes(first)) return TRANSACTIONS;
  if (first === "pragma" && /\bforeign_keys\b/.test(words)) return FOREIGN_KEYS;
  if (["pragma", "attach", "detach", "vacuum", "analyze", "explain"].includes(first)) return local(first.toUpperCase());
  for (const [pattern, refusal] of ANYWHERE) if (pattern.test(words)) return refusal;
  return access !== "migrate" && ["create", "drop", "alter", "reindex"].includes(first) ? SCHEMA : undefined;
}

/** What SQLite's authorizer reports, which includes the work of views and triggers. Names are in lower case. */
export interface Action {
  /** Its constant without "SQLITE_". */
  readonly kind: string;
  readonly name: string;
  readonly detail: string;
  readonly database: string;
  readonly trigger: string;
}

const DEFINITION = /^(CREATE|DROP)_(TABLE|INDEX|VIEW|TRIGGER)$|^(ALTER_TABLE|REINDEX)$/;
const USED_BY_DEFINITIONS = ["sqlite_master", "sqlite_temp_master", "sqlite_sequence", "pragma_quick_check"];

export function refusalOfAction(access: Access, action: Action): string | undefined {
  const { kind, name, detail, database } = action;
  if (["SELECT", "FUNCTION", "RECURSIVE"].includes(kind)) return undefined;
  if (["READ", "INSERT", "UPDATE", "DELETE"].includes(kind)) return refusalOfTable(access, action);
  if (kind.startsWith("CREATE_TEMP_") || database === "temp") return TEMPORARY;
  if (kind === "CREATE_VTABLE") return VIRTUAL;
  if (DEFINITION.test(kind)) {
    if (access !== "migrate") return SCHEMA;
    return name.startsWith("diarchy_") || detail.startsWith("diarchy_") ? LIBRARY : undefined;
  }
  if (kind === "PRAGMA" && name === "quick_check" && access === "migrate") return undefined; // ADD COLUMN runs it
  return local("this statement");
}

/** The table whose rows an action of a statement may change. One that gets another name counts as dropped. */
export function writtenBy(sql: string, { kind, name, detail }: Action): string | undefined {
  if (["INSERT", "UPDATE", "DELETE", "DROP_TABLE"].includes(kind)) return name;
  return kind === "ALTER_TABLE" && /\b(?:drop|rename\s+to)\b/i.test(wordsOf(sql)) ? detail : undefined;
}

function refusalOfTable(access: Access, { kind, name: table, detail: column, trigger }: Action): string | undefined {
  const writes = kind !== "READ";
  if (/^(sqlite|pragma)_|^(dbstat|bytecode|tables_used)$/.test(table)) {
    const readsSequence = table === "sqlite_sequence" && !writes && column !== "rowid";
    return readsSequence || (access === "migrate" && USED_BY_DEFINITIONS.includes(table)) ? undefined : INTERNALS;
  }
  if (writes && access === "read") return READ_ONLY;
  if ((table === "diarchy_size" || table === "diarchy_host") && trigger.startsWith("diarchy_")) return undefined;
  return table === "diarchy_host" || (writes && table.startsWith("diarchy_")) ? LIBRARY : undefined;
}
