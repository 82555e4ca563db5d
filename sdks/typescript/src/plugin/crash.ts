// Says whose fault an error is, by the rule that all languages share (docs/developing/crashes.md).

import { constants } from "node:os";

import { create } from "@bufbuild/protobuf";

import { Refused } from "../errors.js";
import * as pb from "../gen/fsm_pb.js";

// The system says with these that it cannot use a value or a name, which may well have come from a client.
const BAD_ARGUMENT = ["EINVAL", "EDOM", "ERANGE", "EOVERFLOW", "EILSEQ", "ENAMETOOLONG", "EISDIR", "ENOTDIR"] as const;
const SQLITE_NOMEM = 7;
const SQLITE_DISK = [3, 5, 8, 10, 11, 13, 14, 15, 26]; // PERM, BUSY, READONLY, IOERR, CORRUPT, FULL, CANTOPEN, PROTOCOL, NOTADB
const SQLITE_DAMAGE = [11, 26]; // CORRUPT, NOTADB
const TEXT_MAX = 4096;
const CAUSES_MAX = 64; // they may form a circle

export function crash(error: unknown, source: pb.Crash_Source, command: number): pb.Crash {
  const text = Buffer.from(String(error).slice(0, TEXT_MAX)).toString();
  return create(pb.CrashSchema, { source, cause: causeOf(error), command: BigInt(command), text });
}

/** Whether every replica gets it. The depth at which a stack overflows differs between processes. */
export function isOrdinary(error: unknown): boolean {
  return !isOverflow(error) && causeOf(error) === pb.Crash_Cause.EXCEPTION;
}

export function isOverflow(error: unknown): boolean {
  return error instanceof RangeError && error.message.includes("call stack size");
}

/** The operating system's number, which Node negates, or 0 for any other error. Those of zlib have an errno too. */
function systemNumber(error: Error): number {
  const { errno, syscall } = error as { errno?: unknown; syscall?: unknown };
  return syscall !== undefined && typeof errno === "number" ? Math.abs(errno) : 0;
}

/** SQLite's primary result code, or 0 for any other error. */
export function sqliteCode(error: unknown): number {
  const { code, errcode } = Object(error) as { code?: unknown; errcode?: unknown };
  return code === "ERR_SQLITE_ERROR" && typeof errcode === "number" ? errcode & 0xff : 0;
}

/** Whether SQLite has met damage in its file. */
export function isDamage(error: unknown): boolean {
  return SQLITE_DAMAGE.includes(sqliteCode(error));
}

/** Looks at the errors behind it too, because libraries wrap them in their own. But a refusal is the author's decision. */
function causeOf(error: unknown): pb.Crash_Cause {
  const behind = [error];
  for (let i = 0; i < behind.length && i < CAUSES_MAX; i++) {
    const each = behind[i];
    if (!(each instanceof Error) || each instanceof Refused) continue;
    const { code } = each as { code?: unknown };
    const [number, sqlite] = [systemNumber(each), sqliteCode(each)];
    const allocation = each instanceof RangeError && /allocation failed|could not allocate/i.test(each.message);
    if (allocation || code === "ERR_MEMORY_ALLOCATION_FAILED") return pb.Crash_Cause.MEMORY;
    if (number === constants.errno.ENOMEM || sqlite === SQLITE_NOMEM) return pb.Crash_Cause.MEMORY;
    const isBadArgument = BAD_ARGUMENT.some((name) => constants.errno[name] === number);
    if ((number !== 0 && !isBadArgument) || SQLITE_DISK.includes(sqlite)) return pb.Crash_Cause.DISK;
    if (typeof code === "string" && /MODULE|^ERR_(DLOPEN|REQUIRE|PACKAGE)_/.test(code)) return pb.Crash_Cause.IMPORT;
    behind.push(each.cause, ...(each instanceof AggregateError ? (each.errors as unknown[]).slice(0, CAUSES_MAX) : []));
  }
  return pb.Crash_Cause.EXCEPTION;
}
