// Sessions: commands that are executed once, and keep-alives.

import { createHash, randomBytes } from "node:crypto";

import { DiarchyError, LATER, Refused } from "../errors.js";
import { Calls } from "./calls.js";
import { checkKey, requireKeys } from "./idempotency.js";
import { Attempts, type Route } from "./retry.js";
import type { Answer } from "./stream.js";
import { currentTraceparent } from "./tracing.js";
import { type ProposeOptions, Result, toBytes, toToken } from "./values.js";
import { Limit, milliseconds, onAbort, Places, sleep, within } from "./waiting.js";

const WINDOW = 256;

/** Node's generator has its state in the process, so clones would draw the same bytes. Their clocks tell them apart. */
function newId(): Uint8Array {
  return createHash("sha256").update(randomBytes(16)).update(`${Date.now()} ${process.hrtime.bigint()}`).digest().subarray(0, 16);
}

/** Numbers commands. A place is free again when its command and all earlier ones have left. */
class Window {
  oldest = 1n;
  #next = 1n;
  readonly #left = new Set<bigint>();
  readonly #places = new Places(WINDOW);

  async enter(limit: Limit): Promise<bigint> {
    const reserveMs = Math.min(limit.leftMs / 4, 500); // or a long queue would send only commands that are about to expire
    await this.#places.take(limit, `${WINDOW} earlier commands were under way`, reserveMs);
    return this.#next++;
  }

  leave(seq: bigint): void {
    for (this.#left.add(seq); this.#left.delete(this.oldest); this.oldest++) this.#places.give();
  }
}

/** One caller, as a machine sees it. With a ttl it keeps the process alive until it ends. */
export class Session implements AsyncDisposable {
  readonly ttlMs: number | undefined;
  /** @internal */
  readonly route: Route;
  /** @internal Another process may have used it. */
  hasCollided = false;
  readonly #unclosed: Set<Session>;
  readonly #names: { group: string; session: Uint8Array };
  readonly #window = new Window();
  readonly #calls: Calls;
  readonly #ending = new AbortController();
  readonly #opening = new Places(1);
  #opened = false;
  #isRetired = false;
  #commands = 0; // in flight
  #firstSentAt = Infinity; // of a request to open it
  #goodUntil = Infinity;
  #closing: Promise<void> | undefined;

  /** @internal `unclosed` has the sessions that the client must close. */
  constructor(route: Route, unclosed: Set<Session>, ttlMs?: number) {
    this.ttlMs = ttlMs === undefined ? undefined : Math.ceil(milliseconds("ttlMs", ttlMs, 1000, 86_400_000));
    this.route = route;
    this.#unclosed = unclosed;
    this.#names = { group: route.group, session: newId() };
    this.#calls = new Calls(route, this.#names.session, this.signal);
  }

  /** False once the session has ended, or may have. It reads the clock, so it is right even if the event loop was blocked. */
  get alive(): boolean {
    return !this.signal.aborted && performance.now() < this.#goodUntil;
  }

  /** Aborts when the session has ended, or may have. Its reason is a DiarchyError. */
  get signal(): AbortSignal {
    return this.#ending.signal;
  }

  /** Like Group.propose, but fails with session_expired once this session has ended. */
  async propose(command: unknown, options: ProposeOptions = {}): Promise<Result> {
    return await this.execute(toBytes(command), this.route.cluster.limit(options), options.waitMs, checkKey(options));
  }

  /** Ends the session. If the group cannot be told within seconds, the session times out there, or is evicted. */
  close(): Promise<void> {
    this.end("the session has been closed");
    return (this.#closing ??= this.#tellClosed());
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** @internal The program or its client has ended it, and not the group or the clock. */
  get isClosed(): boolean {
    return this.#closing !== undefined;
  }

  /** @internal */
  async execute(data: Uint8Array, limit: Limit, waitMs = Infinity, key = ""): Promise<Result> {
    milliseconds("waitMs", waitMs);
    this.throwIfEnded();
    this.#commands++;
    try {
      const first = this.route.address === "";
      if (!this.#opened) await this.open(limit);
      if (key) await requireKeys(this.route, limit);
      const receipt = await this.#send(data, key, limit, first);
      const call = receipt.token;
      const answer = receipt.error === LATER ? await this.#calls.answer(call, waitMs, limit.signal) : receipt;
      if (answer.error) throw new Refused(answer.error, call.number, answer.value, receipt.duplicate);
      return new Result(answer.value, answer === receipt ? call : toToken(answer.token), receipt.duplicate);
    } catch (error) {
      if (error instanceof DiarchyError && error.code === "session_expired") this.end(error.message);
      throw error;
    } finally {
      this.#commands--;
      if (this.#isRetired) this.retire();
    }
  }

  /** @internal An implicit session gets no new commands. A clone may still use it, so it is left to the group's eviction. */
  retire(): void {
    this.#isRetired = true;
    if (this.#commands === 0) this.#unclosed.delete(this);
  }

  /** @internal */
  async open(limit: Limit): Promise<void> {
    await this.#opening.take(limit, "the session was being opened");
    try {
      if (!this.#opened) await this.#register(limit);
    } finally {
      this.#opening.give();
    }
  }

  /** @internal Ends the session here, without telling the group. */
  end(why: string | DiarchyError): void {
    if (this.signal.aborted) return;
    this.#unclosed.delete(this);
    this.#ending.abort(typeof why === "string" ? new DiarchyError(why, "session_expired") : why);
  }

  /** @internal */
  throwIfEnded(): void {
    this.route.cluster.throwIfClosed();
    if (this.alive) return;
    this.end("the session may have timed out");
    throw new DiarchyError((this.signal.reason as DiarchyError).message, "session_expired");
  }

  async #register(limit: Limit): Promise<void> {
    let sentAt = (this.#firstSentAt = Math.min(this.#firstSentAt, performance.now()));
    const timeoutMs = this.ttlMs ?? 0;
    const traceparent = currentTraceparent();
    await new Attempts(this.route, limit).ask(
      (rpc, call) => rpc.openSession({ ...this.#names, timeoutMs }, traceparent ? { ...call, headers: { traceparent } } : call),
      () => this.throwIfEnded(),
    );
    // The first attempt may be the one that counts.
    if (this.ttlMs && performance.now() - sentAt > this.ttlMs / 3) sentAt = await this.#renew(limit);
    this.throwIfEnded();
    this.#opened = true;
    this.#unclosed.add(this);
    if (this.ttlMs) void this.#keepAlive(this.ttlMs, sentAt);
  }

  /** Returns when the confirmed keep-alive was sent. */
  async #renew(limit: Limit, earlier = 0): Promise<number> {
    const attempts = new Attempts(this.route, limit, { upkeep: true, earlier });
    await attempts.ask((rpc, call) => rpc.keepAlive(this.#names, call));
    return attempts.sentAt;
  }

  /** Sends further keep-alives until one has a response, because one node may hang, and all may be slow. */
  async #renewOverlapping(everyMs: number): Promise<number> {
    const stop = new AbortController();
    const undo = onAbort(this.signal, () => stop.abort());
    const limit = new Limit(this.#goodUntil - performance.now(), stop.signal);
    const inFlight: Promise<number>[] = [];
    try {
      for (;;) {
        inFlight.push(this.#renew(limit, inFlight.length));
        const sentAt = await within(Promise.race(inFlight), everyMs);
        if (sentAt !== undefined) return sentAt;
      }
    } finally {
      undo();
      stop.abort();
    }
  }

  /** The group counts from some moment after the sending. So this counts from the sending, and ends a tenth early. */
  async #keepAlive(ttlMs: number, sentAt: number): Promise<void> {
    try {
      for (;;) {
        this.#goodUntil = sentAt + 0.9 * ttlMs;
        await sleep(sentAt + ttlMs / 3 - performance.now(), this.signal);
        this.throwIfEnded();
        sentAt = await this.#renewOverlapping(ttlMs / 6);
        this.throwIfEnded();
      }
    } catch (error) {
      this.end(`the group has not confirmed the session within its ttl of ${ttlMs} ms: ${(error as Error).message}`);
    }
  }

  async #tellClosed(): Promise<void> {
    if (this.#firstSentAt === Infinity) return;
    this.#unclosed.add(this); // so that a client that closes meanwhile waits for this
    await new Attempts(this.route, new Limit(3 * this.route.cluster.deadAfterMs))
      .ask((rpc, call) => rpc.closeSession(this.#names, call))
      .catch(() => {});
    this.#unclosed.delete(this);
  }

  async #send(data: Uint8Array, key: string, limit: Limit, first: boolean): Promise<Answer> {
    const seq = await this.#window.enter(limit);
    const attempts = new Attempts(this.route, limit, { writes: true, keyed: !!key, direct: true, first });
    try {
      const receipt = await this.#deliver(seq, data, key, attempts);
      this.#window.leave(seq);
      return receipt;
    } catch (error) {
      this.hasCollided ||= attempts.collided;
      if (attempts.maybe && this.ttlMs) void this.#recall(seq, data, key).finally(() => this.#window.leave(seq));
      else this.#window.leave(seq);
      throw error;
    }
  }

  #deliver(seq: bigint, data: Uint8Array, key: string, attempts: Attempts): Promise<Answer> {
    const { group, session } = this.#names;
    return attempts.send(
      (noForward) => ({ group, data, noForward, session, seq, ackedBelow: this.#window.oldest, idempotencyKey: key }),
      () => this.throwIfEnded(),
    );
  }

  /** An abandoned command may have become a call, which would wait for as long as the session is kept alive. */
  async #recall(seq: bigint, data: Uint8Array, key: string): Promise<void> {
    try {
      const attempts = new Attempts(this.route, new Limit(Infinity, this.signal), { upkeep: true, direct: true });
      const receipt = await this.#deliver(seq, data, key, attempts);
      if (receipt.error === LATER) await this.#calls.giveUp(receipt.token);
    } catch (thrown) {
      const { code, index, message } = thrown as DiarchyError;
      if (["key_reused", "waiting", "given_up"].includes(code)) return; // a call with this key is an earlier command's
      if (code === "result_gone") await this.#calls.giveUp({ history: new Uint8Array(), number: index });
      else this.end(`the outcome of an abandoned command cannot be learned: ${message}`);
    }
  }
}
