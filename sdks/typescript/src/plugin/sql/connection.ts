// A connection on which an author's statements run. It asks rules.ts, and remembers a fault even if the author catches it.

import { isOrdinary, isOverflow } from "../crash.js";
import { collectGarbage } from "../memory.js";
import { replaceFunctions } from "./functions.js";
import { connect, sqlite, VALUE_BYTES_MAX, type NativeDatabase, type NativeStatement, type Run, type Value } from "./native.js";
import { checkNeeds, Forbidden, needsOf, READ_ONLY, refusalOfAction, refusalOfText, statementsOf, writtenBy } from "./rules.js";
import type { Access, Needs } from "./rules.js";

const CACHE_BYTES_MAX = 8 << 20;
const SQLITE_IOERR = 10;
const [SQLITE_OK, SQLITE_DENY] = [0, 1];

/** An author's statement. */
export interface Prepared {
  readonly native: NativeStatement;
  /** The names of its columns. */
  readonly names: () => readonly string[];
  readonly needs: Needs;
  hasCursor: boolean;
}

/** The rows of a statement that is under way. */
export interface Cursor {
  readonly names: readonly string[];
  next(): Value[] | undefined;
  close(): void;
}

/** After a fault no statement runs: the transaction may be gone, and the next write would then commit by itself. */
export class Connection {
  /** The tables whose rows migrations may have changed, in lower case. */
  readonly written = new Set<string>();
  readonly #db: NativeDatabase;
  #access: Access;
  #statement = ""; // the author's that was prepared last
  readonly #ours = new Map<string, NativeStatement>();
  readonly #theirs = new Map<string, Prepared>();
  readonly #cursors = new Set<Cursor>();
  #cacheBytes = 0; // a guess, for all of the author's statements that were prepared since the cache was emptied
  #fault: Error | undefined;
  #refusal: string | undefined; // why the authorizer has just said no
  #isOurs = false; // the statement that runs. SQLite may prepare it anew at any time
  #isInTransaction = false;

  /** With `reverse`, unordered queries run backwards, to show who depends on their order. */
  constructor(path: string, access: Access, reverse: boolean) {
    const db = (this.#db = connect(path, { readOnly: access === "read", cacheKib: 16_000 }));
    this.#access = access;
    Object.assign(db.limits, { length: VALUE_BYTES_MAX, exprDepth: 1000, variableNumber: 32_766 });
    replaceFunctions(db);
    db.exec(`pragma reverse_unordered_selects = ${reverse}; pragma foreign_keys = ${access === "write"}`);
    db.exec("pragma recursive_triggers = on"); // or the rows that REPLACE deletes would still count
    db.setAuthorizer((code, ...names) => this.#authorize(code, names));
  }

  /** Runs a statement of the library, to which the rules do not apply. */
  readonly own: Run = <R>(sql: string, ...parameters: Value[]) => this.#own(sql, (native) => native.all(...parameters) as R[]);

  /** The same, for a change on the author's behalf. */
  readonly change: Run = (sql, ...parameters) => {
    if (this.#access === "read") throw new Forbidden(READ_ONLY);
    return this.own(sql, ...parameters);
  };

  /** Runs a statement of the author's. */
  use<T>(sql: string, parameters: readonly unknown[], work: (prepared: Prepared) => T): T {
    this.#checkSound();
    try {
      const cached = this.#theirs.get(sql);
      const prepared = cached && !cached.hasCursor ? cached : this.#prepare(sql);
      checkNeeds(prepared.needs, parameters);
      return work(prepared);
    } catch (error) {
      throw this.#failed(error);
    }
  }

  /** Begins a statement of the author's. It ends with the step at the latest. */
  cursor(sql: string, parameters: unknown[]): Cursor {
    return this.use(sql, parameters, (prepared) => {
      // While a change has rows left, a savepoint fails as if another process had a lock. SQLite holds them all anyway.
      const { native } = prepared;
      const rows = /\breturning\b/i.test(sql) ? native.all(...parameters).values() : native.iterate(...parameters);
      const cursor: Cursor = {
        names: prepared.names(),
        next: () => {
          this.#checkSound();
          if (!this.#cursors.has(cursor)) throw new Error("the iterator has ended with its command or transaction: use all()");
          return this.#watched(() => rows.next().value);
        },
        close: () => {
          if (!this.#cursors.delete(cursor)) return;
          prepared.hasCursor = false;
          this.#watched(() => rows.return?.());
        },
      };
      prepared.hasCursor = true;
      this.#cursors.add(cursor);
      return cursor;
    });
  }

  /** A cursor with rows left would keep a savepoint from ending, or a reader at an old state. */
  closeCursors(except: readonly Cursor[] = []): void {
    for (const cursor of this.#cursors) if (!except.includes(cursor)) cursor.close();
  }

  /** Undoes the work's statements if it throws. A fault that the work has caught is thrown again. */
  atomically<T>(work: () => T): T {
    const outer = [...this.#cursors];
    this.own("savepoint work");
    try {
      const result = work();
      this.closeCursors(outer);
      this.own("release work");
      return result;
    } catch (error) {
      if (isOverflow(error)) this.#fault ??= error as Error; // the stack may have no room for the rollback
      this.closeCursors(outer);
      this.own("rollback to work");
      this.own("release work");
      throw error;
    }
  }

  /** Begins the transaction, unless it is open. */
  begin(): void {
    if (this.#isInTransaction) return;
    this.own("begin immediate");
    this.#isInTransaction = true;
  }

  commit(mark: Uint8Array | null): void {
    this.begin();
    this.own("replace into diarchy_host values (0, ?)", mark);
    this.#isInTransaction = false;
    this.own("commit");
  }

  /** Sets changes() and last_insert_rowid() to 0, as after a restart. The mark is written anew before each commit. */
  forget(): void {
    const nothing = "delete from diarchy_host where 0";
    if (this.#own(nothing, (native) => native.run()).lastInsertRowid === 0n) return;
    this.own("replace into diarchy_host values (0, null)");
    this.own(nothing);
  }

  /** Ends a reading, and returns its fault. A connection that only reads has no transaction to lose, and can go on. */
  recover(): Error | undefined {
    this.closeCursors();
    const fault = this.#fault;
    this.#fault = undefined;
    if (this.#db.isTransaction) this.own("rollback");
    return fault;
  }

  /** Gives a connection for migrations the rules of one that reads. */
  onlyRead(): void {
    this.#access = "read";
    this.#theirs.clear();
  }

  close(): void {
    this.#cursors.clear();
    this.#db.close();
  }

  #own<T>(sql: string, work: (native: NativeStatement) => T): T {
    this.#checkSound();
    this.#isOurs = true;
    try {
      let native = this.#ours.get(sql);
      if (!native) this.#ours.set(sql, (native = this.#db.prepare(sql)));
      return work(native);
    } catch (error) {
      throw this.#failed(error);
    } finally {
      this.#isOurs = false;
    }
  }

  #prepare(sql: string): Prepared {
    const refusal = refusalOfText(this.#access, sql);
    if (refusal) throw new Forbidden(refusal);
    // node:sqlite would drop the others without a word.
    if (statementsOf(sql).length !== 1) throw new TypeError("prepare takes one statement: use exec for several");
    this.#makeRoom(8192 + 32 * sql.length);
    this.#statement = sql;
    const native = this.#db.prepare(sql);
    const lookUp = (): string[] => native.columns().map(({ name }) => name);
    let known: string[] | undefined;
    const names = this.#access === "migrate" ? lookUp : () => (known ??= lookUp()); // a migration may change what * means
    const prepared = { native, names, needs: needsOf(sql), hasCursor: false };
    this.#theirs.set(sql, prepared);
    return prepared;
  }

  /** Only a collection frees a statement. V8 does not know their size, and would let gigabytes of them pile up. */
  #makeRoom(bytes: number): void {
    this.#cacheBytes += bytes;
    if (this.#cacheBytes <= CACHE_BYTES_MAX) return;
    this.#theirs.clear();
    this.#cacheBytes = bytes;
    collectGarbage();
  }

  #authorize(code: number, names: (string | null)[]): number {
    if (this.#isOurs) return SQLITE_OK;
    const [name = "", detail = "", database = "", trigger = ""] = names.map((each) => each?.toLowerCase());
    const action = { kind: kindOf(code), name, detail, database, trigger };
    const refusal = refusalOfAction(this.#access, action);
    const table = this.#access === "migrate" ? writtenBy(this.#statement, action) : undefined;
    if (table !== undefined) this.written.add(table);
    this.#refusal ??= refusal;
    return refusal ? SQLITE_DENY : SQLITE_OK;
  }

  #checkSound(): void {
    if (this.#fault) throw this.#fault;
  }

  #watched<T>(work: () => T): T {
    try {
      return work();
    } catch (error) {
      throw this.#failed(error);
    }
  }

  /** Every error of a statement passes here, before the author can catch it. It returns what to throw. */
  #failed(error: unknown): unknown {
    const refusal = this.#refusal;
    this.#refusal = undefined;
    if (!isOrdinary(error)) return (this.#fault ??= error as Error);
    if (this.#isInTransaction && !this.#db.isTransaction) {
      const gone = new Error(`SQLite has ended the batch's transaction: ${String(error)}`);
      return (this.#fault ??= Object.assign(gone, { code: "ERR_SQLITE_ERROR", errcode: SQLITE_IOERR }));
    }
    return refusal ? new Forbidden(refusal) : error;
  }
}

let kinds: Map<number, string> | undefined;

/** The name of an authorizer's action. The other constants of the module have the same numbers. */
function kindOf(code: number): string {
  kinds ??= new Map(
    Object.entries(sqlite().constants)
      .map(([name, number]) => [number, name.slice("SQLITE_".length)] as const)
      .filter(([, name]) => !/^(CHANGESET_|(OK|DENY|IGNORE)$)/.test(name)),
  );
  return kinds.get(code) ?? "";
}
