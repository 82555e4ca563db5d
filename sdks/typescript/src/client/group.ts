// Commands, queries and events of any machine.

import { inspect } from "node:util";

import { AbortError, DiarchyError, queryRefusal, Refused } from "../errors.js";
import * as pb from "../gen/diarchy_pb.js";
import { Consumers } from "./consumers.js";
import { checkKey } from "./idempotency.js";
import { Attempts, type Route } from "./retry.js";
import { Session } from "./session.js";
import { typed, type Typed } from "./typed.js";
import { Payload, Result, toBytes, toDate, toText, toToken } from "./values.js";
import type { ProposeOptions, ReadOptions, RequestOptions, Token } from "./values.js";
import { NearReads } from "./zone.js";

const CONSISTENCIES = new Map([
  ["linearizable", pb.Consistency.LINEARIZABLE],
  ["leader", pb.Consistency.LEADER],
  ["stale", pb.Consistency.STALE],
]);

export interface SessionOptions extends RequestOptions {
  /** With it the client keeps the session alive, and the group ends it that long after the client's death: 1 s to 24 h. */
  ttlMs?: number;
}

export interface EventOptions extends RequestOptions {
  /** Follow all topics that begin with the given one. */
  prefix?: boolean;
  /** An event's position, or a result's token. Without it, the events begin with the iteration. */
  after?: string | Token;
  /** Also yield marks of progress. If you store positions, ask for them, or that of a quiet topic becomes too old. */
  progress?: boolean;
}

/** What a machine has announced. */
export class TopicEvent extends Payload {
  readonly kind = "event";
  readonly topic: string;
  readonly time: Date;
  readonly position: string;
  /** Why there is no value: it was too large. */
  readonly missing: string | undefined;

  /** @internal */
  constructor(event: pb.Event) {
    super(event.data);
    this.topic = toText(event.topic);
    this.time = toDate(event.time);
    this.position = event.position;
    this.missing = event.error || undefined;
  }
}

/** A stream has yielded everything before this position. */
export interface Progress {
  readonly kind: "progress";
  readonly position: string;
}

/** One replicated machine. A command or query is bytes, text, or anything else as JSON. */
export class Group extends Consumers {
  /** @internal */
  readonly route: Route;
  /** @internal It keeps the client from counting as dropped. */
  readonly client: object;
  readonly #unclosed: Set<Session>;
  readonly #linearizableReads = new NearReads();
  readonly #staleReads = new NearReads();
  #session: Session | undefined;
  #epoch = 0; // of that session

  /** @internal */
  constructor(route: Route, unclosed: Set<Session>, client: object) {
    super();
    this.client = client;
    this.route = route;
    this.#unclosed = unclosed;
  }

  /** Executes a command exactly once, or throws a DiarchyError that says whether it has happened. */
  async propose(command: unknown, options: ProposeOptions = {}): Promise<Result> {
    const [data, key, limit] = [toBytes(command), checkKey(options), this.route.cluster.limit(options)];
    let inDoubt = false; // an attempt in an earlier session may have executed the command
    for (;;) {
      const session = this.#implicitSession();
      try {
        return await session.execute(data, limit, options.waitMs, key);
      } catch (error) {
        if (session.hasCollided) session.retire();
        if (!(error instanceof DiarchyError)) throw error;
        const isSafe = error.happened === "no" || (key !== "" && error.happened === "maybe");
        if (error.code !== "session_expired" || !isSafe) throw inDoubt ? afterDoubt(error) : error;
        inDoubt ||= error.happened === "maybe";
      }
    }
  }

  #implicitSession(): Session {
    const epoch = this.route.cluster.noteActivity();
    if (!this.#session?.alive || this.#session.hasCollided || this.#epoch !== epoch) {
      this.#session?.retire();
      this.#session = new Session(this.route, this.#unclosed);
      this.#epoch = epoch;
    }
    return this.#session;
  }

  /** Reads the state, or throws Refused if the machine refuses the query. */
  async query(query: unknown = "", options: ReadOptions = {}): Promise<Result> {
    const consistency = CONSISTENCIES.get(options.consistency ?? "linearizable");
    if (consistency === undefined) {
      throw new TypeError(`consistency is ${inspect(options.consistency)}: expected "linearizable", "leader" or "stale"`);
    }
    const [group, data, after] = [this.route.group, toBytes(query), checkToken(options.after)];
    const attempts = new Attempts(this.route, this.route.cluster.limit(options), { query: true });
    try {
      const { zone } = this.route.cluster;
      if (zone && consistency !== pb.Consistency.LEADER) await attempts.beginIn(zone, this.#nearReads(consistency));
      const answer = await attempts.send((noForward) => ({ group, data, noForward, consistency, after }));
      return new Result(answer.value, answer.token);
    } catch (error) {
      throw queryRefusal(error) ?? error;
    }
  }

  #nearReads(consistency: pb.Consistency): NearReads {
    return consistency === pb.Consistency.STALE ? this.#staleReads : this.#linearizableReads;
  }

  /**
   * The commands and queries of the machine's own class, as methods that return its answers. They are sent as by
   * `propose` and `query`, and commands in the given session if there is one. It makes one instance of the class.
   */
  typed<M extends object>(machine: new () => M, session?: Session): Typed<M> {
    if (session && session.route !== this.route) throw new TypeError("the session belongs to another group or client");
    return typed(machine, {
      command: (command, options) => (session ?? this).propose(command, options),
      query: (query, options) => this.query(query, options),
    });
  }

  /** Yields a topic's events in order, without gaps or repeats when nodes fail. */
  events(topic: string | Uint8Array, options?: EventOptions & { progress?: false }): AsyncGenerator<TopicEvent, void>;
  events(topic: string | Uint8Array, options: EventOptions): AsyncGenerator<TopicEvent | Progress, void>;
  async *events(topic: string | Uint8Array, options: EventOptions = {}): AsyncGenerator<TopicEvent | Progress, void> {
    const { prefix, after, progress, signal } = options;
    const request = { group: this.route.group, topic: toBytes(topic), prefix: !!prefix };
    let start = typeof after === "string" ? { after } : { afterCommand: checkToken(after) };
    yield* new Attempts(this.route, this.route.cluster.limit(options)).follow<TopicEvent | Progress>(async function* (link) {
      for await (const { events, position } of link.stream((rpc, call) => rpc.events({ ...request, ...start }, call), signal)) {
        start = { after: position };
        yield progress && events.length === 0 ? [{ kind: "progress", position }] : events.map((event) => new TopicEvent(event));
      }
    });
  }

  /** Opens a caller of its own. Use one with `ttlMs` for commands that wait. */
  async openSession(options: SessionOptions = {}): Promise<Session> {
    const session = new Session(this.route, this.#unclosed, options.ttlMs);
    await session.open(this.route.cluster.limit(options));
    return session;
  }
}

/** The error of a call's last attempt, if an earlier one may have taken effect. */
function afterDoubt(error: DiarchyError): DiarchyError {
  if (error.happened !== "no" || error instanceof Refused) return error;
  const Kind = error instanceof AbortError ? AbortError : DiarchyError;
  return new Kind(error.message, error.code, { happened: "maybe", index: error.index, cause: error.cause });
}

/** Returns a copy. A token that cannot be encoded would spoil the message for other requests too. */
function checkToken(token: Token | undefined): Token | undefined {
  if (token === undefined) return undefined;
  const isNumber = typeof token?.number === "bigint" && BigInt.asUintN(64, token.number) === token.number;
  if (isNumber && token.history instanceof Uint8Array) return toToken(token);
  throw new TypeError(`after is ${inspect(token, { depth: 0 })}: expected the token of a result`);
}
