// What needs no node. live.test.ts has the rest of what the suite for all clients cannot see.

import assert from "node:assert/strict";
import { getEventListeners, once } from "node:events";
import { readFileSync } from "node:fs";
import http2 from "node:http2";
import net, { type AddressInfo, createServer } from "node:net";
import { test, type TestContext } from "node:test";
import tls, { createSecureContext } from "node:tls";

import { Client, DiarchyError, If, Op } from "diarchy";

import { Cluster } from "../src/client/cluster.js";
import { Code, pack, Reader } from "../src/client/encoding.js";
import { parse, stringify } from "../src/client/json.js";
import { Link } from "../src/client/link.js";
import { AFTER_PAUSE, BRIEFLY, ELSEWHERE } from "../src/client/retry.js";
import { Limit, onAbort, Places, within } from "../src/client/waiting.js";
import { Watch } from "../src/client/watch.js";

test("retries follow the table of errors", () => {
  const page = readFileSync(new URL("../../../docs/reference/errors.md", import.meta.url), "utf8");
  const rows = [...page.matchAll(/^\| `(\w+)` \|(?:[^|]*\|){4} ([^|]*)/gm)];
  for (const [rule, codes] of Object.entries({ "at the leader": ELSEWHERE, "after a pause": AFTER_PAUSE, "for 2 s": BRIEFLY })) {
    assert.deepEqual(new Set(rows.filter((row) => row[2]!.includes(rule)).map((row) => row[1])), codes);
  }
});

test("another machine's answer is only an error", () => {
  let seed = 1;
  const draw = (n: number) => (seed = (seed * 48271) % 0x7fffffff) % n;
  for (let i = 0; i < 5000; i++) {
    const code: Code = Code.Get + draw(4);
    const data = Uint8Array.of(code, ...Array.from({ length: draw(30) }, () => [0, 1, 1, 2, 7, 255][draw(6)]!));
    try {
      if (code === Code.Watch) new Watch("", false, "now").advance(data, new Uint8Array(16));
      else if (code === Code.List) new Reader(data).page();
      else new Reader(data).outcome({ history: data, number: 0n }, code);
    } catch (error) {
      assert(error instanceof DiarchyError, error as Error);
    }
  }
});

test("numbers have up to 64 bits, and items share no memory with their page", () => {
  const numbers = Array.from({ length: 64 }, (_, bits) => [1n << BigInt(bits), (2n << BigInt(bits)) - 1n]).flat();
  const page = pack(...numbers, Buffer.from("é"), Buffer.from("value"), 7, 0);
  const reader = new Reader(page);
  for (const number of numbers) assert.equal(reader.unsigned(), number);
  const item = reader.item();
  page.fill(0);
  assert.deepEqual([item.key, item.keyBytes.length, item.text(), item.revision, item.expires], ["é", 2, "value", 7n, undefined]);
  assert.throws(() => new Reader(Uint8Array.of(...Array<number>(9).fill(0xff), 2)).unsigned(), DiarchyError);
});

test("JSON keeps integers of 64 bits", () => {
  const digits = "18446744073709551615";
  const value = { max: BigInt(digits), min: -(2n ** 63n), safe: 2 ** 53 - 1, real: 0.1234567890123456, text: `\\"${digits}\\` };
  assert.match(stringify(value), /^{"max":18446744073709551615,"min":-9223372036854775808,/);
  assert.deepEqual(parse(stringify(value)), value);
  assert.equal(stringify([Buffer.from("a"), new Map([["k", new Set([1n])]])]), '["YQ==",{"k":[1]}]');
});

test("a token stays on this computer without TLS", () => {
  for (const given of ["a:1", "192.0.2.1:1", "127.0.0.1.example:1", "localhost:1,a:1", "http://localhost:1,a:1"]) {
    assert.throws(() => new Client(given, { token: "t" }), /token is not sent.*http:/);
  }
  assert.throws(() => new Client("http://a:1", { tls: true }), /http:/);
  for (const [given, options, follows] of [
    ["127.0.0.2:1,[::1]:1,localhost:1", { token: "t" }, false],
    ["http://127.0.0.1:1", { token: "t" }, false],
    ["http://a:1,b:1", { token: "t" }, true],
    ["a:1", { token: "t", tls: true }, true],
    ["a:1", {}, true],
  ] as const) {
    const cluster = new Cluster(given, options);
    cluster.learn("192.0.2.1:1");
    cluster.learn("127.0.0.3:1");
    assert.deepEqual([cluster.isUsable("192.0.2.1:1"), cluster.isUsable("127.0.0.3:1")], [follows, true], given);
  }
});

test("wrong arguments are refused before anything is sent", async () => {
  for (const address of ["no port", "ftp://a:1", "a:99999", "a:1,b", []]) assert.throws(() => new Client(address), /host:port/);
  assert.throws(() => new Client("a:1", "b:1" as never), /one array/);
  assert.throws(() => new Client("a:1", { token: "secret\n" }), /line break/);
  assert.throws(() => new Client("a:1", { tls: { ca: "ca.pem" } }), /not its path/);
  assert.throws(() => Op.put("k", 5 as never), /not 5/);
  assert.throws(() => Op.put("k", "", { ttlMs: 0 }), /ttlMs/);
  assert.throws(() => Op.add("k", 2n ** 63n), /64 bits/);
  assert.throws(() => Op.add("k", 2 ** 53), /bigint/);
  assert.throws(() => If.revision("k", -1), /64 bits/);

  const client = new Client("a:1, [::1]:2");
  await client.close(); // so whatever passes the checks fails with another error
  const [group, kv] = [client.group("g"), client.kv("g")];
  await assert.rejects(group.propose(undefined), /not undefined/);
  await assert.rejects(group.propose({ count: NaN }), /no NaN/);
  await assert.rejects(group.propose("", { timeoutMs: NaN }), /timeoutMs/);
  await assert.rejects(group.propose("", { signal: new AbortController() as never }), /pass its signal/);
  await assert.rejects(group.query("", { consistency: "strong" as never }), /linearizable/);
  await assert.rejects(group.query("", { after: 5n as never }), /token of a result/);
  await assert.rejects(group.query("", { after: { history: new Uint8Array(16), number: -1n } }), /token of a result/);
  await assert.rejects(kv.lock("k", { ttlMs: 15 }), /milliseconds, 1000 to/);
  await assert.rejects(kv.transact([Op.get("k")] as never, []), /array of If/);
  for (const after of ["1.ab", "", "x", "1.00000000ff", "1.00000000000000", "9".repeat(20)]) {
    await assert.rejects(kv.watch("", { after }).next(), /no position/);
  }
});

test("a caller that stops waiting takes no place", async () => {
  const [places, leaving] = [new Places(1), new AbortController()];
  await places.take(new Limit(0), "");
  const [first, second] = [places.take(new Limit(Infinity, leaving.signal), ""), places.take(new Limit(60_000), "")];
  leaving.abort("enough");
  await assert.rejects(first, { name: "AbortError", happened: "no", cause: "enough" });
  places.give();
  await second;
  await assert.rejects(places.take(new Limit(0), "all were taken"), /ran out while all were taken/);
});

test("a wait may be longer than a timer of Node", async () => {
  assert.equal(await within(new Promise((resolve) => setTimeout(resolve, 20, "done")), 2 ** 32), "done");
});

test("a signal has a listener only while something waits for it", () => {
  const stop = new AbortController();
  const undo = [1, 2].map(() => onAbort(stop.signal, () => assert.fail()));
  const listeners = () => getEventListeners(stop.signal, "abort").length;
  assert.deepEqual([listeners(), ...undo.map((each) => (each(), listeners()))], [1, 1, 0]);
  let heard = 0;
  onAbort(stop.signal, () => heard++);
  undo[0]!();
  stop.abort();
  assert.equal(heard, 1);
});

async function linkTo(
  t: TestContext,
  serve: (stream: http2.ServerHttp2Stream, path?: string) => void,
  host = "127.0.0.1",
): Promise<Link> {
  const server = http2.createServer().on("stream", (stream, headers) =>
    serve(
      stream.on("error", () => {}),
      headers[":path"],
    ),
  );
  await once(server.listen(0, "127.0.0.1"), "listening");
  const link = new Link(`${host}:${(server.address() as AddressInfo).port}`, undefined, {});
  t.after(() => {
    link.fail(new DiarchyError("the test is over", "closed"));
    server.close();
  });
  return link;
}

function respond(stream: http2.ServerHttp2Stream, status: number): void {
  stream.respond({ "content-type": "application/grpc", "grpc-status": status }, { endStream: true });
}

test("only an answer proves that nothing has happened", async (t) => {
  await assert.rejects((await linkTo(t, (stream) => respond(stream, 8))).greet(60_000), { code: "too_large", happened: "no" });
  const broken = await linkTo(t, (stream) => stream.close(http2.constants.NGHTTP2_ENHANCE_YOUR_CALM));
  await assert.rejects(broken.greet(60_000), { code: "outcome_unknown", happened: "maybe" });
});

test("an address need not be spelled as a URL would", async (t) => {
  const link = await linkTo(t, (stream) => respond(stream, 16), "LocalHost");
  await assert.rejects(link.greet(60_000), { code: "unauthenticated" });
});

test("a link is spent before its connection runs out of stream ids", async (t) => {
  const connect = t.mock.method(http2, "connect");
  const link = await linkTo(t, (stream) => respond(stream, 16));
  const isSpentAfterCall = () => link.greet(60_000).catch(() => link.isSpent);
  link.settle();
  assert.equal(await isSpentAfterCall(), false);
  (connect.mock.calls[0]!.result as http2.ClientHttp2Session & { setNextStreamID(id: number): void }).setNextStreamID(
    2 ** 31 - 9,
  );
  assert.equal(await isSpentAfterCall(), true);
});

test("a link that is given up stops connecting", async (t) => {
  const { address } = await linkTo(t, () => {});
  const connects = [t.mock.method(net, "connect"), t.mock.method(tls, "connect")];
  for (const context of [undefined, createSecureContext()]) new Link(address, context, {}).fail(new DiarchyError("", "closed"));
  for (const connect of connects) assert(connect.mock.calls[0]!.result!.destroyed);
});

test("a node is left only when it answers no more pings", async (t) => {
  let pings = 0;
  const link = await linkTo(t, (stream, path) => path?.includes("Health") && ++pings <= 3 && respond(stream, 0));
  link.greet(60_000).catch(() => {});
  const left = assert.rejects(link.attend(400), /has not answered a ping/);
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1000); // a blocked event loop is not the node's silence
  await left;
  assert.equal(pings, 4);
});

test("the error for another kind of port names the likely mistake", async (t) => {
  const server = createServer((socket) =>
    socket.on("error", () => {}).once("data", () => socket.end("HTTP/1.1 400 Bad\r\n\r\n")),
  );
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close());
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  await assert.rejects(new Link(address, undefined, {}).greet(60_000), /Does it need TLS/);
  await assert.rejects(new Link(address, createSecureContext(), {}).greet(60_000), /does not speak TLS/);
});
