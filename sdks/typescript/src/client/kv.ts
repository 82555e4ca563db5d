// The key-value machine.

import { blob, Code, nanoseconds, Op, outcomeOf, pack, Reader, revisionOf, transaction } from "./encoding.js";
import type { Bytes, If, Item, Outcome } from "./encoding.js";
import type { Group, Progress } from "./group.js";
import { refuseKey } from "./idempotency.js";
import { Lock, type LockOptions } from "./lock.js";
import { Attempts } from "./retry.js";
import type { Session } from "./session.js";
import type { ReadOptions, RequestOptions, WriteOptions } from "./values.js";
import { type Change, Watch } from "./watch.js";

export interface DeleteOptions extends WriteOptions {
  /** Throw a Conflict unless the key has this revision; 0 means that it is absent. */
  revision?: bigint | number;
}

export interface PutOptions extends DeleteOptions {
  /** The key expires after this time. */
  ttlMs?: number;
}

export interface ListOptions extends ReadOptions {
  keysOnly?: boolean;
}

export interface WatchOptions extends RequestOptions {
  /** A position, or "now". Without it, the existing items come first. */
  after?: string;
  keysOnly?: boolean;
}

/** A group that runs the key-value machine. Changes are executed exactly once, as by Group.propose. */
export class KV {
  readonly #group: Group;

  /** @internal */
  constructor(group: Group) {
    this.#group = group;
  }

  /** Returns the key's item, or undefined. */
  async get(key: Bytes, options?: ReadOptions): Promise<Item | undefined> {
    const { value, token } = await this.#group.query(Op.get(key).encoded, options);
    return new Reader(value).outcome(token, Code.Get).item;
  }

  /** Yields items in the order of their keys. Each page of up to 1,000 is a read of its own. */
  async *items(prefix: Bytes = "", options: ListOptions = {}): AsyncGenerator<Item, void> {
    for (let last: Bytes = ""; ;) {
      const { value } = await this.#group.query(pack(Code.List, blob(prefix), blob(last), 0, !!options.keysOnly), options);
      const { items, more } = new Reader(value).page();
      last = items.at(-1)?.keyBytes.slice() ?? "";
      yield* items;
      if (!more) return;
    }
  }

  /** Sets a key. */
  async put(key: Bytes, value: Bytes, options: PutOptions = {}): Promise<Outcome> {
    const { revision, ttlMs } = options;
    if (revision === undefined) return await this.#execute(Op.put(key, value, { ttlMs }).encoded, options);
    return await this.#execute(pack(Code.Cas, blob(key), revisionOf(revision), nanoseconds(ttlMs), blob(value)), options);
  }

  /** Sets a key that is deleted when the session ends. */
  async putInSession(session: Session, key: Bytes, value: Bytes, options?: RequestOptions): Promise<Outcome> {
    refuseKey("a key in a session", options);
    if (!session.ttlMs || session.route !== this.#group.route)
      throw new TypeError("expected a session of this group, with a ttlMs");
    const command = pack(Code.PutInSession, blob(key), blob(value));
    return await outcomeOf(command, session.propose(command, options));
  }

  /** Removes a key, if it exists. */
  async delete(key: Bytes, options: DeleteOptions = {}): Promise<Outcome> {
    if (options.revision === undefined) return await this.#execute(Op.delete(key).encoded, options);
    return await this.#execute(pack(Code.DeleteIf, blob(key), revisionOf(options.revision)), options);
  }

  /** Adds to a counter. The outcome's `number` is the sum. */
  async add(key: Bytes, by: bigint | number = 1n, options?: WriteOptions): Promise<Outcome> {
    return await this.#execute(Op.add(key, by).encoded, options);
  }

  /** Appends to a key's value. */
  async append(key: Bytes, value: Bytes, options?: WriteOptions): Promise<Outcome> {
    return await this.#execute(Op.append(key, value).encoded, options);
  }

  /** Executes one of two lists of operations, completely or not at all. The outcome's `ok` says that it was `then`. */
  async transact(
    conditions: readonly If[],
    then: readonly Op[],
    otherwise: readonly Op[] = [],
    options?: WriteOptions,
  ): Promise<Outcome> {
    return await this.#execute(transaction(conditions, then, otherwise), options);
  }

  /** Yields the items below a prefix, and then every change. The first mark of progress follows the existing items. */
  async *watch(prefix: Bytes = "", options: WatchOptions = {}): AsyncGenerator<Change | Progress, void> {
    const { route } = this.#group;
    const watch = new Watch(prefix, !!options.keysOnly, options.after);
    yield* new Attempts(route, route.cluster.limit(options)).follow((link) => watch.read(link, route.group, options.signal));
  }

  /** Waits for a lock. After an error the caller neither holds it nor waits for it. */
  lock(key: Bytes, options: LockOptions = {}): Promise<Lock> {
    return Lock.acquire(this.#group, this, key, options);
  }

  #execute(command: Uint8Array, options?: WriteOptions): Promise<Outcome> {
    return outcomeOf(command, this.#group.propose(command, options));
  }
}
