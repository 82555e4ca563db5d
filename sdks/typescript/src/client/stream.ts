// One call of the gRPC method Stream. It carries commands and queries, and their answers in any order.
// It uses HTTP/2 directly, because Connect's chain of iterators would cost more than all the rest of a request.

import * as http2 from "node:http2";

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { ConnectError } from "@connectrpc/connect";
import { codeFromHttpStatus, findTrailerError } from "@connectrpc/connect/protocol-grpc";

import type { DiarchyError } from "../errors.js";
import { Frames } from "../frames.js";
import * as pb from "../gen/diarchy_pb.js";
import type { Token } from "./values.js";

const HEAD_BYTES = 5; // of gRPC: whether the message is compressed, and its length
const ANSWER_BYTES_MAX = 1 << 30;
const NO_SESSION = new Uint8Array();
const IDLE_MS = 1000; // an open stream counts against the node's limits
const SILENT_MAX = 3; // times deadAfterMs
const SENT_BYTES_MAX = 512 << 10; // a proxy may limit the body of a call, often to 1 MiB
// A node that ends a stream with one of these has answered all the requests that it has begun.
const REFUSALS = new Set([
  "busy",
  "denied",
  "invalid",
  "other_cluster",
  "rate_limited",
  "stopped",
  "superseded",
  "too_large",
  "unauthenticated",
  "unavailable",
  "unsupported",
]);
// A proxy may say these of one message, after it has passed others on.
const OF_A_MESSAGE = new Set(["invalid", "too_large"]);

export interface Command {
  readonly group: string;
  readonly data: Uint8Array;
  readonly noForward: boolean;
  readonly session: Uint8Array;
  readonly seq: bigint;
  readonly ackedBelow: bigint;
  readonly idempotencyKey?: string;
}

export interface Query {
  readonly group: string;
  readonly data: Uint8Array;
  readonly noForward: boolean;
  readonly session?: undefined;
  readonly consistency: pb.Consistency;
  readonly after: Token | undefined;
}

/** It shares no memory with other answers. */
export interface Answer {
  readonly value: Uint8Array;
  readonly token: Token;
  /** The machine's refusal of a command, or "". */
  readonly error: string;
  /** The session already had a command with this sequence number, or the group had its idempotency key. */
  readonly duplicate: boolean;
}

/** A request with a caller that waits. */
export interface Pending {
  readonly request: Command | Query;
  readonly traceparent: string;
  /** As performance.now() counts. */
  readonly deadline: number;
  /** Both are set when it is sent. */
  stream: Stream | undefined;
  id: number;
  resolve(answer: Answer): void;
  reject(error: DiarchyError): void;
}

/** What a stream needs of its link. */
export interface Line {
  /** Starts the call, or throws a DiarchyError that has not happened. */
  open(): http2.ClientHttp2Stream;
  /** The error that a node has sent for one request. */
  failure(error: pb.Error): DiarchyError;
  /** The error for a call that has ended with a ConnectError. */
  explain(error: ConnectError): DiarchyError;
  /** The error for a request that may have arrived. */
  lost(why: string): DiarchyError;
  /** Takes the incarnation that a message names. This may end the stream. */
  noteIncarnation(named: string): void;
}

/** A request stays in its stream until it is answered or abandoned, or the stream ends. */
export class Stream {
  readonly group: string;
  readonly #line: Line;
  readonly #http: http2.ClientHttp2Stream;
  readonly #changed: (stream: Stream) => void;
  readonly #pending = new Map<number, Pending>();
  readonly #frames = new Frames(HEAD_BYTES, lengthOf);
  #lastId = 0;
  #sentBytes = 0;
  #silent = 0; // in units of deadAfterMs
  #status: ConnectError | undefined;
  #answered = false;
  #abandoned = false; // the node may still work on a request that nobody waits for
  #retired = false;
  #ended = false;

  /** `changed` is called when the stream is no longer blocked, and when it has ended. */
  constructor(line: Line, group: string, changed: (stream: Stream) => void) {
    this.group = group;
    this.#line = line;
    this.#changed = changed;
    this.#http = line.open();
    const guarded =
      <T>(handle: (value: T) => void) =>
      (value: T): void => {
        try {
          handle(value);
        } catch (error) {
          this.end(line.lost(`its answer cannot be decoded: ${(error as Error).message}`));
        }
      };
    const onHeaders = guarded((headers: http2.IncomingHttpHeaders) => this.#onHeaders(headers));
    const onData = guarded((chunk: Buffer) => this.#onData(chunk));
    this.#http.on("response", onHeaders).on("trailers", onHeaders).on("data", onData);
    this.#http.on("drain", () => changed(this));
    this.#http.on("error", (error: Error) => this.end(line.lost(error.message)));
    this.#http.on("end", () => this.#onEnd()).on("close", () => this.#onEnd());
    this.#http.on("timeout", () => this.isBusy || this.retire()).setTimeout(IDLE_MS);
  }

  get isBusy(): boolean {
    return this.#pending.size > 0;
  }

  /** The node, or the network, has not yet taken what was sent. */
  get isBlocked(): boolean {
    return this.#http.writableNeedDrain;
  }

  get isEnded(): boolean {
    return this.#ended;
  }

  get takesRequests(): boolean {
    return !this.#retired && !this.#http.closed && !this.#http.destroyed;
  }

  /** Sends one message. The node gives all its requests the deadline of the first. */
  send(batch: readonly Pending[]): void {
    for (const pending of batch) {
      pending.stream = this;
      this.#pending.set((pending.id = ++this.#lastId), pending);
    }
    this.#write(toMessage(batch));
  }

  #write(request: pb.StreamRequest): void {
    const message = toBinary(pb.StreamRequestSchema, request);
    const frame = Buffer.allocUnsafe(HEAD_BYTES + message.length);
    frame[0] = 0;
    frame.writeUInt32BE(message.length, 1);
    frame.set(message, HEAD_BYTES);
    this.#http.write(frame);
    if ((this.#sentBytes += frame.length) > SENT_BYTES_MAX) this.retire();
  }

  /** The node drops a request that shares its run only with the stream. So that ends as soon as the others are answered. */
  abandon(pending: Pending, why: string): void {
    this.#pending.delete(pending.id);
    this.#abandoned = true;
    pending.reject(this.#line.lost(why));
    if (this.isBusy && this.#http.writable) this.#write(create(pb.StreamRequestSchema, { abandoned: [BigInt(pending.id)] }));
    this.retire();
  }

  /** Pings a silent node, and ends the stream if that has no answer. `elapsed` is in units of deadAfterMs. */
  checkNode(elapsed: number): void {
    // A ping cannot pass a long request that is still being sent.
    this.#silent = this.isBusy && !this.isBlocked ? this.#silent + elapsed : 0;
    if (this.#silent > SILENT_MAX) this.end(this.#line.lost("it has not answered a ping"));
    else if (this.#silent >= 1 && this.#http.writable) this.#write(create(pb.StreamRequestSchema));
  }

  /** Takes no more requests, and ends with its last answer. */
  retire(): void {
    this.#retired = true;
    if (!this.isBusy) this.#close();
  }

  /** Fails the requests that have no answer. */
  end(error: DiarchyError): void {
    this.#abandoned ||= this.isBusy;
    for (const pending of this.#pending.values()) pending.reject(error);
    this.#pending.clear();
    this.retire();
  }

  #close(): void {
    if (this.#ended) return;
    this.#ended = true;
    if (this.#abandoned) this.#http.close(http2.constants.NGHTTP2_CANCEL);
    else this.#http.end();
    this.#changed(this);
  }

  #onHeaders(headers: http2.IncomingHttpHeaders): void {
    const { ":status": http = 200, "grpc-status": grpc = "0" } = headers;
    if (Number(http) === 200 && grpc === "0") return;
    const metadata = new Headers(Object.entries(headers).map(([name, value]) => [name.replace(":", ""), String(value)]));
    this.#status = findTrailerError(metadata) ?? new ConnectError(`HTTP ${String(http)}`, codeFromHttpStatus(+http), metadata);
    if (Number(http) !== 200) this.#onEnd(); // a proxy's page follows
  }

  #onData(chunk: Buffer): void {
    if (this.#ended) return;
    this.#answered = true;
    this.#silent = 0;
    for (const message of this.#frames.after(chunk)) {
      const { runs, incarnation } = fromBinary(pb.StreamResponseSchema, message);
      for (const { history, outcomes } of runs) {
        for (const { id, failure, value, number, error, duplicate } of outcomes) {
          const pending = this.#pending.get(Number(id));
          this.#pending.delete(Number(id));
          const token = { history: new Uint8Array(history), number };
          if (failure) pending?.reject(this.#line.failure(failure));
          else pending?.resolve({ value: new Uint8Array(value), token, error, duplicate });
        }
      }
      this.#line.noteIncarnation(incarnation);
    }
    if (this.#retired) this.retire();
  }

  #onEnd(): void {
    if (!this.isBusy) return this.retire();
    if (!this.#status) return this.end(this.#line.lost("the call has ended"));
    const error = this.#line.explain(this.#status);
    // A status without a node's error may be a proxy's. Once that may have let requests through, it proves nothing.
    const mayHavePassed = this.#answered || (this.#lastId > 1 && OF_A_MESSAGE.has(error.code));
    const refused = REFUSALS.has(error.code) && (!mayHavePassed || this.#status.details.length > 0);
    this.end(refused || error.happened === "maybe" ? error : this.#line.lost(error.message));
  }
}

function lengthOf(head: Buffer): number {
  const length = head.readUInt32BE(1);
  if (head[0] !== 0 || length > ANSWER_BYTES_MAX) throw new RangeError("it is no plain message of gRPC");
  return length;
}

/** Adjacent requests of one session share a run. The messages are literals, because `create` is slow. */
function toMessage(batch: readonly Pending[]): pb.StreamRequest {
  const runs: pb.Run[] = [];
  let run: pb.Run | undefined;
  for (const { request, id, traceparent } of batch) {
    const { group, data, noForward, session = NO_SESSION } = request;
    if (run?.session !== session || run.noForward !== noForward) {
      run = { $typeName: "diarchy.v1.Run", group, session, ackedBelow: 0n, noForward, proposals: [], reads: [], timeoutMs: 0 };
      runs.push(run);
    }
    if (request.session) {
      run.ackedBelow = request.ackedBelow; // it only grows, and not beyond a command that waits
      const { seq, idempotencyKey = "" } = request;
      run.proposals.push({ $typeName: "diarchy.v1.Proposal", id: BigInt(id), seq, data, idempotencyKey, traceparent });
    } else {
      const after = request.after && ({ $typeName: "diarchy.v1.Token", ...request.after } as const);
      run.reads.push({
        $typeName: "diarchy.v1.Read",
        id: BigInt(id),
        consistency: request.consistency,
        data,
        after,
        traceparent,
      });
    }
  }
  const timeoutMs = Math.max(Math.ceil(batch[0]!.deadline - performance.now()), 1);
  return { $typeName: "diarchy.v1.StreamRequest", runs, timeoutMs, abandoned: [] };
}
