// The nodes that a client knows, and its links to them.

import { randomInt } from "node:crypto";
import { setTimeout as delay } from "node:timers/promises";

import { DiarchyError } from "../errors.js";
import type { ListNodesResponse } from "../gen/diarchy_pb.js";
import { isAddress, readAddresses } from "./addresses.js";
import { CLUSTER_HEADER, Link, NodeError } from "./link.js";
import { Credentials } from "./tls.js";
import type { ClientOptions, RequestOptions } from "./values.js";
import { Limit, milliseconds, within } from "./waiting.js";
import { Zone } from "./zone.js";

const NO_CLUSTER = "00000000-0000-0000-0000-000000000000";
const LEARNED_MAX = 64;
const CONNECT_TIMEOUT_MS = 5000;
const RECONNECT_AFTER_MS = 250;
const REDIAL_AFTER_MS = 2000; // the least age of a link that is replaced because its node cannot serve
const REFRESH_EVERY_MS = 10_000;
const REFRESH_IDLE_MAX_MS = 600_000; // so that a client which nobody closes does not keep its connection for ever
const SILENCE_MS = 30_000; // without a request or a renewal of the node list
const REPORT_EVERY_MS = 60_000;

/**
 * Any address may lead to another cluster by now, so all requests name the client's cluster.
 * That is the first one that a configured address has named, for the client's whole life.
 * They also name its latest incarnation, so that the old site of a failover refuses them.
 *
 * Behind a load balancer, learned addresses may be unreachable. A request waits for an unproven one only after
 * it has failed elsewhere. If that fails too, all unproven ones count as down, and are tested in the background.
 */
export class Cluster {
  readonly timeoutMs: number;
  readonly deadAfterMs: number;
  readonly zone: Zone | undefined;
  /** Those that any node has confirmed for the whole cluster. */
  readonly features = new Set<string>();
  readonly #closing = new AbortController();
  readonly #configured: string[] = [];
  readonly #learned: string[] = []; // oldest first
  #id = "";
  #incarnation = "";
  #isRefreshing = false;
  #usedAt = -Infinity;
  #reportedAt = -Infinity;
  #activeAt = { monotonic: performance.now(), wall: Date.now() };
  #epoch = 0;
  #isDropped = false;
  readonly #links = new Map<string, Link>(); // for new requests
  readonly #open = new Set<Link>(); // also the spent ones
  readonly #down = new Set<string>(); // until a new link works
  readonly #unproven = new Set<string>(); // learned, and no link has worked yet
  readonly #mayUse: (address: string) => boolean;
  #hasUnusable = false; // a node has named an address to which the token must not go
  readonly #headers: Record<string, string>;
  readonly #credentials: Credentials | undefined;

  constructor(
    addresses: string | readonly string[],
    { token, tls, timeoutMs = 10_000, deadAfterMs = 1000, zone }: ClientOptions,
  ) {
    if (token && !/^[ -~]+$/.test(token))
      throw new TypeError("the token has a line break or another character that no token has");
    const { configured, mayUse } = readAddresses(addresses, { token, tls });
    this.#mayUse = mayUse;
    for (const address of new Set(configured)) this.#configured.splice(randomInt(this.#configured.length + 1), 0, address);
    this.timeoutMs = milliseconds("timeoutMs", timeoutMs, 1);
    this.deadAfterMs = milliseconds("deadAfterMs", deadAfterMs, 1, 600_000);
    if (zone && typeof zone !== "string") throw new TypeError("expected the name of a zone");
    this.zone = zone ? new Zone(zone) : undefined;
    this.#headers = token ? { authorization: `Bearer ${token}` } : {};
    this.#credentials = tls ? new Credentials(tls === true ? {} : tls) : undefined;
  }

  get closed(): AbortSignal {
    return this.#closing.signal;
  }

  throwIfClosed(): void {
    if (this.closed.aborted) throw new DiarchyError("the client has been closed", "closed");
  }

  /**
   * Replaces the connections after a silence, and returns the number of silences so far.
   * The process may have been frozen meanwhile, and even cloned. A frozen host's monotonic clock may stand still.
   */
  noteActivity(): number {
    const [before, now] = [this.#activeAt, { monotonic: performance.now(), wall: Date.now() }];
    this.#activeAt = now;
    if (Math.max(now.monotonic - before.monotonic, now.wall - before.wall) >= SILENCE_MS) {
      this.#epoch++;
      this.#retireLinks();
    }
    return this.#epoch;
  }

  /** For a client that the program has dropped. Its connections close once its sessions and streams have stopped using them. */
  disconnect(): void {
    this.#isDropped = true;
    this.#retireLinks();
  }

  /** The limit of a request that begins now. */
  limit({ timeoutMs = this.timeoutMs, signal }: RequestOptions): Limit {
    return new Limit(milliseconds("timeoutMs", timeoutMs), signal);
  }

  /** The next node in turn; one that is down only if all are, and then no unproven one. */
  after(address: string): string {
    const known = [...this.#configured, ...this.#learned];
    const start = known.indexOf(address) + 1;
    const turn = [...known.slice(start), ...known.slice(0, start)];
    return turn.find((each) => this.isUsable(each)) ?? turn.find((each) => !this.#unproven.has(each))!;
  }

  /** Whether a request should leave a node that answers for this one. */
  works(address: string): boolean {
    return this.#knows(address) && !this.#down.has(address) && !this.#unproven.has(address);
  }

  /** For a node that cannot serve. If no learned address works, a load balancer may pass a new link to another. */
  redial(address: string): void {
    const link = this.#links.get(address);
    const isBalanced = (this.#learned.length > 0 || this.#hasUnusable) && this.#learned.length === this.#unproven.size;
    if (isBalanced && link?.isWorking && performance.now() - link.openedAt >= REDIAL_AFTER_MS) link.retire();
  }

  /** Connects in the background. */
  probe(address: string): void {
    if (this.#knows(address) && !this.closed.aborted) this.#link(address);
  }

  /** Whether a node is worth an attempt. If it is down, this finds out in the background when it is back. */
  isUsable(address: string): boolean {
    if (!this.#down.has(address)) return this.#knows(address);
    this.probe(address);
    return false;
  }

  learn(address: string): void {
    if (this.#knows(address) || !isAddress(address)) return;
    if (!this.#mayUse(address)) {
      this.#hasUnusable = true;
      return;
    }
    this.#unproven.add(address);
    if (this.#learned.push(address) > LEARNED_MAX) this.#forget(this.#learned[0]!);
  }

  /** Returns a link that has worked or knows its failure. No command is sent to a node before it has answered. */
  async connect(address: string, limit: Limit): Promise<Link> {
    this.throwIfClosed();
    this.noteActivity();
    this.#usedAt = this.#activeAt.monotonic;
    if (!this.#isRefreshing) void this.#refresh();
    const link = this.#link(address);
    if (link.isSettled) return link;
    // While the request waits for a node that is down, an unproven one may turn out to work.
    const isDoubtful = this.#unproven.has(address) || (this.#down.has(address) && this.#unproven.size > 0);
    await within(link.settled, Math.min(limit.leftMs, this.deadAfterMs / (isDoubtful ? 4 : 1)), limit.signal);
    if (!limit.signal?.aborted && this.#unproven.has(address)) for (const each of this.#unproven) this.#down.add(each);
    if (link.isSettled) return link;
    if (!limit.signal?.aborted && this.#knows(address)) this.#down.add(address);
    throw new DiarchyError(`no answer from ${address} yet`, "unavailable");
  }

  /** For the calls that keep trying, whose callers cannot tell an outage from a quiet group. */
  reportOutage(cause: DiarchyError): void {
    if (performance.now() - this.#reportedAt < REPORT_EVERY_MS) return;
    this.#reportedAt = performance.now();
    process.emitWarning(`a watch reaches no node of the cluster, and keeps trying: ${cause.message}`, "DiarchyWarning");
  }

  close(): void {
    this.#closing.abort();
    for (const link of this.#open) link.fail(new DiarchyError("the client has been closed", "closed"));
  }

  #retireLinks(): void {
    for (const link of this.#open) link.retire();
    this.#links.clear();
  }

  #isInUse(): boolean {
    const idleMaxMs = this.#isDropped ? REFRESH_EVERY_MS : REFRESH_IDLE_MAX_MS;
    return performance.now() - this.#usedAt < idleMaxMs || [...this.#open].some((link) => link.isBusy);
  }

  #knows(address: string): boolean {
    return this.#configured.includes(address) || this.#learned.includes(address);
  }

  #listNodes(link: Link): Promise<ListNodesResponse | undefined> {
    return link.ask((rpc, call) => rpc.listNodes({}, call), this.deadAfterMs).catch(() => undefined);
  }

  /** Forgets the learned nodes that are missing from this node's list, unless they are still connected. False without an answer. */
  #adopt(link: Link, answer: ListNodesResponse | undefined): boolean {
    const own = (answer?.nodes ?? []).filter(({ cluster }) => !this.#id || !cluster || cluster === this.#id);
    const listed = own.map((node) => node.clientAddr).filter(isAddress);
    if (this.zone && (listed.length > 1 || !this.zone.isListed)) this.zone.adopt(own);
    // A node that has just started knows only its own address.
    for (const address of listed.length > 1 ? [...this.#learned] : []) {
      if (!listed.includes(address) && address !== link.address && !this.#links.get(address)?.isWorking) this.#forget(address);
    }
    for (const address of listed) if (this.#learned.length < LEARNED_MAX) this.learn(address);
    return answer !== undefined;
  }

  /**
   * Renews the list of nodes while the client is in use, so that it outlives the replacement of all servers.
   * It asks the configured addresses in turn, because the nodes in use may be the old site of a failover.
   */
  async #refresh(): Promise<void> {
    this.#isRefreshing = true;
    let turn = 0;
    for (;;) {
      // All clients of a process ask together. One after another, they could keep it alive. A timer may fire a little early.
      await delay(REFRESH_EVERY_MS + 100 - (performance.now() % REFRESH_EVERY_MS), undefined, { ref: false });
      if (this.closed.aborted) return;
      if (!this.#isInUse()) break;
      this.noteActivity();
      if (!this.#id || (await this.#refreshAt(this.#configured[turn++ % this.#configured.length]!))) continue;
      const working = [...this.#links.values()].filter((link) => link.isWorking).map((link) => link.address);
      const others = working.length > 0 ? working : this.#learned;
      if (others.length > 0 && !this.closed.aborted) await this.#refreshAt(others[randomInt(others.length)]!);
    }
    if (this.#isDropped) this.#retireLinks();
    this.#isRefreshing = false;
  }

  /** Returns whether the node has answered. */
  async #refreshAt(address: string): Promise<boolean> {
    const existing = this.#links.get(address);
    if (existing?.isWorking) return this.#adopt(existing, await this.#listNodes(existing));
    const link = this.#newLink(address);
    link.onIncarnation = () => this.#noteIncarnation(link);
    const hasAnswered = this.#adopt(link, await this.#listNodes(link));
    link.fail(new DiarchyError(`the connection to ${address} was closed`, "unavailable"));
    this.#open.delete(link);
    return hasAnswered;
  }

  #forget(address: string): void {
    this.#learned.splice(this.#learned.indexOf(address), 1);
    this.#down.delete(address);
    this.#unproven.delete(address);
    this.#links.delete(address);
    for (const link of this.#open) {
      if (link.address === address) link.fail(new DiarchyError(`the client no longer uses ${address}`, "unavailable"));
    }
  }

  #link(address: string): Link {
    let link = this.#links.get(address);
    if (!link || link.isSpent) {
      this.#links.set(address, (link = this.#newLink(address)));
      void this.#run(link);
    }
    return link;
  }

  #newLink(address: string): Link {
    const headers = this.#id ? { ...this.#headers, [CLUSTER_HEADER]: this.#id } : this.#headers;
    const link = new Link(address, this.#credentials?.current(), headers);
    link.knowsCluster = !!this.#id;
    if (this.#incarnation) link.require(this.#incarnation);
    this.#open.add(link);
    return link;
  }

  /** The whole life of a link. */
  async #run(link: Link): Promise<void> {
    const { address } = link;
    // The list counts only after the greeting. Probes do not ask ahead, because there may be many, and most of them fail.
    const listing = this.works(address) ? this.#listNodes(link) : undefined;
    try {
      this.#noteId(address, await link.greet(Math.max(CONNECT_TIMEOUT_MS, this.deadAfterMs)));
      link.knowsCluster = !!this.#id;
      for (const feature of link.features) this.features.add(feature);
      link.onIncarnation = () => this.#noteIncarnation(link);
      this.#noteIncarnation(link);
      this.#adopt(link, (await listing) ?? (await this.#listNodes(link))); // connecting may have used up its time
      this.#down.delete(address);
      this.#unproven.delete(address);
      link.settle();
      await link.attend(this.deadAfterMs);
      link.fail(new DiarchyError(`the connection to ${address} was closed`, "unavailable"));
    } catch (error) {
      if (!(error instanceof DiarchyError)) throw error;
      const advice = link.isSettled || error instanceof NodeError ? "" : (this.#credentials?.advice(error.message) ?? "");
      link.fail(error.happened === "no" && !advice ? error : new DiarchyError(error.message + advice, "unavailable"));
      if (this.#links.get(address) === link) {
        this.#down.add(address);
        await delay(RECONNECT_AFTER_MS, undefined, { ref: false });
      }
    } finally {
      if (this.#links.get(address) === link) this.#links.delete(address);
      this.#open.delete(link);
    }
  }

  /** After a failover, ends all links that may have a call to the old site. Behind a proxy, even the source may. */
  #noteIncarnation(source: Link): void {
    if (source.incarnation <= this.#incarnation || !source.incarnation.startsWith(this.#id)) return;
    this.#incarnation = source.incarnation;
    for (const link of this.#open) {
      if (link === source && !link.isSettled) {
        link.require(this.#incarnation);
      } else {
        link.fail(new DiarchyError("the cluster has failed over or was recovered meanwhile", "unavailable"));
        if (this.#links.get(link.address) === link) this.#links.delete(link.address);
      }
    }
  }

  #noteId(address: string, named: string): void {
    if (named === NO_CLUSTER)
      throw new DiarchyError(`the node at ${address} has not formed or joined a cluster yet`, "not_ready");
    if (!this.#id && this.#configured.includes(address)) this.#id = named;
    if (!this.#id || !named || named === this.#id) return;
    // The link was opened before the client knew its cluster.
    const advice = "give the client the addresses of one cluster, and restart it";
    throw new DiarchyError(`the node at ${address} does not belong to cluster ${this.#id}: ${advice}`, "other_cluster");
  }
}
