// The locks of the key-value machine.

import { inspect } from "node:util";

import { AbortError, Conflict, DiarchyError } from "../errors.js";
import { blob, type Bytes, Code, If, type Item, outcomeOf, pack } from "./encoding.js";
import type { Group } from "./group.js";
import { refuseKey } from "./idempotency.js";
import { OUTLASTED } from "./retry.js";
import type { Session } from "./session.js";
import type { RequestOptions, Token } from "./values.js";
import { Limit, milliseconds, onAbort, sleep, within } from "./waiting.js";

/** What a lock needs of its store. */
interface Keys {
  get(key: Bytes, options: RequestOptions): Promise<Item | undefined>;
}

// The rules of locks, as in internal/protocol/lifeline/locks.go.
const PLACE_LOST = new Set(["session_expired", "result_gone", "other_history"]);
const GUARD_ROUND_MS = 15_000;
const PAUSE_MS = 500;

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

  /** @internal A waiter has done nothing under the lock. So when it has lost its place in the queue, it takes a new one. */
  static async acquire(group: Group, kv: Keys, key: Bytes, options: LockOptions): Promise<Lock> {
    refuseKey("a lock", options);
    const { value = "", ttlMs = 15_000, waitMs = Infinity, signal } = options;
    const command = pack(Code.Lock, blob(key), waitMs !== 0, blob(value));
    const waiting = new Limit(milliseconds("waitMs", waitMs), signal);
    for (let again = false; ; again = true) {
      const limit = again ? waiting : group.route.cluster.limit(options);
      let session: Session | undefined;
      try {
        session = await group.openSession({ signal, ttlMs, timeoutMs: Math.max(limit.leftMs, 0) });
        const grant = await outcomeOf(command, session.execute(command, limit, Math.max(waiting.leftMs, 0)));
        limit.throwIfAborted();
        session.throwIfEnded();
        const lock = new Lock(session, key, grant.revision);
        void lock.#guard(group, kv, grant.token);
        return lock;
      } catch (error) {
        const closed = session?.isClosed;
        await session?.close();
        if (error instanceof AbortError) {
          throw new AbortError(`the request for lock ${inspect(key)} was aborted`, "deadline", { cause: signal?.reason });
        }
        const code = error instanceof DiarchyError ? error.code : "";
        if (code === "given_up") throw new Conflict(`lock ${inspect(key)} is still held after ${waitMs} ms`);
        const passes = PLACE_LOST.has(code) || (again && OUTLASTED.has(code));
        if (!passes || closed || waiting.leftMs <= PAUSE_MS) throw error;
      }
      await sleep(PAUSE_MS, signal, group.route.cluster.closed);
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

  /** Reads the key after each of its events. In case these fail, it also does so after each error and each round. */
  async #guard(group: Group, kv: Keys, granted: Token): Promise<void> {
    for (let after: Token | undefined = granted; !this.signal.aborted; after = undefined) {
      const round = new AbortController();
      const follow = async (): Promise<void> => {
        for await (const _ of group.events(this.#key, { after, progress: true, signal: round.signal })) await this.#checkKey(kv);
      };
      await within(follow(), GUARD_ROUND_MS, this.signal).catch(() => {});
      round.abort();
      await this.#checkKey(kv).catch(() => {});
      await sleep(PAUSE_MS, this.signal);
    }
  }

  async #checkKey(kv: Keys): Promise<void> {
    const item = await kv.get(this.#key, { signal: this.signal, timeoutMs: GUARD_ROUND_MS });
    if (item?.revision === this.token || this.signal.aborted) return;
    this.#session.end(new Conflict(`lock ${inspect(this.#key)} is lost: its key was deleted, or its session was ended`));
  }
}
