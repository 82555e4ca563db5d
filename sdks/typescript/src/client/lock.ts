// The locks of the key-value machine.

import { inspect } from "node:util";

import { AbortError, Conflict, DiarchyError } from "../errors.js";
import { blob, type Bytes, Code, If, outcomeOf, pack } from "./encoding.js";
import type { Group } from "./group.js";
import type { KV } from "./kv.js";
import type { Session } from "./session.js";
import type { RequestOptions, Token } from "./values.js";
import { onAbort } from "./waiting.js";

export interface LockOptions extends RequestOptions {
  /** The key's value while the lock is held. It should tell others who the holder is. */
  value?: Bytes;
  /** How long the lock outlives a holder that has died. The default is 15,000. */
  ttlMs?: number;
  /** Throw a Conflict if the lock is still held after this time; 0 does not wait. `timeoutMs` does not limit the wait. */
  waitMs?: number;
}

/** One grant of a lock, in a session of its own. Waiters get the lock in the order in which they came. */
export class Lock implements AsyncDisposable {
  /** The fencing token, which is higher than that of every earlier grant. */
  readonly token: bigint;
  /** For a transaction in the same group: this grant still holds the lock. */
  readonly condition: If;
  readonly #key: Bytes;
  readonly #session: Session;
  readonly #ending = new AbortController();
  #releasing: Promise<void> | undefined;

  private constructor(session: Session, key: Bytes, token: bigint) {
    this.token = token;
    this.condition = If.revision(key, token);
    this.#key = key;
    this.#session = session;
    onAbort(session.signal, () => this.#ending.abort(session.signal.reason));
  }

  /** @internal */
  static async acquire(group: Group, kv: KV, key: Bytes, options: LockOptions): Promise<Lock> {
    const { value = "", ttlMs = 15_000, waitMs, signal } = options;
    const command = pack(Code.Lock, blob(key), waitMs !== 0, blob(value));
    const limit = group.route.cluster.limit(options);
    const session = await group.openSession({ ...options, ttlMs });
    try {
      const grant = await outcomeOf(command, session.execute(command, limit, waitMs));
      limit.throwIfAborted();
      session.throwIfEnded();
      const lock = new Lock(session, key, grant.revision);
      void lock.#watch(group, kv, grant.token);
      return lock;
    } catch (error) {
      await session.close();
      if (error instanceof AbortError) {
        throw new AbortError(`the request for lock ${inspect(key)} was aborted`, "deadline", { cause: signal?.reason });
      }
      if (error instanceof DiarchyError && error.code === "given_up") {
        throw new Conflict(`lock ${inspect(key)} is still held after ${waitMs} ms`);
      }
      throw error;
    }
  }

  /** False before the session can have timed out, even if the event loop was blocked, and soon after the key was deleted. */
  get held(): boolean {
    return !this.signal.aborted && this.#session.alive;
  }

  /** Aborts when the lock is released, or may be lost. Pass it to the work that you do under the lock. */
  get signal(): AbortSignal {
    return this.#ending.signal;
  }

  /** Passes the lock on. An error says that it may not have been held to the end. It may be repeated. */
  release(): Promise<void> {
    this.#ending.abort(new DiarchyError(`lock ${inspect(this.#key)} has been released`, "closed"));
    return (this.#releasing ??= this.#release());
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.release();
  }

  async #release(): Promise<void> {
    try {
      if (this.signal.reason instanceof Conflict) throw this.signal.reason;
      const command = pack(Code.DeleteIf, blob(this.#key), this.token);
      await outcomeOf(command, this.#session.propose(command));
    } finally {
      await this.#session.close();
    }
  }

  /** Each change of a key is an event. */
  async #watch(group: Group, kv: KV, granted: Token): Promise<void> {
    const options = { signal: this.signal, timeoutMs: Infinity };
    try {
      for await (const _ of group.events(this.#key, { ...options, after: granted, progress: true })) {
        if ((await kv.get(this.#key, options))?.revision !== this.token) break;
      }
    } catch {
      return; // the lock has ended, or its key cannot be followed. Then the session still guards it
    }
    this.#session.end(new Conflict(`lock ${inspect(this.#key)} is lost: its key was deleted, or its session was ended`));
  }
}
