// How commands and queries travel, against a server that the test controls.

import assert from "node:assert/strict";
import { getEventListeners, on, once } from "node:events";
import http2 from "node:http2";
import type { AddressInfo } from "node:net";
import { test, type TestContext } from "node:test";

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { setTrailerStatus } from "@connectrpc/connect/protocol-grpc";

import { DiarchyError } from "diarchy";

import type { Cluster } from "../src/client/cluster.js";
import { Link, NodeError } from "../src/client/link.js";
import { Attempts, tellsMore } from "../src/client/retry.js";
import { Limit } from "../src/client/waiting.js";
import { Frames } from "../src/frames.js";
import * as pb from "../src/gen/diarchy_pb.js";

const GRPC = { "content-type": "application/grpc" };
const SESSION = new Uint8Array(16);

/** The node's end of a stream. It reads only when it is asked to. */
class NodeStream {
  readonly #frames = new Frames(5, (head) => head.readUInt32BE(1));
  readonly #messages: Buffer[] = [];
  readonly closed: Promise<unknown>;

  constructor(readonly http: http2.ServerHttp2Stream) {
    this.closed = new Promise((resolve) => http.on("error", () => {}).on("close", resolve));
  }

  async receive(): Promise<pb.StreamRequest> {
    while (this.#messages.length === 0) {
      const chunk = this.http.read() as Buffer | null;
      if (chunk) this.#messages.push(...this.#frames.after(chunk));
      else await once(this.http, "readable");
    }
    return fromBinary(pb.StreamRequestSchema, this.#messages.shift()!);
  }

  /** Answers each with the first bytes of its data. */
  answer(...requests: { id: bigint; data: Uint8Array }[]): void {
    const outcomes = requests.map(({ id, data }) => ({ id, value: data.subarray(0, 8) }));
    const message = toBinary(pb.StreamResponseSchema, create(pb.StreamResponseSchema, { runs: [{ outcomes }] }));
    const head = Buffer.alloc(5);
    head.writeUInt32BE(message.length, 1);
    this.write(Buffer.concat([head, message]));
  }

  async answerNext(): Promise<number> {
    const requests = requestsOf(await this.receive());
    this.answer(...requests);
    return requests.length;
  }

  write(bytes: Buffer): void {
    if (!this.http.headersSent) this.http.respond(GRPC, { waitForTrailers: true });
    this.http.write(bytes);
  }

  /** Without a code, the status is like a proxy's. */
  end(status: Code, code?: string): void {
    const details = code ? [{ desc: pb.ErrorSchema, value: { code } }] : [];
    const trailers = Object.fromEntries(setTrailerStatus(new Headers(), new ConnectError("no", status, {}, details)));
    if (this.http.headersSent) this.http.on("wantTrailers", () => this.http.sendTrailers(trailers)).end();
    else this.http.respond({ ...GRPC, ...trailers }, { endStream: true });
  }
}

function requestsOf({ runs }: pb.StreamRequest) {
  return runs.flatMap((run) => [...run.proposals, ...run.reads]);
}

async function start(t: TestContext) {
  const server = http2.createServer();
  const streams = on(server, "stream") as AsyncIterator<http2.ServerHttp2Stream[], never>;
  await once(server.listen(0, "127.0.0.1"), "listening");
  const link = new Link(`127.0.0.1:${(server.address() as AddressInfo).port}`, undefined, {});
  link.settle();
  t.after(() => {
    link.fail(new DiarchyError("the test is over", "closed"));
    server.close();
  });
  let seq = 0n;
  /** Resolves to the answer's text, or to the error's code and `happened`. */
  const send = (text: string, { group = "g", timeoutMs = 60_000, signal = undefined as AbortSignal | undefined } = {}) =>
    link
      .send({ group, data: Buffer.from(text), noForward: true, session: SESSION, seq: ++seq, ackedBelow: 1n }, timeoutMs, signal)
      .then(
        ({ value }) => Buffer.from(value).toString(),
        ({ code, happened }: DiarchyError) => `${code} ${happened}`,
      );
  /** Sends far more than a stream takes before the node reads. */
  const flood = (options?: Parameters<typeof send>[1]) => Array.from({ length: 100 }, () => send("x".repeat(30_000), options));
  return { link, send, flood, accept: async () => new NodeStream((await streams.next()).value[0]!) };
}

test("requests that wait share a message, and are answered in any order", async (t) => {
  const { link, send, accept } = await start(t);
  const { signal } = new AbortController();
  const [a, b] = [send("a", { signal }), send("b", { signal })];
  const query = { group: "g", data: Buffer.from("c"), noForward: true, consistency: pb.Consistency.STALE, after: undefined };
  const c = link.send(query, 60_000);
  const stream = await accept();
  const [first, ...others] = requestsOf(await stream.receive());
  stream.answer(...others);
  assert.equal(await b, "b");
  assert.equal((await c).value.buffer.byteLength, 1);
  stream.answer(first!);
  assert.equal(await a, "a");
  assert.equal(getEventListeners(signal, "abort").length, 0);
});

test("the node learns the deadline of each request", async (t) => {
  const { send, accept } = await start(t);
  for (const timeoutMs of [600_000, 60_000]) void send("a", { timeoutMs });
  const stream = await accept();
  const [long, short] = [await stream.receive(), await stream.receive()];
  assert(long.timeoutMs > 60_000 && short.timeoutMs <= 60_000);
});

test("the node hears of a request that is aborted", async (t) => {
  const { send, accept } = await start(t);
  const stop = new AbortController();
  void send("aborted", { signal: stop.signal });
  void send("other");
  const stream = await accept();
  const [aborted] = requestsOf(await stream.receive());
  stop.abort();
  assert.deepEqual((await stream.receive()).abandoned, [aborted!.id]);
});

test("a rejection is final if its pause does not fit, and leaves an earlier doubt", async () => {
  const busy = (retryAfterMs: number) =>
    new NodeError(create(pb.ErrorSchema, { code: "busy", happened: pb.Happened.NO, retryAfterMs }));
  const errors = [new DiarchyError("", "outcome_unknown", { happened: "maybe" }), busy(1), busy(40_000)];
  const link = { ask: () => Promise.reject(errors.shift() ?? new Error("one attempt too many")) };
  const cluster = { isUsable: () => true, after: () => "", connect: () => link } as unknown as Cluster;
  const attempts = new Attempts({ cluster, group: "g", address: "" }, new Limit(60_000, undefined), { writes: true });
  await assert.rejects(
    attempts.ask(() => Promise.resolve()),
    { code: "busy", happened: "maybe" },
  );
  assert.equal(errors.length, 0);
});

test("a rejection near the deadline is final", async (t) => {
  const errors = [new NodeError(create(pb.ErrorSchema, { code: "busy", happened: pb.Happened.NO, retryAfterMs: 1 }))];
  const link = { ask: () => Promise.reject(errors.shift() ?? new Error("one attempt too many")) };
  const cluster = { isUsable: () => true, after: () => "", connect: () => link } as unknown as Cluster;
  const limit = new Limit(10_000);
  t.mock.getter(limit, "leftMs", () => 625);
  const attempts = new Attempts({ cluster, group: "g", address: "" }, limit, { writes: true });
  await assert.rejects(
    attempts.ask(() => Promise.resolve()),
    { code: "busy", happened: "no" },
  );
});

test("a group that is not read, or a long command, holds up no other", async (t) => {
  const { send, flood, accept } = await start(t);
  void flood({ group: "slow" });
  await accept();
  void send("x".repeat(1 << 20));
  await accept();
  const short = send("short");
  await (await accept()).answerNext();
  assert.equal(await short, "short");
});

test("what a broken stream has not taken has not happened", async (t) => {
  const { flood, accept } = await start(t);
  const all = flood();
  (await accept()).http.session!.destroy();
  const ends = await Promise.all(all);
  assert.equal(ends[0], "outcome_unknown maybe");
  assert.deepEqual(new Set(ends.slice(20)), new Set(["unavailable no"]));
});

test("a link that is given up fails what is sent, and what is queued", async (t) => {
  const { link, send, accept } = await start(t);
  const sent = send("sent");
  await accept();
  const queued = send("queued");
  link.fail(new DiarchyError("", "closed"));
  assert.deepEqual([await sent, await queued], ["outcome_unknown maybe", "closed no"]);
});

test("a request that ends in its queue is never sent", async (t) => {
  const { send, flood, accept } = await start(t);
  const stop = new AbortController();
  const aborted = send("aborted", { signal: stop.signal });
  stop.abort();
  void flood();
  assert.deepEqual([await aborted, await send("late", { timeoutMs: 1 })], ["deadline no", "deadline no"]);
  assert.equal(requestsOf(await (await accept()).receive())[0]!.data.length, 30_000);
});

test("a blocked stream goes on when the node reads, and none carries 1 MiB", async (t) => {
  const { flood, accept } = await start(t);
  const all = flood();
  const counts: number[] = [];
  void (async () => {
    for (;;) {
      const [stream, i] = [await accept(), counts.push(0) - 1];
      void (async () => {
        for (;;) counts[i] = (await stream.answerNext()) + counts[i]!;
      })().catch(() => {});
    }
  })();
  assert.deepEqual(new Set(await Promise.all(all)), new Set(["xxxxxxxx"]));
  assert(Math.max(...counts) * 30_000 < 1 << 20);
});

test("an abandoned request is cancelled once the others have their answers", async (t) => {
  const { send, accept } = await start(t);
  const stop = new AbortController();
  const [aborted, other] = [send("aborted", { signal: stop.signal }), send("other")];
  const stream = await accept();
  const requests = requestsOf(await stream.receive());
  stop.abort();
  assert.equal(await aborted, "outcome_unknown maybe");
  const next = send("next");
  await (await accept()).answerNext();
  stream.answer(...requests);
  assert.deepEqual([await other, await next], ["other", "next"]);
  stream.http.resume();
  await stream.closed;
  assert.equal(stream.http.rstCode, http2.constants.NGHTTP2_CANCEL);
});

test("a stream serves one request after another, and ends when it is idle", async (t) => {
  const { send, accept } = await start(t);
  const first = send("first");
  const stream = await accept();
  await stream.answerNext();
  const second = first.then(() => send("second"));
  await stream.answerNext();
  assert.equal(await second, "second");
  await once(stream.http.resume(), "end");
});

test("only a refusal proves that the requests of an ended stream have not happened", async (t) => {
  const { send, accept } = await start(t);
  const maybe = "outcome_unknown maybe";
  const cases: [string, (stream: NodeStream) => void][] = [
    ["unauthenticated no", (s) => s.end(Code.Unauthenticated)],
    ["other_cluster no", (s) => s.end(Code.Unavailable, "other_cluster")],
    ["stopped no", (s) => (s.answer(), s.end(Code.Unavailable, "stopped"))],
    ["denied no", (s) => (s.http.respond({ ":status": 403 }), s.http.end("<html>"))],
    [maybe, (s) => (s.answer(), s.end(Code.Unauthenticated))],
    [maybe, (s) => s.end(Code.Internal, "internal")],
    [maybe, (s) => s.end(Code.Unavailable)],
    [maybe, (s) => s.http.respond({ ":status": 502 }, { endStream: true })],
    [maybe, (s) => s.http.respond({ ...GRPC, "grpc-status": 0 }, { endStream: true })],
    [maybe, (s) => s.http.respond({ ...GRPC, "grpc-status": 3, "grpc-message": "%" }, { endStream: true })],
    [maybe, (s) => s.http.close(http2.constants.NGHTTP2_ENHANCE_YOUR_CALM)],
    [maybe, (s) => s.write(Buffer.from("<html>"))],
    [maybe, (s) => s.write(Buffer.of(0, 0, 0, 0, 1, 0xff))],
  ];
  for (const [expected, end] of cases) {
    const answer = send("a");
    end(await accept());
    assert.equal(await answer, expected, end.toString());
  }
});

test("a proxy that refuses one message may have passed earlier ones on", async (t) => {
  const { send, accept } = await start(t);
  for (const status of [Code.ResourceExhausted, Code.InvalidArgument]) {
    const first = send("first");
    const stream = await accept();
    await stream.receive();
    const second = send("second");
    await stream.receive();
    stream.end(status);
    assert.deepEqual([await first, await second], ["outcome_unknown maybe", "outcome_unknown maybe"]);
  }
  const alone = send("alone");
  (await accept()).end(Code.ResourceExhausted);
  assert.equal(await alone, "too_large no");
});

test("requests leave although a test has replaced the timers", async (t) => {
  const { send, accept } = await start(t);
  t.mock.timers.enable({ apis: ["setImmediate"] });
  const answer = send("a", { timeoutMs: 10_000 });
  void accept().then((stream) => stream.answerNext());
  assert.equal(await answer, "a");
});

test("a node that answers neither requests nor pings is left", async (t) => {
  const { link, send } = await start(t);
  void send("a");
  await assert.rejects(link.attend(40), /has not answered a ping/);
});

test("a redirect does not hide why the time ran out", () => {
  const said = (code: string, leader = "") => new NodeError(create(pb.ErrorSchema, { code, leader }));
  const [redirect, deadline, busy] = [said("not_leader", "n2"), said("deadline"), said("busy")];
  const cause = (...errors: DiarchyError[]) => errors.reduce((earlier, error) => (tellsMore(error, earlier) ? error : earlier));
  assert.equal(cause(redirect, deadline, redirect), deadline);
  assert.equal(cause(redirect, busy, deadline), busy);
  assert.equal(cause(busy, new DiarchyError("away", "unavailable")), busy);
});
