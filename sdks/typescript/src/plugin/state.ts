// Writes a state as JSON, and reads it back so that no command can tell the difference.
//
// What JSON lacks is an object with one key that begins with "$", such as {"$Map":[["a",1]]}. A key of the state that
// begins with "$" gets a second one. Objects are numbered as they are first met, and {"$ref":7} names one again.
//
// Neither direction recurses: a linked list, or objects that refer to each other, soon go deeper than Node's stack.

import { constants } from "node:buffer";

import { Calls } from "./calls.js";
import { asBuffer } from "./json.js";
import { collectWithBuffers } from "./memory.js";
import { inPieces, type Pieces } from "./pieces.js";
import { Timers } from "./timers.js";

/** The classes that may have instances in a state, by their names in snapshots. */
export type Classes = Readonly<Record<string, abstract new (...args: never[]) => object>>;

type Fields = Record<string, unknown>;
type Pair = [key: unknown, value: unknown];

/**
 * Works on the content of one object, and returns whether that is finished. It returns false after it has begun an object in
 * there, which is then finished first. Generators would be shorter, and take twice the time.
 */
type Task = () => boolean;

const CHUNK_LENGTH = 1 << 16;
const LABELS_MAX = 1024;
// guard.ts later replaces Date by a proxy, whose instances take much longer to make.
const UnguardedDate = Date;
// Most of what these hold is in no field.
const BUILT_IN = [Array, Map, Set, WeakMap, WeakSet, Date, RegExp, Error, Uint8Array];

/** If it is lenient, an instance of a class that is not listed is written with its fields, and a function without any. */
export function writeState(state: Fields, classes: Classes, lenient = false): Buffer {
  return new Writer(classes, lenient).write(state);
}

/** An instance of a class that is not listed has only its fields, and `mend` must take it out of the state. */
export function readState(snapshot: Iterable<Buffer>, classes: Classes, mend: (state: Fields) => void): Fields {
  const reader = new Reader(classes);
  const state = reader.read(...parsed(snapshot)) as Fields;
  mend(state);
  if (reader.hasStrangers) writeState(state, classes); // it throws at the first that is left
  return state;
}

/** Below this size a further copy costs less than a collection. */
const LARGE_SNAPSHOT_BYTES = 8 << 20;

function parsed(snapshot: Iterable<Buffer>): [json: unknown, maps: string[][]] {
  const { rest, maps, size } = textOf(snapshot);
  if (size > LARGE_SNAPSHOT_BYTES) collectWithBuffers(); // or the joined bytes may be one copy more than SNAPSHOT_COPIES
  return [JSON.parse(rest), maps];
}

/** The joined bytes are garbage once this returns. */
function textOf(snapshot: Iterable<Buffer>): Pieces & { size: number } {
  const joined = Buffer.concat([...snapshot]);
  return { ...inPieces(joined), size: joined.length };
}

/** For a state that is only read: an instance of any class has just its fields. */
export function readFields(snapshot: Buffer): Fields {
  return new Reader({}).read(JSON.parse(snapshot.toString()), []) as Fields;
}

/** The prototypes that stand for classes that are not listed, with their names. */
const STRANGERS = new WeakMap<object, string>();

/** The tags of objects that are nothing but a prototype and fields. */
export function prototypes(classes: Classes): [string, object | null][] {
  const own = Object.entries(classes).map(([name, { prototype }]): [string, object] => {
    const base = BUILT_IN.find((each) => prototype === each.prototype || prototype instanceof each);
    if (base)
      throw new TypeError(`the class ${name} extends ${base.name}, whose content would not be saved: keep that in a field`);
    return [`$class ${name}`, prototype as object];
  });
  return [["$bare", null], ["$Calls", Calls.prototype], ...own];
}

function finish(tasks: Task[]): void {
  for (let task; (task = tasks.at(-1));) if (task()) tasks.pop();
}

class Writer {
  readonly #tags: Map<unknown, string>;
  readonly #numbers = new Map<object, number>();
  readonly #unfinishedFrozen = new Map<object, number>(); // with the count of numbers at their beginning
  readonly #tasks: Task[] = [];
  readonly #path: (string | number)[] = []; // where each task is
  readonly #chunks: Buffer[] = [];
  readonly #labels = new Map<string, string>(); // of the first names, which most objects repeat
  #bytes = 0;
  #text = "";
  readonly #lenient: boolean;

  constructor(classes: Classes, lenient: boolean) {
    this.#lenient = lenient;
    this.#tags = new Map(prototypes(classes).map(([tag, prototype]) => [prototype, tag]));
  }

  write(state: Fields): Buffer {
    this.#begin(state);
    finish(this.#tasks);
    this.#flush();
    return Buffer.concat(this.#chunks);
  }

  /** Writes a value, or adds a task for it and returns true. */
  #begin(value: unknown): boolean {
    if (this.#lenient && typeof value === "function") value = Object.create(Function.prototype);
    if (typeof value !== "object" || value === null) {
      this.#add(this.#primitive(value));
      return false;
    }
    const number = this.#numbers.get(value);
    if (number !== undefined) {
      this.#add(`{"$ref":${number}}`);
      return false;
    }
    // A constant of the module is one object before a restore and two after it. Its snapshot must not show that.
    const isFrozen = Object.isFrozen(value);
    if (!isFrozen) this.#numbers.set(value, this.#numbers.size);
    const task = isFrozen ? this.#frozen(value) : this.#object(value, "");
    if (task) this.#tasks.push(task);
    return task !== undefined;
  }

  #primitive(value: unknown): string {
    switch (typeof value) {
      case "string":
      case "boolean":
      case "object":
        return JSON.stringify(value);
      case "number":
        return Object.is(value, -0) ? "-0" : Number.isFinite(value) ? String(value) : `{"$number":"${value}"}`;
      case "bigint":
        return `{"$bigint":"${value}"}`;
      case "undefined":
        return '{"$undefined":0}';
      default:
        throw this.#misfit(`a ${typeof value}, which cannot be saved`);
    }
  }

  /** It has no number, so only a cycle through an object with one comes to an end. */
  #frozen(value: object): Task {
    if (this.#unfinishedFrozen.get(value) === this.#numbers.size) throw this.#misfit("a frozen object that contains itself");
    this.#unfinishedFrozen.set(value, this.#numbers.size);
    this.#add('{"$frozen":');
    const content = this.#object(value, "}");
    return () => {
      if (content && !content()) return false;
      this.#unfinishedFrozen.delete(value);
      return true;
    };
  }

  /** Begins an object, and returns the task for its content if it has any. `end` is written after it. */
  #object(value: object, end: string): Task | undefined {
    const prototype: unknown = Object.getPrototypeOf(value);
    switch (prototype) {
      case Object.prototype:
        return this.#fields("{", value, "}" + end);
      case Array.prototype:
        return this.#array("[", value as unknown[], "]" + end);
      case Map.prototype:
        return this.#pairs('{"$Map":[', value as Map<unknown, unknown>, "]}" + end);
      case Set.prototype:
        return this.#array('{"$Set":[', [...(value as Set<unknown>)], "]}" + end);
      case Date.prototype:
        this.#add(`{"$Date":${dateAsJson(value as Date)}}${end}`);
        return undefined;
      case Buffer.prototype:
      case Uint8Array.prototype:
        this.#add(`{"$${value.constructor.name}":"${asBuffer(value as Uint8Array).toString("base64")}"}${end}`);
        return undefined;
      case Timers.prototype:
        throw this.#misfit("Timers, which fire only as a field of the machine itself");
    }
    return this.#fields(`{${JSON.stringify(this.#tags.get(prototype) ?? this.#tagOfUnlisted(value))}:{`, value, "}}" + end);
  }

  #tagOfUnlisted(value: object): string {
    const stranger = STRANGERS.get(Object.getPrototypeOf(value) as object);
    if (stranger !== undefined)
      throw this.#misfit(`of the class ${stranger}, which is not in the field "classes": add it, or convert it in migrate`);
    const { name } = value.constructor;
    // Any other text here means a built-in class, whose content is in no field.
    if (this.#lenient && Object.prototype.toString.call(value) === "[object Object]") return `$class ${name}`;
    throw this.#misfit(`a ${name}, which cannot be saved: use a plain object, or add a class of your own to the field "classes"`);
  }

  #array(start: string, array: unknown[], end: string): Task {
    this.#add(start);
    let next = 0;
    return () => {
      while (next < array.length) {
        const i = next++;
        if (i > 0) this.#add(",");
        if (!(i in array)) this.#add('{"$hole":0}');
        else if (this.#at(i, array[i])) return false;
      }
      this.#add(end);
      return true;
    };
  }

  #pairs(start: string, map: Map<unknown, unknown>, end: string): Task {
    this.#add(start);
    const [keys, values] = [map.keys(), map.values()];
    let written = 0; // keys and values
    let place: string | number = 0;
    return () => {
      while (written < 2 * map.size) {
        const isKey = written % 2 === 0;
        const each: unknown = (isKey ? keys : values).next().value;
        if (isKey) place = typeof each === "string" || typeof each === "number" ? each : written / 2;
        this.#add(isKey ? (written > 0 ? "],[" : "[") : ",");
        written++;
        if (this.#at(place, each)) return false;
      }
      this.#add(written > 0 ? "]" + end : end);
      return true;
    };
  }

  #fields(start: string, object: object, end: string): Task {
    this.#add(start);
    const keys = Object.keys(object);
    let next = 0;
    return () => {
      for (let key; (key = keys[next]) !== undefined;) {
        this.#add(next++ > 0 ? "," + this.#label(key) : this.#label(key));
        if (this.#at(key, (object as Fields)[key])) return false;
      }
      this.#add(end);
      return true;
    };
  }

  #label(key: string): string {
    let label = this.#labels.get(key);
    if (label === undefined) {
      label = `${JSON.stringify(key.startsWith("$") ? "$" + key : key)}:`;
      if (this.#labels.size < LABELS_MAX) this.#labels.set(key, label);
    }
    return label;
  }

  #at(place: string | number, value: unknown): boolean {
    this.#path[this.#tasks.length - 1] = place;
    return this.#begin(value);
  }

  #add(text: string): void {
    this.#text += text;
    if (this.#text.length > CHUNK_LENGTH) this.#flush();
  }

  #flush(): void {
    const chunk = Buffer.from(this.#text);
    this.#text = "";
    this.#chunks.push(chunk);
    this.#bytes += chunk.length;
    if (this.#bytes > constants.MAX_STRING_LENGTH) {
      throw new RangeError("the state is too large to be read back as one string: override snapshot and restore");
    }
  }

  #misfit(what: string): TypeError {
    return new TypeError(`the state's ${this.#path.slice(0, this.#tasks.length).join(".").slice(0, 200)} is ${what}`);
  }
}

class Reader {
  hasStrangers = false;
  readonly #prototypes: Map<string, object | null>;
  readonly #objects: object[] = [];
  readonly #frozen: unknown[] = [];
  readonly #tasks: Task[] = [];
  #longMaps: string[][] = [];

  constructor(classes: Classes) {
    this.#prototypes = new Map(prototypes(classes));
  }

  read(json: unknown, longMaps: string[][]): unknown {
    this.#longMaps = longMaps;
    const state = this.#begin(json);
    finish(this.#tasks);
    this.#frozen.forEach(Object.freeze);
    return state;
  }

  /**
   * An object is returned unfinished, and a task fills it. So it has its number before its content, which may refer to it.
   * Most arrays and plain objects of the JSON become those of the state.
   */
  #begin(json: unknown, numbered = true): unknown {
    if (!isObject(json)) return json;
    if (Array.isArray(json)) return this.#keep(json, numbered, this.#array(json));
    const keys = Object.keys(json);
    const tag = keys[0] ?? "";
    if (!tag.startsWith("$") || tag.startsWith("$$")) {
      const object = keys.some(isEscaped) ? {} : json;
      return this.#keep(object, numbered, this.#fields(object, json, keys));
    }
    const content = (json as Fields)[tag];
    switch (tag) {
      case "$undefined":
        return undefined;
      case "$number":
        return Number(content);
      case "$bigint":
        return BigInt(content as string);
      case "$frozen": {
        const made = this.#begin(content, false);
        this.#frozen.push(made);
        return made;
      }
      case "$ref":
        return this.#objects[content as number] ?? unreadable("a reference to nothing");
      case "$Date":
        return this.#keep(new UnguardedDate(timeOf(content)), numbered);
      case "$Buffer":
        return this.#keep(Buffer.from(content as string, "base64"), numbered);
      case "$Uint8Array":
        return this.#keep(new Uint8Array(Buffer.from(content as string, "base64")), numbered);
      case "$Set": {
        const set = new Set();
        return this.#keep(set, numbered, this.#members(set, elementsOf(tag, content)));
      }
      case "$Map": {
        const map = new Map();
        const pieces = typeof content === "number" ? this.#longMaps[content] : undefined;
        return this.#keep(map, numbered, this.#pairs(map, pieces ? [] : (elementsOf(tag, content) as Pair[]), pieces));
      }
    }
    const instance = Object.create(this.#prototype(tag)) as object;
    return this.#keep(instance, numbered, this.#fields(instance, content as object, Object.keys(content as object)));
  }

  #keep(made: object, numbered: boolean, fill?: Task): object {
    if (numbered) this.#objects.push(made);
    if (fill) this.#tasks.push(fill);
    return made;
  }

  #prototype(tag: string): object | null {
    const known = this.#prototypes.get(tag);
    if (known !== undefined) return known;
    if (!tag.startsWith("$class ")) unreadable(`the unknown ${tag.slice(0, 100)}`);
    const stranger = {};
    STRANGERS.set(stranger, tag.slice("$class ".length, 100));
    this.#prototypes.set(tag, stranger);
    this.hasStrangers = true;
    return stranger;
  }

  #array(array: unknown[]): Task {
    let next = 0;
    return () => {
      while (next < array.length) {
        const i = next++;
        const each = array[i];
        if (!isObject(each)) continue;
        if ("$hole" in each) Reflect.deleteProperty(array, i);
        else array[i] = this.#begin(each);
        return false;
      }
      return true;
    };
  }

  #members(set: Set<unknown>, json: unknown[]): Task {
    let next = 0;
    return () => {
      while (next < json.length) {
        const each = json[next++];
        set.add(this.#begin(each));
        if (isObject(each)) return false;
      }
      return true;
    };
  }

  /** It empties the pieces, which follow the pairs that are parsed already. */
  #pairs(map: Map<unknown, unknown>, json: Pair[], pieces?: string[]): Task {
    let read = 0; // keys and values
    let key: unknown;
    return () => {
      for (let pair; (pair = json[read >>> 1]) !== undefined;) {
        const isKey = read++ % 2 === 0;
        const each = pair[isKey ? 0 : 1];
        if (isKey) key = this.#begin(each);
        else map.set(key, this.#begin(each));
        if (isObject(each)) return false;
      }
      const piece = pieces?.shift();
      if (piece === undefined) return true;
      [json, read] = [JSON.parse(piece) as Pair[], 0];
      return false;
    };
  }

  /** The object may be the JSON itself. */
  #fields(object: object, json: object, keys: string[]): Task {
    let next = 0;
    return () => {
      for (let written; (written = keys[next++]) !== undefined;) {
        const each = (json as Fields)[written];
        if (object !== json) define(object, isEscaped(written) ? written.slice(1) : written, this.#begin(each));
        else if (isObject(each)) (object as Fields)[written] = this.#begin(each);
        if (isObject(each)) return false;
      }
      return true;
    };
  }
}

function elementsOf(tag: string, content: unknown): unknown[] {
  return Array.isArray(content) ? content : unreadable(`a ${tag} without an array`);
}

function isEscaped(key: string): boolean {
  return key.startsWith("$");
}

function define(object: object, key: string, value: unknown): void {
  // An assignment would call a setter, such as that of __proto__.
  if (key in object) Object.defineProperty(object, key, { value, writable: true, enumerable: true, configurable: true });
  else (object as Fields)[key] = value;
}

const DAY_MS = 86_400_000;
const TWO_DIGITS = Array.from({ length: 100 }, (_, n) => String(n).padStart(2, "0"));
const days = new Map<number, string>();
const DAYS_MAX = 4096;

/** What JSON.stringify returns, which takes as long as all the rest of a small object. Most dates share their day with others. */
function dateAsJson(date: Date): string {
  const time = date.getTime();
  if (Number.isNaN(time)) return "null";
  const day = Math.floor(time / DAY_MS);
  let start = days.get(day);
  if (start === undefined) {
    if (days.size === DAYS_MAX) days.clear();
    days.set(day, (start = date.toISOString().slice(0, -"00:00:00.000Z".length)));
  }
  const ms = time - day * DAY_MS;
  return `"${start}${two(ms / 3_600_000)}:${two((ms / 60_000) % 60)}:${two((ms / 1000) % 60)}.${two((ms % 1000) / 10)}${ms % 10}Z"`;
}

const USUAL_DATE = /^\d{4}-\d\d-\d\dT(?:[01]\d|2[0-3]):[0-5]\d:[0-5]\d\.\d{3}Z$/;
const midnights = new Map<number, number>(); // by their digits

/** The reverse of dateAsJson. Date.parse is as slow as JSON.stringify. */
function timeOf(json: unknown): number {
  if (typeof json !== "string") return Number(json ?? NaN);
  if (!USUAL_DATE.test(json)) return Date.parse(json);
  const day = pairAt(json, 0) * 1e6 + pairAt(json, 2) * 1e4 + pairAt(json, 5) * 100 + pairAt(json, 8);
  let midnight = midnights.get(day);
  if (midnight === undefined) {
    if (midnights.size === DAYS_MAX) midnights.clear();
    midnights.set(day, (midnight = Date.parse(json.slice(0, "2000-01-01".length))));
  }
  const seconds = (pairAt(json, 11) * 60 + pairAt(json, 14)) * 60 + pairAt(json, 17);
  return midnight + seconds * 1000 + pairAt(json, 20) * 10 + (pairAt(json, 21) % 10);
}

/** The number that two digits give. */
function pairAt(text: string, at: number): number {
  const zero = 0x30;
  return (text.charCodeAt(at) - zero) * 10 + text.charCodeAt(at + 1) - zero;
}

function two(n: number): string {
  return TWO_DIGITS[Math.floor(n)] ?? "";
}

function isObject(json: unknown): json is object {
  return typeof json === "object" && json !== null;
}

function unreadable(what: string): never {
  throw new TypeError(`the snapshot has ${what}`);
}
