// A hash of a state's values, by which replicas compare their states.
//
// Snapshots would not do, because they show which objects are the same. A constant of the module that is in the state twice is one
// object, or two if a restore came between, and a restore copies frozen objects. So the hash is the same for all states that unfold
// into the same tree, which may be endless.
//
// Each object gets a text, made of its values and of the texts of its objects. That has no end for an object that leads to a
// cycle. Its text therefore reaches only DEPTH links far, and the hash covers the set of all such texts.
//
// Replicas with different builds compare their hashes too, so a change here makes them report a difference.

import { createHash } from "node:crypto";

import { prototypes, type Classes } from "./state.js";

const DEPTH = 3;
/** A longer text is replaced by its hash: one that is finished, and one that still grows. */
const [TEXT_MAX, GROWING_MAX] = [200, 1 << 16];

/** An object that is being read, or that leads to a cycle. */
interface Vertex {
  readonly object: object;
  readonly values: readonly unknown[];
  next: number;
  text: string;
  /** Those of its objects that lead to a cycle. Its text has a star for each. */
  readonly links: Vertex[];
}

export function fingerprint(state: Record<string, unknown>, classes: Classes): Buffer {
  const fields = Object.entries(state).sort(([a], [b]) => (a < b ? -1 : 1));
  const { root, cyclic } = describe(fields, new Map(prototypes(classes).map(([tag, prototype]) => [prototype, tag])));
  for (let i = 0; i < DEPTH; i++) {
    const texts = cyclic.map(({ text, links }) => shortened(`${text}[${links.map((link) => link.text).join()}]`, TEXT_MAX));
    cyclic.forEach((vertex, place) => (vertex.text = texts[place] ?? ""));
  }
  const hash = createHash("sha256").update(root.text);
  for (const text of [...new Set(cyclic.map((vertex) => vertex.text))].sort()) hash.update("\n" + text);
  return hash.digest();
}

/** It does not recurse, because a state may be deeper than Node's stack. */
function describe(state: object, tags: Map<unknown, string>): { root: Vertex; cyclic: Vertex[] } {
  const root = vertexOf(state, tags);
  const known = new Map<object, Vertex | string>();
  const cyclic: Vertex[] = [];
  for (let path = [root], vertex; (vertex = path.at(-1));) {
    if (vertex.next === vertex.values.length) {
      path.pop();
      vertex.text = shortened(vertex.text + ")", TEXT_MAX);
      if (vertex.links.length > 0) cyclic.push(vertex);
      else known.set(vertex.object, vertex.text);
      const parent = path.at(-1);
      if (parent) add(parent, vertex.links.length > 0 ? vertex : vertex.text);
      continue;
    }
    const value = vertex.values[vertex.next++];
    if (typeof value !== "object" || value === null) {
      add(vertex, primitive(value));
      continue;
    }
    const met = known.get(value);
    if (met !== undefined) {
      add(vertex, met);
      continue;
    }
    const inner = vertexOf(value, tags);
    known.set(value, inner);
    path.push(inner);
  }
  return { root, cyclic };
}

function add(to: Vertex, part: Vertex | string): void {
  if (typeof part !== "string") to.links.push(part);
  to.text = shortened(`${to.text}${typeof part === "string" ? part : "*"},`, GROWING_MAX);
}

function vertexOf(object: object, tags: Map<unknown, string>): Vertex {
  const made = (tag: string, values: readonly unknown[]): Vertex => ({ object, values, next: 0, text: tag + "(", links: [] });
  if (Array.isArray(object)) return made("Array", object);
  if (object instanceof Set) return made("Set", [...object]);
  if (object instanceof Date) return made("Date", [object.getTime()]);
  if (object instanceof Uint8Array) return made("Bytes", [hashOf(object)]);
  const values: unknown[] = [];
  if (object instanceof Map) {
    for (const [key, value] of object) values.push(key, value);
    return made("Map", values);
  }
  for (const key of Object.keys(object)) values.push(key, Reflect.get(object, key));
  return made(tags.get(Object.getPrototypeOf(object)) ?? "", values);
}

function primitive(value: unknown): string {
  switch (typeof value) {
    case "string":
      return JSON.stringify(value);
    case "number":
      return Object.is(value, -0) ? "-0" : String(value);
    case "bigint":
      return `${value}n`;
    case "boolean":
      return String(value);
    default:
      return typeof value; // null, undefined, or something that makes snapshots fail
  }
}

function shortened(text: string, most: number): string {
  return text.length > most ? "#" + hashOf(text) : text;
}

function hashOf(data: string | Uint8Array): string {
  return createHash("sha256").update(data).digest("base64");
}
