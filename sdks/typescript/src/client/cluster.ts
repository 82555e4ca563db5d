// The nodes that a client knows, and its links to them.

import { randomInt } from "node:crypto";
import { setTimeout as delay } from "node:timers/promises";
import { createSecureContext, type SecureContext, type SecureContextOptions } from "node:tls";
import { inspect } from "node:util";

import { DiarchyError } from "../errors.js";
import { CLUSTER_HEADER, Link } from "./link.js";
import type { ClientOptions, RequestOptions } from "./values.js";
import { Limit, milliseconds, within } from "./waiting.js";

const NO_CLUSTER = "00000000-0000-0000-0000-000000000000";
const LEARNED_MAX = 64;
const CONNECT_TIMEOUT_MS = 5000;
const RECONNECT_AFTER_MS = 250;

/**
 * A learned address may belong to another cluster by now, so requests to it name the client's cluster.
 * Only the configured addresses say which cluster that is. They may name a new one, as after a restore.
 */
export class Cluster {
  readonly timeoutMs: number;
  readonly deadAfterMs: number;
  readonly #closing = new AbortController();
  readonly #configured: string[] = [];
  readonly #learned: string[] = []; // oldest first
  #id = "";
  readonly #links = new Map<string, Link>(); // for new requests
  readonly #open = new Set<Link>(); // also the spent ones
  readonly #down = new Set<string>(); // until a new link works
  readonly #headers: Record<string, string>;
  readonly #secureContext: SecureContext | undefined;

  constructor(addresses: string | readonly string[], { token, tls, timeoutMs = 10_000, deadAfterMs = 1000 }: ClientOptions) {
    const given = typeof addresses === "string" ? addresses.trim().split(/\s*,\s*/) : [addresses].flat();
    if (given.length === 0 || !given.every(isAddress)) {
      throw new TypeError(`expected a node's client port as "host:port", or an array of them, not ${inspect(addresses)}`);
    }
    if (token && !/^[ -~]+$/.test(token))
      throw new TypeError("the token has a line break or another character that no token has");
    for (const address of new Set(given)) this.#configured.splice(randomInt(this.#configured.length + 1), 0, address);
    this.timeoutMs = milliseconds("timeoutMs", timeoutMs, 1);
    this.deadAfterMs = milliseconds("deadAfterMs", deadAfterMs, 1, 600_000);
    this.#headers = token ? { authorization: `Bearer ${token}` } : {};
    this.#secureContext = tls ? secureContext(tls === true ? {} : tls) : undefined;
  }

  get closed(): AbortSignal {
    return this.#closing.signal;
  }

  throwIfClosed(): void {
    if (this.closed.aborted) throw new DiarchyError("the client has been closed", "closed");
  }

  /** The limit of a request that begins now. */
  limit({ timeoutMs = this.timeoutMs, signal }: RequestOptions): Limit {
    return new Limit(milliseconds("timeoutMs", timeoutMs), signal);
  }

  /** The next node in turn; one that is down only if all are. */
  after(address: string): string {
    const known = [...this.#configured, ...this.#learned];
    const start = known.indexOf(address) + 1;
    const turn = [...known.slice(start), ...known.slice(0, start)];
    return turn.find((each) => this.isUsable(each)) ?? turn[0]!;
  }

  /** Whether a node is worth an attempt. If it is down, this finds out in the background when it is back. */
  isUsable(address: string): boolean {
    if (!this.#down.has(address)) return this.#knows(address);
    if (!this.closed.aborted) this.#link(address);
    return false;
  }

  learn(address: string): void {
    if (!this.#knows(address) && isAddress(address) && this.#learned.push(address) > LEARNED_MAX) this.#forgetOldest();
  }

  /** Returns a link that has worked or knows its failure. Nothing is sent to a node before it has answered. */
  async connect(address: string, limit: Limit): Promise<Link> {
    this.throwIfClosed();
    const link = this.#link(address);
    if (link.isSettled) return link;
    await within(link.settled, Math.min(limit.leftMs, this.deadAfterMs), limit.signal);
    if (link.isSettled) return link;
    if (!limit.signal?.aborted && this.#knows(address)) this.#down.add(address);
    throw new DiarchyError(`no answer from ${address} yet`, "unavailable");
  }

  close(): void {
    this.#closing.abort();
    for (const link of this.#open) link.fail(new DiarchyError("the client has been closed", "closed"));
  }

  #knows(address: string): boolean {
    return this.#configured.includes(address) || this.#learned.includes(address);
  }

  #forgetOldest(): void {
    const address = this.#learned.shift()!;
    this.#down.delete(address);
    this.#links.delete(address);
    for (const link of this.#open) {
      if (link.address === address) link.fail(new DiarchyError(`the client no longer uses ${address}`, "unavailable"));
    }
  }

  #link(address: string): Link {
    let link = this.#links.get(address);
    if (!link || link.isSpent) {
      const named = this.#id && !this.#configured.includes(address);
      link = new Link(address, this.#secureContext, named ? { ...this.#headers, [CLUSTER_HEADER]: this.#id } : this.#headers);
      this.#links.set(address, link);
      this.#open.add(link);
      void this.#run(link);
    }
    return link;
  }

  /** The whole life of a link. */
  async #run(link: Link): Promise<void> {
    const { address } = link;
    try {
      this.#noteId(address, await link.greet(Math.max(CONNECT_TIMEOUT_MS, this.deadAfterMs)));
      const listed = await link.ask((rpc, call) => rpc.listNodes({}, call), this.deadAfterMs).catch(() => undefined);
      for (const node of listed?.nodes ?? []) this.learn(node.clientAddr);
      this.#down.delete(address);
      link.settle();
      await link.attend(this.deadAfterMs);
      link.fail(new DiarchyError(`the connection to ${address} was closed`, "unavailable"));
    } catch (error) {
      if (!(error instanceof DiarchyError)) throw error;
      link.fail(error.happened === "no" ? error : new DiarchyError(error.message, "unavailable"));
      if (this.#links.get(address) === link) {
        this.#down.add(address);
        await delay(RECONNECT_AFTER_MS, undefined, { ref: false });
      }
    } finally {
      if (this.#links.get(address) === link) this.#links.delete(address);
      this.#open.delete(link);
    }
  }

  #noteId(address: string, named: string): void {
    if (named === NO_CLUSTER)
      throw new DiarchyError(`the node at ${address} has not formed or joined a cluster yet`, "not_ready");
    if (!named || named === this.#id || !this.#configured.includes(address)) return;
    if (this.#id) {
      const warning = `${address} leads to cluster ${named} now, not to ${this.#id}; the client goes on with that one`;
      process.emitWarning(warning, "DiarchyWarning");
    }
    this.#id = named;
    while (this.#learned.length > 0) this.#forgetOldest();
  }
}

function isAddress(address: unknown): boolean {
  return typeof address === "string" && /^(\[[\da-f:.]+\]|[\w.-]+):\d{1,5}$/i.test(address) && URL.canParse(`http://${address}`);
}

function secureContext(options: SecureContextOptions): SecureContext {
  if (!options.cert !== !options.key) throw new TypeError("tls needs both cert and key, or neither");
  for (const name of ["ca", "cert", "key"] as const) {
    // Node would take a path for an empty list of authorities, and later blame the node's certificate.
    if ([options[name]].flat().some((pem) => (typeof pem === "string" || Buffer.isBuffer(pem)) && !pem.includes("-----BEGIN"))) {
      throw new TypeError(`tls.${name} is not PEM: pass the content of the file, not its path`);
    }
  }
  return createSecureContext(options);
}
