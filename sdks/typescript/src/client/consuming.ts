// The loop of a durable consumer's process: it waits for its turn, renews the lease, and repeats what was not acknowledged.

import { randomBytes } from "node:crypto";
import { hostname } from "node:os";
import { inspect } from "node:util";

import { AbortError, ConsumerRewound, DiarchyError } from "../errors.js";
import type * as pb from "../gen/diarchy_pb.js";
import type { Start } from "./link.js";
import { AFTER_PAUSE, Attempts, ELSEWHERE, OUTLASTED, type Route } from "./retry.js";
import { Payload, toDate, toText } from "./values.js";
import { Limit, milliseconds, onAbort, sleep } from "./waiting.js";

const OUTAGES = new Set(["deadline", "internal", "outcome_unknown", ...ELSEWHERE, ...AFTER_PAUSE, ...OUTLASTED]);
const REPORT_EVERY_MS = 30_000; // during an outage
const POLL_FOR_MS = 10_000; // below the idle timeouts of proxies
const RELEASE_WITHIN_MS = 1000; // or else the lease expires
const [PAUSE_MIN_MS, PAUSE_MAX_MS] = [20, 2000];

export interface ConsumeOptions {
  /**
   * Returns the id of the last event in the sink's own store, if that has one. It is called whenever this process has
   * become active, and after each batch that was not acknowledged.
   */
  position?: () => string | null | undefined | Promise<string | null | undefined>;
  /**
   * Lets the loop continue after a restore, revert or recovery. It needs `position`. In one transaction, it must change the
   * stored position from `previous` back to `last`, and undo the events after `last`. As with a batch, it must do nothing if
   * the position is not `previous`.
   */
  undo?: (previous: string, last: string) => unknown;
  maxEvents?: number;
  /** The default is 256 KiB, and the maximum 1 MiB. One event always fits. */
  maxBytes?: number;
  /** How long after this process's death another takes over: 1 s to 1 h. The default is 10,000. */
  leaseMs?: number;
  /** Ends the loop, and its acknowledgements, with an AbortError. */
  signal?: AbortSignal;
}

/** An event, with an id that no other has. The ids of a group sort like its events. */
export class ConsumedEvent extends Payload {
  readonly id: string;
  readonly topic: string;
  readonly time: Date;
  /** There is no value, because it was over the group's limits.result_bytes. */
  readonly oversized: boolean;

  /** @internal */
  constructor(event: pb.ConsumedEvent) {
    super(event.data);
    this.id = event.id;
    this.topic = toText(event.topic);
    this.time = toDate(event.time);
    this.oversized = event.oversized;
  }

  override text(): string {
    if (!this.oversized) return super.text();
    throw new DiarchyError(`event ${this.id} has no value: it was over the group's limits.result_bytes`, "too_large");
  }
}

/** One or more successive events of a consumer. */
export class Batch implements Iterable<ConsumedEvent> {
  readonly events: readonly ConsumedEvent[];
  /** The position that the sink's store should have, "" at first. To fence a replaced process, commit only if it has. */
  readonly previous: string;
  /** The position after this batch. */
  readonly last: string;
  /** Aborts with the loop, and when this process learns that it is no longer the active one. */
  readonly signal: AbortSignal;
  /** @internal */
  isAcked = false;
  readonly #turn: Turn;

  /** @internal */
  constructor(events: ConsumedEvent[], previous: string, turn: Turn) {
    this.events = events;
    this.previous = previous;
    this.last = events.at(-1)!.id;
    this.signal = turn.ended;
    this.#turn = turn;
  }

  [Symbol.iterator](): Iterator<ConsumedEvent> {
    return this.events.values();
  }

  /**
   * Acknowledges all events, or those through this id. Await it within the loop's body. It outlasts outages.
   * It is no error if another process has taken over. That one may get the events again, and `signal` has then aborted.
   */
  async ack(through = this.last): Promise<void> {
    if (typeof through !== "string" || through > this.last)
      throw new DiarchyError(`${inspect(through)} is no event id of this batch`, "invalid");
    if (this.isAcked) return;
    if (this.#turn.batch !== this) {
      throw new DiarchyError(
        "acknowledge a batch before the loop continues or ends; its events will be delivered again",
        "invalid",
      );
    }
    if ((await this.#turn.ack(through)) && through === this.last) this.isAcked = true;
  }
}

/** @internal */
export function typedError(error: unknown): unknown {
  return error instanceof DiarchyError && error.code === "consumer_rewound"
    ? new ConsumerRewound(error.message, error.lastEvent)
    : error;
}

/** @internal */
export async function* batches(route: Route, consumer: string, options: ConsumeOptions): AsyncGenerator<Batch, void> {
  const name = `${hostname().slice(0, 50)}/${process.pid}/${randomBytes(6).toString("hex")}`;
  for (const limit of [options.maxEvents ?? 0, options.maxBytes ?? 0]) {
    if (limit !== limit >>> 0)
      throw new RangeError(`a limit of a batch is ${inspect(limit)}: expected an integer from 0 to 2^32 - 1`);
  }
  if (options.undo && !options.position) throw new TypeError("a consumer's undo needs a position");
  let undone = "";
  for (;;) {
    try {
      yield* new Turn(route, consumer, name, options).take();
    } catch (error) {
      if (!options.undo || !(error instanceof ConsumerRewound)) throw error;
      const back = await new Turn(route, consumer, name, options).rewind();
      if (!back) continue;
      if (back.previous === undone) throw error; // undo had no effect
      undone = back.previous;
      await options.undo(back.previous, back.last);
    }
  }
}

type Fetch = Partial<Pick<pb.FetchEventsRequest, "after" | "leaseOnly" | "maxEvents" | "maxBytes">>;

/** The time for which this process is the active one. */
class Turn {
  /** The one that the sink has. */
  batch: Batch | undefined;
  readonly #ending = new AbortController();
  readonly ended = this.#ending.signal;
  readonly #route: Route;
  readonly #names: { readonly group: string; readonly consumer: string; turn: bigint };
  readonly #process: string;
  readonly #options: ConsumeOptions;
  readonly #leaseMs: number;

  constructor(route: Route, consumer: string, name: string, options: ConsumeOptions) {
    this.#route = route;
    this.#names = { group: route.group, consumer, turn: 0n };
    this.#process = name;
    this.#options = options;
    this.#leaseMs = Math.floor(milliseconds("leaseMs", options.leaseMs ?? 10_000, 1000, 3_600_000));
  }

  /** Waits for the turn, and yields until it has ended. The next turn's first fetch finds out whether the loop can go on. */
  async *take(): AsyncGenerator<Batch, void> {
    while (this.#names.turn === 0n) this.#names.turn = (await this.#fetch({ leaseOnly: true }, POLL_FOR_MS))?.turn ?? 0n;
    const end = (): void => this.#ending.abort();
    const undo = [this.#options.signal, this.#route.cluster.closed].map((signal) => onAbort(signal, end));
    this.#renew().catch(end);
    try {
      yield* this.#deliver();
    } finally {
      this.batch = undefined;
      end();
      undo.forEach((each) => each());
      const release = new Attempts(this.#route, new Limit(RELEASE_WITHIN_MS));
      await release.ask((rpc, call) => rpc.releaseConsumer(this.#names, call)).catch(() => {});
    }
  }

  ack(through: string): Promise<boolean> {
    return this.#change((rpc, call) => rpc.ackEvents({ ...this.#names, through }, call));
  }

  /**
   * Returns what the sink must undo after a restore, or else resumes the consumer. It asks the group after it has read the
   * position. An earlier error would let a slow process undo what another has stored since it resumed.
   */
  async rewind(): Promise<{ previous: string; last: string } | undefined> {
    const previous = await this.#position();
    const error = await this.#fetch({ after: previous, maxEvents: 1 }, 0).catch((error: unknown) => error);
    if (!(error instanceof ConsumerRewound)) return undefined; // the next turn gets any error that lasts
    if (previous > error.lastEvent) return { previous, last: error.lastEvent };
    const { group, consumer } = this.#names;
    await this.#change((rpc, call) => rpc.resumeConsumer({ group, consumer, lastEvent: error.lastEvent }, call));
    return undefined;
  }

  /** Returns false if the turn has ended, also by a rewind that the loop handles. */
  async #change(start: Start<Promise<unknown>>): Promise<boolean> {
    try {
      return !!(await this.#ask(start, { writes: true }));
    } catch (error) {
      if (!this.#options.undo || !(error instanceof ConsumerRewound)) throw error;
      this.#ending.abort();
      return false;
    }
  }

  async #renew(): Promise<void> {
    while (await this.#outlasts(this.#leaseMs / 3)) await this.#fetch({ leaseOnly: true }, 0, this.ended);
  }

  async #outlasts(ms: number): Promise<boolean> {
    await sleep(ms, this.ended);
    return !this.ended.aborted;
  }

  async *#deliver(): AsyncGenerator<Batch, void> {
    const { maxEvents = 0, maxBytes = 0 } = this.#options;
    let after = await this.#storedPosition();
    let [first, pauseMs] = ["", PAUSE_MIN_MS]; // the backoff grows while batches begin with the same event
    while (!this.ended.aborted) {
      const page = await this.#fetch({ after, maxEvents, maxBytes }, POLL_FOR_MS);
      const events = page?.events.map((event) => new ConsumedEvent(event));
      if (!events?.[0]) continue;
      pauseMs = first === events[0].id ? Math.min(2 * pauseMs, PAUSE_MAX_MS) : PAUSE_MIN_MS;
      first = events[0].id;
      const batch = new Batch(events, after, this);
      this.batch = batch;
      yield batch;
      this.batch = undefined;
      if (batch.isAcked) after = batch.last;
      else if (await this.#outlasts(pauseMs * (0.5 + Math.random() / 2))) after = await this.#storedPosition();
    }
  }

  async #position(): Promise<string> {
    const after = (await this.#options.position?.()) ?? "";
    if (typeof after !== "string") throw new TypeError(`position has returned ${inspect(after)}: expected an event's id, or ""`);
    return after;
  }

  /** Asks the sink, and acknowledges what it has. The fetch checks that its store fits the group's past. */
  async #storedPosition(): Promise<string> {
    const after = await this.#position();
    if (after && (await this.#fetch({ after, maxEvents: 1 }, 0))) await this.ack(after);
    return after;
  }

  #fetch(fields: Fetch, waitMs: number, signal?: AbortSignal): Promise<pb.FetchEventsResponse | undefined> {
    const waitsMs = Math.min(waitMs, Math.floor(this.#leaseMs / 2));
    const request = { ...this.#names, ...fields, process: this.#process, leaseMs: this.#leaseMs, waitMs: waitsMs };
    return this.#ask((rpc, call) => rpc.fetchEvents(request, call), { waitsMs }, signal);
  }

  /** Outlasts outages. Returns undefined if the turn has ended. */
  async #ask<T>(
    start: Start<Promise<T>>,
    traits: { writes?: true; waitsMs?: number },
    signal = this.#options.signal,
  ): Promise<T | undefined> {
    for (;;) {
      try {
        return await new Attempts(this.#route, new Limit(REPORT_EVERY_MS, signal), { ...traits, upkeep: true }).ask(start);
      } catch (error) {
        if (!(error instanceof DiarchyError) || error instanceof AbortError) throw error;
        if (error.code === "consumer_replaced") {
          this.#ending.abort();
          return undefined;
        }
        if (!OUTAGES.has(error.code)) throw typedError(error);
        const { group, consumer } = this.#names;
        process.emitWarning(`consumer ${consumer} of group ${group} keeps trying: ${error.message}`, "DiarchyWarning");
      }
      await sleep(PAUSE_MIN_MS, signal);
    }
  }
}
