// Writes a state as JSON, and reads it back so that no command can tell the difference.
//
// What JSON lacks is an object with one key that begins with "$", such as {"$Map":[["a",1]]}. A key of the state that
// begins with "$" gets a second one. Objects are numbered as they are first met, and {"$ref":7} names one again.

import { Calls } from "./calls.js";
import { asBuffer } from "./json.js";
import { Timers } from "./timers.js";

/** The classes that may have instances in a state, by their names in snapshots. */
export type Classes = Readonly<Record<string, abstract new (...args: never[]) => object>>;

type Fields = Record<string, unknown>;

export function writeState(state: Fields, classes: Classes): Buffer {
  return Buffer.from(new Writer(classes).write(state));
}

export function readState(snapshot: Buffer, classes: Classes): Fields {
  return new Reader(classes).read(JSON.parse(snapshot.toString())) as Fields;
}

/** The tags of objects that are nothing but a prototype and fields. */
function prototypes(classes: Classes): [string, object | null][] {
  const own = Object.entries(classes).map(([name, { prototype }]): [string, object] => [`$class ${name}`, prototype as object]);
  return [["$bare", null], ["$Calls", Calls.prototype], ...own];
}

class Writer {
  readonly #tags: Map<unknown, string>;
  readonly #numbers = new Map<object, number>();
  readonly #path: (string | number)[] = [];

  constructor(classes: Classes) {
    this.#tags = new Map(prototypes(classes).map(([tag, prototype]) => [prototype, tag]));
  }

  write(value: unknown): string {
    switch (typeof value) {
      case "string":
      case "boolean":
        return JSON.stringify(value);
      case "number":
        return Object.is(value, -0) ? "-0" : Number.isFinite(value) ? String(value) : `{"$number":"${value}"}`;
      case "bigint":
        return `{"$bigint":"${value}"}`;
      case "undefined":
        return '{"$undefined":0}';
      case "object":
        break;
      default:
        throw this.#misfit(`a ${typeof value}, which cannot be saved`);
    }
    if (value === null) return "null";
    // A constant of the module is one object before a restore and two after it. Its snapshot must not show that.
    if (Object.isFrozen(value)) return `{"$frozen":${this.#object(value)}}`;
    const number = this.#numbers.get(value);
    if (number !== undefined) return `{"$ref":${number}}`;
    this.#numbers.set(value, this.#numbers.size);
    return this.#object(value);
  }

  #object(value: object): string {
    const prototype: unknown = Object.getPrototypeOf(value);
    switch (prototype) {
      case Object.prototype:
        return this.#fields(value);
      case Array.prototype:
        return this.#array(value as unknown[]);
      case Map.prototype: {
        const pairs = Array.from(value as Map<unknown, unknown>, (pair, i) => {
          const place = typeof pair[0] === "string" || typeof pair[0] === "number" ? pair[0] : i;
          return `[${this.#at(place, pair[0])},${this.#at(place, pair[1])}]`;
        });
        return `{"$Map":[${pairs.join()}]}`;
      }
      case Set.prototype:
        return `{"$Set":${this.#array([...(value as Set<unknown>)])}}`;
      case Date.prototype:
        return `{"$Date":${JSON.stringify(value)}}`;
      case Buffer.prototype:
      case Uint8Array.prototype:
        return `{"$${value.constructor.name}":"${asBuffer(value as Uint8Array).toString("base64")}"}`;
      case Timers.prototype:
        throw this.#misfit("Timers, which fire only as a field of the machine itself");
    }
    const tag = this.#tags.get(prototype);
    if (tag) return `{${JSON.stringify(tag)}:${this.#fields(value)}}`;
    const { name } = value.constructor;
    throw this.#misfit(`a ${name}, which cannot be saved: use a plain object, or add a class of your own to the field "classes"`);
  }

  #array(array: unknown[]): string {
    return `[${Array.from(array, (each, i) => (i in array ? this.#at(i, each) : '{"$hole":0}')).join()}]`;
  }

  #fields(object: object): string {
    const fields = Object.entries(object).map(
      ([key, each]) => `${JSON.stringify(key.startsWith("$") ? "$" + key : key)}:${this.#at(key, each)}`,
    );
    return `{${fields.join()}}`;
  }

  #at(place: string | number, value: unknown): string {
    this.#path.push(place);
    const text = this.write(value);
    this.#path.pop();
    return text;
  }

  #misfit(what: string): TypeError {
    return new TypeError(`the state's ${this.#path.join(".").slice(0, 200)} is ${what}`);
  }
}

class Reader {
  readonly #prototypes: Map<string, object | null>;
  readonly #objects: object[] = [];

  constructor(classes: Classes) {
    this.#prototypes = new Map(prototypes(classes));
  }

  /** An object gets its number before its content is read, which may refer to it. */
  read(json: unknown, numbered = true): unknown {
    if (typeof json !== "object" || json === null) return json;
    const keep = <T extends object>(made: T): T => {
      if (numbered) this.#objects.push(made);
      return made;
    };
    if (Array.isArray(json)) return this.#array(keep([]), json);
    const [tag = ""] = Object.keys(json);
    if (!tag.startsWith("$") || tag.startsWith("$$")) return this.#fields(keep({}), json);
    const content = (json as Fields)[tag];
    switch (tag) {
      case "$undefined":
        return undefined;
      case "$number":
        return Number(content);
      case "$bigint":
        return BigInt(content as string);
      case "$frozen":
        return Object.freeze(this.read(content, false));
      case "$ref":
        return this.#objects[content as number] ?? unreadable("a reference to nothing");
      case "$Date":
        return keep(new Date((content as string | null) ?? NaN));
      case "$Buffer":
        return keep(Buffer.from(content as string, "base64"));
      case "$Uint8Array":
        return keep(new Uint8Array(Buffer.from(content as string, "base64")));
      case "$Set": {
        const set = keep(new Set());
        for (const each of content as unknown[]) set.add(this.read(each));
        return set;
      }
      case "$Map": {
        const map = keep(new Map());
        for (const [key, each] of content as [unknown, unknown][]) map.set(this.read(key), this.read(each));
        return map;
      }
    }
    const prototype = this.#prototypes.get(tag);
    if (prototype === undefined) unreadable(`the ${tag.slice(1, 100)}, which is not in the field "classes"`);
    return this.#fields(keep(Object.create(prototype) as object), content as object);
  }

  #array(array: unknown[], json: unknown[]): unknown[] {
    for (const each of json) {
      if (typeof each === "object" && each !== null && "$hole" in each) array.length++;
      else array.push(this.read(each));
    }
    return array;
  }

  #fields(object: object, json: object): object {
    for (const [written, each] of Object.entries(json)) {
      const [key, value] = [written.startsWith("$") ? written.slice(1) : written, this.read(each)];
      // An assignment would call a setter, such as that of __proto__.
      if (key in object) Object.defineProperty(object, key, { value, writable: true, enumerable: true, configurable: true });
      else (object as Fields)[key] = value;
    }
    return object;
  }
}

function unreadable(what: string): never {
  throw new TypeError(`the snapshot has ${what}`);
}
