// Watches of keys. The encoding follows fsm/kv/watch.go.

import { PassThrough } from "node:stream";
import { inspect } from "node:util";

import { DiarchyError } from "../errors.js";
import { blob, type Bytes, Code, type Item, pack, Reader } from "./encoding.js";
import type { Progress } from "./group.js";
import { type Link, NodeError } from "./link.js";

const CREDIT_BYTES = 256 << 10;
const KINDS = ["existing", "written", "deleted", "expired"] as const;
const ANY_HISTORY = "00000000";

/** One change of an item. A removed item has no value. */
export interface Change {
  readonly kind: (typeof KINDS)[number];
  readonly item: Item;
  /** There is none until all existing items have come. */
  readonly position: string | undefined;
}

/** A position within a history. Only the machine looks into the last two numbers. */
type Point = [number: bigint, expired: bigint, skip: bigint];

function readPoint(reader: Reader): Point {
  return [reader.unsigned(), reader.unsigned(), reader.unsigned()];
}

function hex(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("hex");
}

/** How far a watch has come, so that any node can continue it. */
export class Watch {
  readonly #prefix: Uint8Array;
  readonly #keysOnly: boolean;
  #listing: boolean;
  #listed: Uint8Array = new Uint8Array(); // the last existing key so far
  #begin: boolean;
  #point: Point = [0n, 0n, 0n];
  #mark = ANY_HISTORY; // the beginning of the point's history
  #history: Uint8Array = new Uint8Array(); // of the last answer

  constructor(prefix: Bytes, keysOnly: boolean, after: string | undefined) {
    this.#prefix = blob(prefix);
    this.#keysOnly = keysOnly;
    this.#listing = after === undefined;
    if (after !== undefined && after !== "now") this.#continueAfter(after);
    this.#begin = this.#mark === ANY_HISTORY && this.#point.every((n) => n === 0n);
  }

  /** Follows the watch at one node, until an error. The node sends only as much as the caller has taken. */
  async *read(link: Link, group: string, signal: AbortSignal | undefined): AsyncGenerator<(Change | Progress)[], void> {
    const data = pack(Code.Watch, this.#prefix, this.#listed, this.#keysOnly, this.#begin, this.#listing, ...this.#point);
    const requests = new PassThrough({ objectMode: true });
    requests.write({ id: 1n, group, data, position: this.#position() ?? "0", history: this.#history, credit: CREDIT_BYTES });
    let taken = 0; // bytes for which no credit was sent yet
    try {
      for await (const { answers } of link.stream((rpc, call) => rpc.watchKeys(requests, call), signal)) {
        for (const { answer, history, progress, error } of answers) {
          if (error) throw new NodeError(error);
          const changes = this.advance(answer, history);
          const position = this.#position();
          yield progress && position ? [...changes, { kind: "progress", position }] : changes;
          taken += answer.length;
        }
        if (taken >= CREDIT_BYTES / 4) {
          requests.write({ id: 1n, credit: taken });
          taken = 0;
        }
      }
    } finally {
      requests.end();
    }
  }

  /** Returns the changes in an answer. */
  advance(answer: Uint8Array, history: Uint8Array): Change[] {
    const reader: Reader = new Reader(answer);
    reader.code(Code.Watch);
    const [gone, , listing] = reader.take(3);
    const point = readPoint(reader);
    reader.signed(); // when the next item expires, which the node sees to
    const mark = hex(history.subarray(0, 4));
    if (this.#mark !== ANY_HISTORY && this.#mark !== mark) {
      throw new DiarchyError("the group was restored, recovered or created again: watch without a position", "other_history");
    }
    if (gone) throw new DiarchyError("the next changes are no longer kept: watch without a position", "compacted");
    this.#history = history;
    this.#mark = mark;
    const changes = reader.list(() => {
      const kind = KINDS[reader.byte() - 1];
      reader.expect(kind);
      return { kind, position: this.#position(readPoint(reader)), item: reader.item() };
    });
    this.#listed = changes.findLast(({ kind }) => kind === "existing")?.item.keyBytes.slice() ?? this.#listed;
    this.#point = point;
    this.#begin = false;
    this.#listing = Boolean(listing);
    return changes;
  }

  #position([number, expired, skip] = this.#point): string | undefined {
    return this.#listing ? undefined : `${number}.${this.#mark}${hex(skip ? pack(expired, skip) : pack(expired))}`;
  }

  #continueAfter(position: string): void {
    const [, number, mark = ANY_HISTORY, rest = "00"] = /^(\d{1,20})(?:\.([\da-f]{8})((?:[\da-f]{2})+))?$/.exec(position) ?? [];
    try {
      const reader: Reader = new Reader(Buffer.from(rest, "hex"));
      reader.expect(number);
      this.#point = [BigInt(number), reader.unsigned(), reader.isEmpty ? 0n : reader.unsigned()];
      this.#mark = mark;
      reader.expect(reader.isEmpty && this.#point[0] >> 64n === 0n);
    } catch {
      const shown = inspect(position, { maxStringLength: 60, depth: 0 });
      throw new DiarchyError(`${shown} is no position: send a position as you received it`, "invalid");
    }
  }
}
