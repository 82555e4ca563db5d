// node:sqlite, as far as it is used. The package is checked against the types of Node 20, which lack it.

import { Refused } from "../../errors.js";

/** What SQLite stores. */
export type Value = null | number | bigint | string | Uint8Array;

/** Of a text, a blob or a row, so that a line of a snapshot fits into memory. */
export const VALUE_BYTES_MAX = 16 << 20;

/** Its rows are arrays, and its integers bigints. */
export interface NativeStatement {
  run(...parameters: unknown[]): { changes: bigint; lastInsertRowid: bigint };
  get(...parameters: unknown[]): Value[] | undefined;
  all(...parameters: unknown[]): Value[][];
  iterate(...parameters: unknown[]): IterableIterator<Value[], undefined>;
  columns(): { name: string }[];
}

interface FunctionOptions {
  readonly useBigIntArguments: true;
  readonly varargs?: true;
  readonly deterministic?: true;
}

export interface NativeDatabase {
  readonly isTransaction: boolean;
  readonly limits: { length: number; exprDepth: number; variableNumber: number };
  exec(sql: string): void;
  prepare(sql: string): NativeStatement;
  /** Without `varargs`, it replaces only the function with as many arguments as `run` has. */
  function(name: string, options: FunctionOptions, run: (...args: Value[]) => Value): void;
  setAuthorizer(authorize: (action: number, ...names: (string | null)[]) => number): void;
  enableDefensive(isOn: boolean): void;
  close(): void;
}

export interface Sqlite {
  readonly DatabaseSync: new (
    path: string,
    options: { readOnly?: boolean; timeout?: number; readBigInts: true; returnArrays: true },
  ) => NativeDatabase;
  readonly backup: (from: NativeDatabase, path: string, options: { rate: number; progress: () => void }) => Promise<number>;
  readonly constants: Readonly<Record<`SQLITE_${string}`, number>>;
}

/** Runs a statement of the library, and returns its rows. */
export type Run = <R extends Value[] = Value[]>(sql: string, ...parameters: Value[]) => R[];

/** Earlier versions of node:sqlite lack the authorizer or the limits. */
export function supportsSql(node = process.versions.node): boolean {
  const [major = 0, minor = 0] = node.split(".").map(Number);
  return major > 25 || (major === 24 && minor >= 16);
}

export function checkNode(): void {
  if (supportsSql()) return;
  throw new Refused(`a SqlMachine needs Node 24.16 or later (not 25), but ${process.execPath} is Node ${process.versions.node}`);
}

export function sqlite(): Sqlite {
  return process.getBuiltinModule("node:sqlite") as Sqlite;
}

/** A connection with the settings that builds of SQLite do not agree on. */
export function connect(path: string, { readOnly = false, cacheKib = 2000 } = {}): NativeDatabase {
  const db = new (sqlite().DatabaseSync)(path, { readOnly, timeout: 5000, readBigInts: true, returnArrays: true });
  try {
    db.exec(`pragma cache_size = -${cacheKib}; pragma mmap_size = 0; pragma temp_store = file;
             pragma secure_delete = off; pragma trusted_schema = on`);
    db.exec("pragma fullfsync = on"); // on macOS, a plain fsync leaves the data in the drive's cache
  } catch (error) {
    db.close();
    throw error;
  }
  return db;
}

/** For a connection that lives too briefly to need a cache of statements. */
export function runOn(db: NativeDatabase): Run {
  return <R>(sql: string, ...parameters: Value[]) => db.prepare(sql).all(...parameters) as R[];
}
