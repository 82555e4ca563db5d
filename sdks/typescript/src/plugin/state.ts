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
import { Timers } from "./timers.js";

/** The classes that may have instances in a state, by their names in snapshots. */
export type Classes = Readonly<Record<string, abstract new (...args: never[]) => object>>;

type Fields = Record<string, unknown>;

/** Works on the content of one object. It yields after it has begun an object in there, which is then finished first. */
type Task = Generator<void, void, void>;

const CHUNK_LENGTH = 1 << 16;
// Most of what these hold is in no field.
const BUILT_IN = [Array, Map, Set, WeakMap, WeakSet, Date, RegExp, Error, Uint8Array];

/** If it is lenient, an instance of a class that is not listed is written with its fields, and a function without any. */
export function writeState(state: Fields, classes: Classes, lenient = false): Buffer {
  return new Writer(classes, lenient).write(state);
}

/** An instance of a class that is not listed has only its fields, and `mend` must take it out of the state. */
export function readState(snapshot: Iterable<Buffer>, classes: Classes, mend: (state: Fields) => void): Fields {
  const reader = new Reader(classes);
  const state = reader.read(parsed(snapshot)) as Fields;
  mend(state);
  if (reader.hasStrangers) writeState(state, classes); // it throws at the first that is left
  return state;
}

/** Below this size a further copy costs less than a collection. */
const LARGE_SNAPSHOT_CHARS = 8 << 20;

function parsed(snapshot: Iterable<Buffer>): unknown {
  const text = textOf(snapshot);
  if (text.length > LARGE_SNAPSHOT_CHARS) collectWithBuffers(); // or the joined bytes may be one copy more than SNAPSHOT_COPIES
  return JSON.parse(text);
}

/** The joined bytes are garbage once this returns. */
function textOf(snapshot: Iterable<Buffer>): string {
  return Buffer.concat([...snapshot]).toString();
}

/** For a state that is only read: an instance of any class has just its fields. */
export function readFields(snapshot: Buffer): Fields {
  return new Reader({}).read(JSON.parse(snapshot.toString())) as Fields;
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
  for (let task; (task = tasks.at(-1));) if (task.next().done) tasks.pop();
}

class Writer {
  readonly #tags: Map<unknown, string>;
  readonly #numbers = new Map<object, number>();
  readonly #unfinishedFrozen = new Map<object, number>(); // with the count of numbers at their beginning
  readonly #tasks: Task[] = [];
  readonly #path: (string | number)[] = []; // where each task is
  readonly #chunks: Buffer[] = [];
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
    this.#tasks.push(isFrozen ? this.#frozen(value) : this.#object(value));
    return true;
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
    return this.#tagged("$frozen", this.#object(value), () => this.#unfinishedFrozen.delete(value));
  }

  #object(value: object): Task {
    const prototype: unknown = Object.getPrototypeOf(value);
    switch (prototype) {
      case Object.prototype:
        return this.#fields(value);
      case Array.prototype:
        return this.#array(value as unknown[]);
      case Map.prototype:
        return this.#tagged("$Map", this.#pairs(value as Map<unknown, unknown>));
      case Set.prototype:
        return this.#tagged("$Set", this.#array([...(value as Set<unknown>)]));
      case Date.prototype:
        return this.#tagged("$Date", JSON.stringify(value));
      case Buffer.prototype:
      case Uint8Array.prototype:
        return this.#tagged(`$${value.constructor.name}`, `"${asBuffer(value as Uint8Array).toString("base64")}"`);
      case Timers.prototype:
        throw this.#misfit("Timers, which fire only as a field of the machine itself");
    }
    const tag = this.#tags.get(prototype);
    if (tag) return this.#tagged(tag, this.#fields(value));
    const stranger = STRANGERS.get(prototype as object);
    if (stranger !== undefined)
      throw this.#misfit(`of the class ${stranger}, which is not in the field "classes": add it, or convert it in migrate`);
    const { name } = value.constructor;
    // Any other text here means a built-in class, whose content is in no field.
    if (this.#lenient && Object.prototype.toString.call(value) === "[object Object]")
      return this.#tagged(`$class ${name}`, this.#fields(value));
    throw this.#misfit(`a ${name}, which cannot be saved: use a plain object, or add a class of your own to the field "classes"`);
  }

  *#tagged(tag: string, content: Task | string, atEnd?: () => void): Task {
    this.#add(`{${JSON.stringify(tag)}:`);
    if (typeof content === "string") this.#add(content);
    else yield* content;
    this.#add("}");
    atEnd?.();
  }

  *#array(array: unknown[]): Task {
    this.#add("[");
    for (let i = 0; i < array.length; i++) {
      if (i > 0) this.#add(",");
      if (!(i in array)) this.#add('{"$hole":0}');
      else if (this.#at(i, array[i])) yield;
    }
    this.#add("]");
  }

  *#pairs(map: Map<unknown, unknown>): Task {
    this.#add("[");
    let i = 0;
    for (const [key, each] of map) {
      const place = typeof key === "string" || typeof key === "number" ? key : i;
      this.#add(i++ > 0 ? ",[" : "[");
      if (this.#at(place, key)) yield;
      this.#add(",");
      if (this.#at(place, each)) yield;
      this.#add("]");
    }
    this.#add("]");
  }

  *#fields(object: object): Task {
    this.#add("{");
    let comma = "";
    for (const key of Object.keys(object)) {
      this.#add(`${comma}${JSON.stringify(key.startsWith("$") ? "$" + key : key)}:`);
      comma = ",";
      if (this.#at(key, (object as Fields)[key])) yield;
    }
    this.#add("}");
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

  constructor(classes: Classes) {
    this.#prototypes = new Map(prototypes(classes));
  }

  read(json: unknown): unknown {
    const state = this.#begin(json);
    finish(this.#tasks);
    this.#frozen.forEach(Object.freeze);
    return state;
  }

  /** An object is returned empty, and a task fills it. So it has its number before its content, which may refer to it. */
  #begin(json: unknown, numbered = true): unknown {
    if (!isObject(json)) return json;
    const keep = <T extends object>(made: T, fill?: (made: T) => Task): T => {
      if (numbered) this.#objects.push(made);
      if (fill) this.#tasks.push(fill(made));
      return made;
    };
    if (Array.isArray(json)) return keep<unknown[]>([], (array) => this.#array(array, json));
    const [tag = ""] = Object.keys(json);
    if (!tag.startsWith("$") || tag.startsWith("$$")) return keep({}, (object) => this.#fields(object, json));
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
        return keep(new Date((content as string | null) ?? NaN));
      case "$Buffer":
        return keep(Buffer.from(content as string, "base64"));
      case "$Uint8Array":
        return keep(new Uint8Array(Buffer.from(content as string, "base64")));
      case "$Set":
        return keep(new Set(), (set) => this.#members(set, content as unknown[]));
      case "$Map":
        return keep(new Map(), (map) => this.#pairs(map, content as [unknown, unknown][]));
    }
    return keep(Object.create(this.#prototype(tag)) as object, (object) => this.#fields(object, content as object));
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

  *#array(array: unknown[], json: unknown[]): Task {
    for (const each of json) {
      if (isObject(each) && "$hole" in each) array.length++;
      else array.push(this.#begin(each));
      if (isObject(each)) yield;
    }
  }

  *#members(set: Set<unknown>, json: unknown[]): Task {
    for (const each of json) {
      set.add(this.#begin(each));
      if (isObject(each)) yield;
    }
  }

  *#pairs(map: Map<unknown, unknown>, json: [unknown, unknown][]): Task {
    for (const [written, each] of json) {
      const key = this.#begin(written);
      if (isObject(written)) yield;
      map.set(key, this.#begin(each));
      if (isObject(each)) yield;
    }
  }

  *#fields(object: object, json: object): Task {
    for (const [written, each] of Object.entries(json)) {
      const [key, value] = [written.startsWith("$") ? written.slice(1) : written, this.#begin(each)];
      // An assignment would call a setter, such as that of __proto__.
      if (key in object) Object.defineProperty(object, key, { value, writable: true, enumerable: true, configurable: true });
      else (object as Fields)[key] = value;
      if (isObject(each)) yield;
    }
  }
}

function isObject(json: unknown): json is object {
  return typeof json === "object" && json !== null;
}

function unreadable(what: string): never {
  throw new TypeError(`the snapshot has ${what}`);
}
