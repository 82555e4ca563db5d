// Repeats a request until a node answers it. All requests are safe to repeat, since every command has a session.

import { DiarchyError } from "../errors.js";
import type { Cluster } from "./cluster.js";
import { type Link, NodeError, type Start } from "./link.js";
import type { Answer, Command, Query } from "./stream.js";
import { Limit, sleep } from "./waiting.js";
import type { NearReads, Zone } from "./zone.js";

// The rules of docs/reference/errors.md. A test compares them with the node's table.
export const ELSEWHERE = new Set([
  "machine_down",
  "no_quorum",
  "not_leader",
  "not_ready",
  "other_cluster",
  "stopped",
  "superseded",
  "unavailable",
]);
export const AFTER_PAUSE = new Set(["busy", "rate_limited", "session_order", "session_window"]);
export const BRIEFLY = new Set(["no_room", "too_many_keys"]);

export const OUTLASTED = new Set(["group_down", "machine_halted", ...BRIEFLY]); // these end a program's request, but not a session
const LEAVES_ZONE = new Set(["deadline", ...ELSEWHERE, ...AFTER_PAUSE, ...BRIEFLY]);
const AT_GREETING = new Set(["other_cluster", "superseded"]); // a node has said these, although they are no NodeError
const UNREACHED = new Set(["other_cluster", "superseded", "unavailable"]);
const UNREACHED_MAX = 20; // attempts in a row, before a watch is reported
const BRIEFLY_FOR_MS = 2000;
const RETRY_RESERVE_MAX_MS = 2000; // with much less left, a retry could turn a rejection into an unknown outcome
const REDIRECTS_MAX = 3; // without a pause
const ATTEMPT_MAX_MS = 600_000;
const FORWARD_FOR_MS = 5000; // before the client asks again who leads
const COLLIDED =
  "the session already had a command with this number: a clone of this process has used the session, " +
  "or a proxy has repeated the request; check the state before you send the command again";

/** What a node has said tells more than that another is away. A deadline tells more only than a redirect. */
export function tellsMore(error: DiarchyError, earlier: DiarchyError): boolean {
  if (!(error instanceof NodeError)) return AT_GREETING.has(error.code) && !(earlier instanceof NodeError);
  if (error.code === "deadline") return isRedirect(earlier);
  return !(isRedirect(error) && earlier instanceof NodeError && earlier.code === "deadline");
}

function isRedirect(error: DiarchyError): boolean {
  return error.code === "not_leader" && error instanceof NodeError && error.leader !== undefined;
}

/** The way to a group: its requests begin at the node that has answered last. */
export interface Route {
  readonly cluster: Cluster;
  readonly group: string;
  address: string;
  /** Nodes forward its requests until that time, or until the leader's own address works. */
  forwarding?: { readonly leader: string; readonly until: number } | undefined;
}

interface Traits {
  /** A lost answer leaves doubt whether the request has happened. */
  writes?: boolean;
  /** It has an idempotency key, so the group itself tells a repeat from a collision. */
  keyed?: boolean;
  /** It is a session's own request. */
  upkeep?: boolean;
  /** It passes `noForward` on, and so goes to the leader itself where it can. */
  direct?: boolean;
  /**
   * It is the group's first command, so the node that has just opened its session may forward it.
   * A redirect would cost a round trip or a new connection.
   */
  first?: boolean;
  /** Each attempt runs it again, so none is cut short outside the client's zone. A node that forwards it repeats it when another node leads. */
  query?: boolean;
  /** The node may wait so long before it answers. */
  waitsMs?: number;
  /** So many requests of its kind are still in flight. It begins that many nodes after the route's. */
  earlier?: number;
}

/** One request with its retries. */
export class Attempts {
  /** An attempt may have taken effect. */
  maybe = false;
  /** The session had a command with this number already, which may be another process's. */
  collided = false;
  /** The start of the last attempt. */
  sentAt = performance.now();
  readonly #route: Route;
  readonly #cluster: Cluster;
  readonly #traits: Traits;
  #limit: Limit;
  #address: string;
  #forward = false; // the client does not reach the leader, but another node may
  #failures = 0;
  #briefUntil = Infinity;
  #cause: DiarchyError | undefined;
  #near: { past: NearReads; answered: number } | undefined; // during the attempt in the client's zone, with the count at its start

  constructor(route: Route, limit: Limit, traits: Traits = {}) {
    this.#route = route;
    this.#cluster = route.cluster;
    this.#limit = limit;
    this.#traits = traits;
    this.#address = route.address;
    for (let i = 0; i < (traits.earlier ?? 0); i++) this.#address = this.#cluster.after(this.#address);
  }

  /** Makes the first attempt of a query go to a replica in the client's zone, if that has one. */
  async beginIn(zone: Zone, past: NearReads): Promise<void> {
    try {
      if (!zone.isListed) await this.#connect();
    } catch (error) {
      if (!(error instanceof DiarchyError)) throw error; // the usual path meets any other again
    }
    const candidates = zone.candidates(this.#route.group, this.#route.address, past);
    for (const each of candidates) this.#cluster.learn(each);
    const address = candidates.find((each) => this.#cluster.isUsable(each));
    if (address) [this.#address, this.#near] = [address, { past, answered: past.answered }];
    else if (candidates.length > 0) past.avoid();
  }

  /** Prepares the usual path after the attempt in the client's zone, or throws an error that any node would give. */
  #leaveZone(error: DiarchyError, past: NearReads, answered: number): void {
    [this.#near, this.#cause, this.#address] = [undefined, error, this.#route.address];
    this.#limit.throwIfAborted();
    if (error.happened !== "maybe" && !LEAVES_ZONE.has(error.code)) throw this.#final(error);
    if (past.answered === answered) past.avoid(); // one slow read among quick ones does not count
  }

  /** Returns the answer to a call. `before` may end the request before each attempt. */
  ask<T>(start: Start<Promise<T>>, before?: () => void): Promise<T> {
    return this.#repeat((link, timeoutMs) => link.ask(start, timeoutMs, this.#limit.signal), before);
  }

  /** Like ask, for a command or query. `request` makes it for each attempt. */
  async send(request: (noForward: boolean) => Command | Query, before?: () => void): Promise<Answer> {
    const { signal } = this.#limit;
    const { forwarding } = this.#route;
    this.#forward = !!forwarding && performance.now() < forwarding.until && !this.#cluster.works(forwarding.leader);
    const answer = await this.#repeat((link, timeoutMs) => {
      const mayForward = this.#forward || this.#near !== undefined || (this.#traits.first && this.#failures === 0);
      return link.send(request(!mayForward), timeoutMs, signal);
    }, before);
    if (answer.duplicate) this.#checkDuplicate();
    return answer;
  }

  /** A duplicate is this command only if an earlier attempt may have arrived. It must not be sent again either way. */
  #checkDuplicate(): void {
    if (!this.#traits.writes || this.#traits.keyed || this.maybe) return;
    this.maybe = this.collided = true;
    throw new DiarchyError(COLLIDED, "outcome_unknown", { happened: "maybe" });
  }

  async #repeat<T>(attempt: (link: Link, timeoutMs: number) => Promise<T>, before?: () => void): Promise<T> {
    // A node may forward to a leader that hangs, and still answer pings. So such attempts have a limit of their own.
    let patienceMs = this.#cluster.deadAfterMs;
    for (;;) {
      let attemptMs = Infinity;
      try {
        let link;
        do link = await this.#connect();
        while (link.isFull && link.isSpent); // other requests have taken its last places meanwhile
        this.#limit.throwIfAborted();
        before?.();
        const { query, direct, waitsMs = 0 } = this.#traits;
        attemptMs = query || (direct && !this.#forward) ? ATTEMPT_MAX_MS : waitsMs + patienceMs;
        if (this.#near) attemptMs = this.#cluster.deadAfterMs;
        this.sentAt = performance.now();
        const answer = await attempt(link, Math.min(attemptMs, this.#limit.leftMs));
        if (this.#near) this.#near.past.answered++;
        else this.#route.address = this.#address;
        return answer;
      } catch (error) {
        if (performance.now() - this.sentAt > attemptMs / 2) patienceMs = Math.min(patienceMs * 1.5, ATTEMPT_MAX_MS);
        await this.#after(error);
      }
    }
  }

  /** Yields from one node after another. `read` goes on where it has stopped. The time limit is for its first page. */
  async *follow<T>(read: (link: Link) => AsyncIterable<T[]>): AsyncGenerator<T, never> {
    let unreached = 0;
    for (;;) {
      this.sentAt = performance.now();
      try {
        for await (const page of read(await this.#connect())) {
          this.#limit = new Limit(Infinity, this.#limit.signal);
          for (const value of page) {
            this.#limit.throwIfAborted();
            yield value;
          }
        }
      } catch (error) {
        if (performance.now() - this.sentAt > this.#cluster.deadAfterMs) this.#failures = 0;
        if (!(error instanceof DiarchyError && UNREACHED.has(error.code))) unreached = 0;
        else if (++unreached >= UNREACHED_MAX) this.#cluster.reportOutage(error);
        await this.#after(error);
      }
    }
  }

  #connect(): Promise<Link> {
    this.#limit.throwIfAborted();
    if (this.#limit.leftMs <= 0) throw new DiarchyError("nothing was sent", "deadline");
    if (!this.#cluster.isUsable(this.#address)) this.#address = this.#cluster.after(this.#address);
    return this.#cluster.connect(this.#address, this.#limit);
  }

  /** Prepares the next attempt, or throws the error for the caller. */
  async #after(error: unknown): Promise<void> {
    if (!(error instanceof DiarchyError)) throw error;
    if (this.#near) return this.#leaveZone(error, this.#near.past, this.#near.answered);
    if (error instanceof NodeError && error.duplicate) this.#checkDuplicate();
    const { code } = error;
    this.#failures++;
    // An expired session has refused this attempt, and says nothing about earlier ones.
    const lost = error.happened === "maybe" && code !== "session_expired";
    if (lost && this.#traits.writes) this.maybe = true;
    if (error.happened !== "yes") this.#limit.throwIfAborted(this.maybe ? "maybe" : "no");
    if (!this.#cause || tellsMore(error, this.#cause)) this.#cause = error;

    if (code === "not_leader" && error instanceof NodeError && error.leader !== undefined && !this.#forward) {
      this.#cluster.learn(error.leader);
      if (error.leader !== this.#address && this.#cluster.works(error.leader)) {
        this.#address = error.leader;
      } else {
        this.#cluster.probe(error.leader);
        this.#forward = true;
        this.#route.forwarding = { leader: error.leader, until: performance.now() + FORWARD_FOR_MS };
      }
      if (this.#failures <= REDIRECTS_MAX) return;
    } else if (lost || ELSEWHERE.has(code) || code === "deadline" || (this.#traits.upkeep && OUTLASTED.has(code))) {
      if (error instanceof NodeError && ELSEWHERE.has(code)) this.#cluster.redial(this.#address);
      this.#address = this.#cluster.after(this.#address);
      this.#forward = false;
      this.#route.forwarding = undefined;
    } else if (BRIEFLY.has(code)) {
      this.#briefUntil = Math.min(this.#briefUntil, performance.now() + BRIEFLY_FOR_MS);
      if (performance.now() > this.#briefUntil && !this.maybe) throw this.#final(error);
    } else if (!AFTER_PAUSE.has(code)) {
      throw this.#final(error);
    }
    let pauseMs = Math.min(5 * 2 ** this.#failures, 500) * (0.5 + Math.random() / 2);
    if (error instanceof NodeError && error.retryAfterMs > 0) {
      pauseMs = error.retryAfterMs * (1 + Math.random() / 2);
      const reserveMs = Math.max(pauseMs, Math.min(this.#limit.totalMs / 4, RETRY_RESERVE_MAX_MS));
      if (this.#limit.leftMs <= pauseMs + reserveMs) throw this.#final(error); // too little would be left for the group's queue
    }
    await sleep(Math.min(pauseMs, this.#limit.leftMs), this.#limit.signal, this.#cluster.closed);
    if (this.#limit.leftMs <= 0) throw this.#final(this.#cause, "the time ran out: ");
  }

  #final({ message, code, happened, index, duplicate, lastEvent }: DiarchyError, prefix = ""): DiarchyError {
    return new DiarchyError(prefix + message, code, {
      happened: happened === "yes" ? "yes" : this.maybe ? "maybe" : "no",
      index,
      duplicate,
      lastEvent,
    });
  }
}
