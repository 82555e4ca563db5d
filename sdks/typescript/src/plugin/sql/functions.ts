// Replaces SQLite's functions of time and chance by the entry's, and refuses those that describe one replica.
//
// They are not declared deterministic, so SQLite refuses them in indexes and generated columns, where 'now' would corrupt the file.

import { executing, type Entry } from "../entry.js";
import { SeededRandom } from "../random.js";
import { asBuffer } from "../json.js";
import { likeOf } from "./like.js";
import { connect, VALUE_BYTES_MAX, type NativeDatabase, type NativeStatement, type Value } from "./native.js";
import { Forbidden, NO_ENTRY } from "./rules.js";

/** For each function, the places of its first and last argument that is a time. Modifiers follow them. */
const DATES = {
  date: [0, 0],
  time: [0, 0],
  datetime: [0, 0],
  julianday: [0, 0],
  unixepoch: [0, 0],
  strftime: [1, 1],
  timediff: [0, 1],
} as const;

const LOCAL = (
  "total_changes sqlite_version sqlite_source_id sqlite_compileoption_get sqlite_compileoption_used " +
  "sqlite_offset load_extension fts3_tokenizer fts5_source_id icu_load_collation"
).split(" ");

export function replaceFunctions(db: NativeDatabase): void {
  const replace = (name: string, run: (...args: Value[]) => Value): void =>
    db.function(name, { varargs: true, useBigIntArguments: true }, run);
  for (const name of Object.keys(DATES) as (keyof typeof DATES)[]) replace(name, (...args) => date(name, args));
  replace("current_date", () => date("date", []));
  replace("current_time", () => date("time", []));
  replace("current_timestamp", () => date("datetime", []));
  replace("random", randomInteger);
  replace("randomblob", (size = null) =>
    randomize(asBuffer(original("zeroblob(max(ifnull(cast(? as integer), 1), 1))", size) as Uint8Array)),
  );
  for (const name of LOCAL) {
    replace(name, () => {
      throw new Forbidden(`${name}() is not allowed, because it differs between replicas`);
    });
  }
  if (!hasIcu()) return;
  db.function("like", { deterministic: true, useBigIntArguments: true }, (pattern, text) => like(pattern, text));
  db.function("like", { deterministic: true, useBigIntArguments: true }, (pattern, text, escape) => like(pattern, text, escape));
}

function hasIcu(): boolean {
  return original("sqlite_compileoption_used('ENABLE_ICU')") === 1n;
}

let lastLike: { pattern: Value; escape: Value | undefined; fits: (text: string) => boolean } | undefined;

function like(pattern: Value, text: Value, escape?: Value): Value {
  if (pattern === null || text === null || escape === null) return null;
  if (lastLike?.pattern !== pattern || lastLike.escape !== escape) {
    original("like(?, '', ?)", pattern, escape ?? "x"); // it throws if the pattern or the escape is too long
    lastLike = { pattern, escape, fits: likeOf(asText(pattern), escape === undefined ? "" : asText(escape)) };
  }
  return lastLike.fits(asText(text)) ? 1n : 0n;
}

/** An argument as SQLite gives it to a function that takes text. */
function asText(argument: Value): string {
  const text = typeof argument === "string" ? argument : String(original("cast(? as text)", argument));
  const end = text.indexOf("\0");
  return end < 0 ? text : text.slice(0, end);
}

/** With ICU, upper(), lower() and LIKE know more letters than those of ASCII. So it is a part of the version. */
export function sqliteVersion(): string {
  return `${hasIcu() ? "ICU, " : ""}SQLite ${String(original("sqlite_version()"))}`;
}

function entry(): Entry {
  if (!executing) throw new Forbidden(NO_ENTRY);
  return executing.entry;
}

/** With a seed it is the same as in Go and Python. */
function randomInteger(): bigint {
  const bytes = randomize(Buffer.alloc(8));
  return entry().random instanceof SeededRandom ? bytes.readBigUInt64LE() - 2n ** 63n : bytes.readBigInt64LE();
}

function randomize(bytes: Buffer): Buffer {
  const { random } = entry();
  if (random instanceof SeededRandom) return random.bytes(bytes.length);
  for (let at = 0; at < bytes.length; at += 6) {
    const count = Math.min(6, bytes.length - at);
    bytes.writeUIntLE(random.int(0, 256 ** count - 1), at, count);
  }
  return bytes;
}

function date(name: keyof typeof DATES, args: Value[]): Value {
  const [first, last] = DATES[name];
  if (args.length === first) args.push("now");
  for (const [place, word] of args.map(keyword).entries()) {
    if (place >= first && place <= last && ["now", "subsec", "subsecond"].includes(word)) {
      args[place] = entry().when.toISOString();
      if (word !== "now" && name !== "timediff") args.push(word);
    } else if (place > last && ["localtime", "utc"].includes(word)) {
      throw new Forbidden(`'${word}' is not allowed, because time zones differ between replicas: all times are in UTC`);
    }
  }
  return original(`${name}(${args.map(() => "?").join()})`, ...args);
}

/** An argument as SQLite compares it with its keywords. */
function keyword(argument: Value): string {
  const text = argument instanceof Uint8Array ? asBuffer(argument).toString("latin1") : String(argument);
  return text.replace(/\0.*/s, "").toLowerCase();
}

let untouched: NativeDatabase | undefined;
const expressions = new Map<string, NativeStatement>();

/** Evaluates an expression with SQLite's own functions. */
function original(expression: string, ...parameters: Value[]): Value {
  if (!untouched) (untouched = connect(":memory:")).limits.length = VALUE_BYTES_MAX;
  let statement = expressions.get(expression);
  if (!statement) expressions.set(expression, (statement = untouched.prepare(`select ${expression}`)));
  return statement.get(...parameters)?.[0] ?? null;
}
