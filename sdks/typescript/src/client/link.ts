// One connection to one node.

import http2 from "node:http2";
import { setTimeout as delay } from "node:timers/promises";
import type { SecureContext } from "node:tls";

import { type CallOptions, type Client, Code, ConnectError, createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";

import { DiarchyError } from "../errors.js";
import * as pb from "../gen/diarchy_pb.js";
import { Batches } from "./batches.js";
import type { Answer, Command, Query } from "./stream.js";
import { onAbort } from "./waiting.js";

export const CLUSTER_HEADER = "diarchy-cluster";
const INCARNATION_HEADER = "diarchy-incarnation";

const CALLS_MAX = 1000; // a node takes 1,024 on a connection, and a ping must never wait for a place
const STREAM_ID_MAX = 2 ** 30; // at 2 ** 31 Node fails every call, and leaves the connection open
const WINDOW_BYTES = 1 << 20;
const TICKS = 4; // of the clock that counts silence, in deadAfterMs
const HEARTBEAT_MAX_MS = 20_000; // a node sends a page every 15 s, for which it may have to read
const GRPC = { "content-type": "application/grpc", te: "trailers" };
const STREAM_PATH = "/diarchy.v1.Diarchy/Stream";
// The one call that no rate limit counts, for the probe that asks no other node.
const PING_PATH = "/grpc.health.v1.Health/Check";
const PING = Buffer.from("\0\0\0\0\x09\x0a\x07clients", "latin1");
// The statuses that prove, even without a node's own error, that no group got the request.
const NOT_RECEIVED = new Map([
  [Code.Unauthenticated, "unauthenticated"],
  [Code.PermissionDenied, "denied"],
  [Code.Unimplemented, "unsupported"],
  [Code.InvalidArgument, "invalid"],
  [Code.ResourceExhausted, "too_large"],
]);

/** Starts a call. */
export type Start<T> = (rpc: Client<typeof pb.Diarchy>, options: CallOptions) => T;

/** An error that a node has sent. */
export class NodeError extends DiarchyError {
  /** The leader's address; "" if the node knows a leader but not that, and undefined if it knows none. */
  readonly leader: string | undefined;
  /** 0 unless an overloaded group has rejected the request. */
  readonly retryAfterMs: number;

  constructor({ message, code, happened, index, leader, leaderAddr, retryAfterMs, duplicate, lastEvent }: pb.Error) {
    super(message, code, {
      happened: happened === pb.Happened.NO ? "no" : happened === pb.Happened.YES ? "yes" : "maybe",
      index,
      lastEvent,
      duplicate,
    });
    this.leader = leader ? leaderAddr : undefined;
    this.retryAfterMs = retryAfterMs;
  }
}

/**
 * A link is never mended: after a failure the cluster makes a new one, and asks again who is at its end.
 * Connect would reconnect by itself, so the link owns the HTTP/2 session. It keeps the process alive only while it has calls.
 */
export class Link {
  readonly address: string;
  readonly openedAt = performance.now();
  /** Resolves when the node has answered the greeting, or there is a failure. */
  readonly settled: Promise<void>;
  /** From the response to the greeting. */
  features: readonly string[] = [];
  /** The client has reached a node before. */
  knowsCluster = false;
  /** The cluster's incarnation, as the node has last named it. */
  incarnation = "";
  /** Called when that changes, before the answer is used. */
  onIncarnation: (() => void) | undefined;
  #settle: (() => void) | undefined;
  #failure: DiarchyError | undefined;
  readonly #session: http2.ClientHttp2Session;
  readonly #dropping = new AbortController(); // the socket
  readonly #rpc: Client<typeof pb.Diarchy>;
  #headers: Record<string, string>;
  readonly #calls = new Set<AbortController>(); // through Connect
  readonly #silentMs = new Map<AbortController, number>(); // of the watches and event streams that wait for a message
  readonly #batches = new Batches({
    open: () => this.#openStream(),
    failure: (error) => new NodeError(error),
    explain: (error) => this.#explain(error),
    lost: (why) => this.#lost(this.#broken ?? why),
    noteIncarnation: (named) => this.#noteIncarnation(named),
  });
  #full = false;
  #heard = false; // since the last tick
  #broken: string | undefined; // why the connection has ended
  #hint = ""; // while something has accepted the connection, but has not spoken HTTP/2

  constructor(address: string, secureContext: SecureContext | undefined, headers: Record<string, string>) {
    this.address = address;
    this.settled = new Promise((resolve) => (this.#settle = resolve));
    this.#headers = headers;
    // Connect compares this with the origin of each request, which has no capitals and no default port.
    const baseUrl = new URL(`${secureContext ? "https" : "http"}://${address}`).origin;
    const session = http2.connect(baseUrl, {
      secureContext,
      ...{ signal: this.#dropping.signal }, // for net.connect or tls.connect
      settings: { enablePush: false, initialWindowSize: WINDOW_BYTES },
      maxSessionMemory: 1 << 20, // in MB. Node's own limit would break calls once a few large commands are under way
    });
    session.on("connect", () => session.destroyed || session.setLocalWindowSize(4 * WINDOW_BYTES));
    session.on("error", (error: NodeJS.ErrnoException) => (this.#broken ??= describe(error)));
    if (!secureContext) session.once("connect", () => (this.#hint = " (is this a node's client port? Does it need TLS?)"));
    session.once("remoteSettings", () => (this.#hint = ""));
    session.on("close", () => this.#abortCalls("the connection has ended"));
    this.#session = session;
    const sessionManager = {
      authority: baseUrl,
      request: (method: string, path: string, more: http2.OutgoingHttpHeaders) =>
        new Promise<http2.ClientHttp2Stream>((resolve) => resolve(this.#request(method, path, more))),
      notifyResponseByteRead: () => (this.#heard = true),
    };
    this.#rpc = createClient(pb.Diarchy, createGrpcTransport({ baseUrl, sessionManager }));
  }

  get isSettled(): boolean {
    return !this.#settle;
  }

  /** Whether the link has had as many calls as it can take, at once or in all. */
  get isFull(): boolean {
    return this.#full;
  }

  /** Whether new requests need a new link. On a broken connection they would end as "may have happened". */
  get isSpent(): boolean {
    return this.isSettled && !this.#failure && (this.#full || this.#session.closed || this.#session.destroyed);
  }

  get isWorking(): boolean {
    return this.isSettled && !this.#failure && !this.isSpent;
  }

  /** Makes nodes of earlier incarnations refuse the next calls. */
  require(incarnation: string): void {
    this.#headers = { ...this.#headers, [INCARNATION_HEADER]: incarnation };
  }

  /** Takes no new requests, and ends after its last one. */
  retire(): void {
    this.#full = true;
  }

  settle(): void {
    this.#settle?.();
    this.#settle = undefined;
  }

  /** Ends the connection and its calls. Later calls fail with `why`, which must not have happened. */
  fail(why: DiarchyError): void {
    this.#failure ??= why;
    this.settle();
    this.#abortCalls("the connection was given up");
    this.#session.destroy();
    this.#dropping.abort(); // the session would wait until the socket has connected, and has sent all
  }

  /** Returns the id of the node's cluster. */
  async greet(timeoutMs: number): Promise<string> {
    const { answer, headers } = await this.#ask((rpc, options) => rpc.version({}, options), timeoutMs);
    this.features = answer.features;
    return headers?.get(CLUSTER_HEADER) ?? "";
  }

  async ask<T>(start: Start<Promise<T>>, timeoutMs: number, signal?: AbortSignal): Promise<T> {
    return (await this.#ask(start, timeoutMs, signal)).answer;
  }

  async #ask<T>(
    start: Start<Promise<T>>,
    timeoutMs: number,
    signal?: AbortSignal,
  ): Promise<{ answer: T; headers: Headers | undefined }> {
    using call = this.#begin(signal);
    let headers: Headers | undefined;
    const onHeader = (received: Headers): void => void (headers = received);
    try {
      const answer = await start(this.#rpc, { signal: call.signal, timeoutMs: Math.max(Math.ceil(timeoutMs), 1), onHeader });
      this.#noteIncarnation(headers?.get(INCARNATION_HEADER) ?? "");
      return { answer, headers };
    } catch (error) {
      throw this.#explain(error);
    }
  }

  /** Sends a command or query, together with the others that wait. */
  send(request: Command | Query, timeoutMs: number, signal?: AbortSignal): Promise<Answer> {
    this.#throwIfOver();
    return this.#batches.ask(request, timeoutMs, signal);
  }

  /** Yields the messages of a call that ends only by an error. */
  async *stream<T extends { incarnation: string }>(
    start: Start<AsyncIterable<T>>,
    signal?: AbortSignal,
  ): AsyncGenerator<T, never> {
    using call = this.#begin(signal);
    try {
      this.#silentMs.set(call, 0);
      for await (const message of start(this.#rpc, { signal: call.signal })) {
        this.#noteIncarnation(message.incarnation);
        this.#silentMs.delete(call);
        yield message;
        this.#silentMs.set(call, 0);
      }
    } catch (error) {
      throw this.#explain(error);
    } finally {
      this.#silentMs.delete(call);
      call.abort();
    }
    throw this.#lost("the node ended the call");
  }

  /**
   * Returns when the link is of no more use, or throws if the node is silent. A slow node still answers pings.
   * Silence is counted in ticks, so the time for which this process blocks its event loop does not count.
   */
  async attend(deadAfterMs: number): Promise<void> {
    for (let silent = 0; !this.#failure && (this.isBusy || !this.isSpent);) {
      this.#heard = false;
      await delay(deadAfterMs / TICKS, undefined, { ref: false });
      silent = this.#heard || !this.isBusy ? 0 : silent + 1;
      if (silent === TICKS / 2) this.#ping();
      if (silent === TICKS / 2 + TICKS) throw this.#lost(`it has not answered a ping for ${deadAfterMs} ms`);
      this.#checkCalls(deadAfterMs);
    }
  }

  /** An HTTP proxy may pass each call to another node, so each is also judged by its own messages. */
  #checkCalls(deadAfterMs: number): void {
    this.#batches.checkNodes(1 / TICKS);
    for (const [call, ms] of this.#silentMs) {
      this.#silentMs.set(call, ms + deadAfterMs / TICKS);
      if (ms >= HEARTBEAT_MAX_MS + 5 * deadAfterMs) call.abort(new Error("it has missed its heartbeat"));
    }
  }

  get isBusy(): boolean {
    return this.#calls.size > 0 || this.#batches.isBusy;
  }

  #noteIncarnation(named: string): void {
    if (named <= this.incarnation) return;
    this.incarnation = named;
    this.onIncarnation?.();
  }

  #ping(): void {
    if (this.#session.closed || this.#session.destroyed) return;
    const stream = this.#request("POST", PING_PATH, GRPC);
    stream.on("error", () => {}); // any answer will do, and anything else is silence
    stream.resume().end(PING);
  }

  #request(method: string, path: string, headers: http2.OutgoingHttpHeaders): http2.ClientHttp2Stream {
    const stream = this.#session.request({ ...headers, ...this.#headers, ":method": method, ":path": path });
    this.#full ||= (stream.id ?? 0) > STREAM_ID_MAX;
    return stream.once("response", () => (this.#heard = true));
  }

  #openStream(): http2.ClientHttp2Stream {
    this.#takePlace();
    return this.#request("POST", STREAM_PATH, GRPC).on("data", () => (this.#heard = true));
  }

  #throwIfOver(): void {
    if (this.#failure) throw new DiarchyError(this.#failure.message, this.#failure.code);
    if (this.isSpent) throw new DiarchyError(`the connection to ${this.address} takes no more requests`, "unavailable");
  }

  #takePlace(): void {
    this.#throwIfOver();
    this.#full ||= this.#calls.size + this.#batches.streams + 1 >= CALLS_MAX;
  }

  #begin(signal: AbortSignal | undefined): AbortController & Disposable {
    this.#takePlace();
    const call = new AbortController();
    const undo = onAbort(signal, () => call.abort());
    if (this.#calls.add(call).size === 1) this.#session.ref();
    return Object.assign(call, {
      [Symbol.dispose]: () => {
        undo();
        this.#calls.delete(call);
        if (this.#calls.size === 0) this.#session.unref();
      },
    });
  }

  #abortCalls(why: string): void {
    this.#broken ??= why;
    for (const call of this.#calls) call.abort();
    const unsent = this.#failure ?? new DiarchyError(`no connection to ${this.address}: ${this.#broken}`, "unavailable");
    this.#batches.end(unsent, this.#lost(this.#broken));
  }

  #explain(thrown: unknown): DiarchyError {
    const error = ConnectError.from(thrown);
    const [detail] = error.findDetails(pb.ErrorSchema);
    if (detail) return new NodeError(detail);
    // Connect gives the same statuses to some failures of a stream, which prove nothing. Those come without headers.
    const code = [...error.metadata].length > 0 && NOT_RECEIVED.get(error.code);
    if (code === "unsupported" && this.knowsCluster) {
      // An ingress without backends may answer 404.
      return new DiarchyError(`${this.address} has no route to a node: ${error.rawMessage}`, "unavailable");
    }
    return code ? new DiarchyError(error.rawMessage, code) : this.#lost(this.#broken ?? error.rawMessage);
  }

  #lost(why: string): DiarchyError {
    return new DiarchyError(`no answer from ${this.address}: ${why}${this.#hint}`, "outcome_unknown", { happened: "maybe" });
  }
}

function describe({ code, message }: NodeJS.ErrnoException): string | undefined {
  if (code === "ERR_SSL_WRONG_VERSION_NUMBER") return "it does not speak TLS: leave out the option tls, or check the port";
  return message.trim() || code; // the error for a name with several addresses has no message
}
