// The client's own interface, on a node with the groups "kv" and "desk". sdks/suite/typescript_test.go starts that.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { after, beforeEach, suite, test } from "node:test";
import { setTimeout as delay } from "node:timers/promises";
import { promisify } from "node:util";

import { transformSync } from "esbuild";

import { Client, DiarchyError, If, Op } from "diarchy";

import { Link } from "../src/client/link.js";
import type { Command } from "../src/client/stream.js";

const address = process.env.DIARCHY_TEST_NODE ?? "";

suite("on a node", { skip: !address && "needs a node", timeout: 120_000 }, () => {
  const client = new Client(address, { timeoutMs: 60_000 });
  const [kv, desk] = [client.kv("kv"), client.group("desk")];
  const WAIT = '"wait"';
  beforeEach(() => untilWaiting(0));
  after(() => client.close());

  async function untilWaiting(calls: number) {
    while (((await desk.query()).json<{ Waiting?: unknown[] }>().Waiting?.length ?? 0) !== calls) await delay(10);
  }

  /** Runs a program beside the node, and returns what it has printed once it has ended by itself. */
  async function run(program: string) {
    const source = program.replace('"diarchy"', '"./src/index.ts"').replace("127.0.0.1:7960", address).replace("kv-vsr", "kv");
    const flags = ["--import", "tsx", "--input-type", "module", "--eval", transformSync(source, { target: "node20" }).code];
    return promisify(execFile)(process.execPath, flags, { timeout: 60_000 });
  }

  test("many requests at once share a signal", async (t) => {
    const [{ signal }, warnings] = [new AbortController(), t.mock.method(process, "emitWarning")];
    const outcomes = await Promise.all(Array.from({ length: 700 }, () => kv.add("many", 1, { signal })));
    assert.equal(new Set(outcomes.map((outcome) => outcome.number)).size, 700);
    const items = await Promise.all(Array.from({ length: 1100 }, () => kv.get("many", { signal })));
    assert.deepEqual(new Set(items.map((item) => item?.revision)).size, 1);
    assert.equal(warnings.mock.callCount(), 0);
  });

  test("a silence replaces the connection and the session, except for commands in flight", async (t) => {
    const waiting = desk.propose(WAIT);
    await untilWaiting(1);
    const sent = t.mock.method(Link.prototype, "send");
    const route = async () => {
      await desk.propose('"who"');
      const call = sent.mock.calls.at(-1)!;
      return { link: call.this, session: (call.arguments[0] as Command).session };
    };
    const [before, later] = [await route(), Date.now() + 30_000];
    t.mock.method(Date, "now", () => later);
    const thawed = await route();
    assert.notEqual(thawed.link, before.link);
    assert.notDeepEqual(thawed.session, before.session);
    assert.deepEqual((await route()).session, thawed.session);
    await desk.propose('"all"');
    assert.match((await waiting).text(), /done/);
  });

  test("a dropped client disconnects", async () => {
    await run(`
      import http2 from "node:http2";
      import v8 from "node:v8";
      import vm from "node:vm";
      import { Client } from "diarchy";
      v8.setFlagsFromString("--expose-gc");
      const [{ connect }, connections, gc] = [http2, [], vm.runInNewContext("gc")];
      http2.connect = (...args) => (connections[connections.length] = connect(...args));
      await (async () => void (await new Client("127.0.0.1:7960", { timeoutMs: 60_000 }).kv("kv").add("dropped")))();
      const timer = setInterval(() => (connections[0].destroyed ? clearInterval(timer) : gc()), 50);
    `);
  });

  test("keys", async () => {
    const key = Uint8Array.of(0x6f, 0xff);
    await kv.put(key, Buffer.from("a"), { ttlMs: 3_600_000 });
    const written = await kv.append(key, "b");
    const item = await kv.get(key, { consistency: "stale", after: written.token });
    assert.deepEqual([item?.keyBytes, item?.text(), written.number, item!.expires! > new Date()], [key, "ab", 2n, true]);
    assert((await kv.transact([If.exists(key)], [])).ok);
    const outcome = await kv.transact([If.absent(key)], [], [Op.get(key), Op.delete(key)]);
    assert.deepEqual([outcome.ok, outcome.results[0]?.item, await kv.get(key)], [false, item, undefined]);
    assert.equal((await kv.add("least", -(2n ** 63n))).number, -(2n ** 63n));
  });

  test("a command is what it was at the call", async () => {
    const command = Buffer.from('"who"');
    const answer = desk.propose(command);
    command.fill(0);
    assert.equal((await answer).json(), "");
  });

  test("a key ends with its session", async () => {
    const changes = kv.watch("here", { after: "now" });
    assert.equal((await changes.next()).value?.kind, "progress");
    {
      await using session = await client.group("kv").openSession({ ttlMs: 3_600_000 });
      await kv.putInSession(session, "here", "");
      for await (const change of changes) if (change.kind === "written") break;
    }
    assert.equal(await kv.get("here"), undefined);
  });

  test("a signal ends requests and streams", async () => {
    const aborted = { name: "AbortError", happened: "no", cause: "enough" };
    await assert.rejects(kv.put("never", "", { signal: AbortSignal.abort("enough") }), aborted);
    assert.equal(await kv.get("never"), undefined);
    const stop = new AbortController();
    const streams = [desk.events("none", { progress: true, signal: stop.signal }), kv.watch("none", { signal: stop.signal })];
    for (const stream of streams) await stream.next();
    const ends = streams.map((stream) => assert.rejects(stream.next(), aborted));
    stop.abort("enough");
    await Promise.all(ends);
  });

  test("an aborted call is given up", async () => {
    await using session = await desk.openSession({ ttlMs: 3_600_000 });
    const stop = new AbortController();
    const ended = assert.rejects(session.propose(WAIT, { signal: stop.signal }), { name: "AbortError" });
    await untilWaiting(1);
    stop.abort();
    await ended;
    await untilWaiting(0);
    assert(session.alive);
  });

  test("a call is given up if it is aborted before its receipt", async (t) => {
    await using session = await desk.openSession({ ttlMs: 3_600_000 });
    const stop = new AbortController();
    const send = t.mock.method(Link.prototype, "send", async function (this: Link, ...args: Parameters<Link["send"]>) {
      send.mock.restore();
      await this.send(...args);
      stop.abort();
      throw new DiarchyError("the receipt is lost", "outcome_unknown", { happened: "maybe" });
    });
    await assert.rejects(session.propose(WAIT, { signal: stop.signal }), { name: "AbortError", happened: "maybe" });
    await untilWaiting(0);
  });

  test("a lock fences, and knows of a blocked event loop", async (t) => {
    const options = { ttlMs: 3_600_000 };
    const lock = await kv.lock("fence", options);
    assert((await kv.transact([lock.condition], [])).ok);
    await assert.rejects(kv.lock("fence", { ...options, signal: AbortSignal.timeout(100) }), { name: "AbortError" });
    const later = performance.now() + 3_300_000;
    const clock = t.mock.method(performance, "now", () => later);
    assert(!lock.held);
    clock.mock.restore();
    await Promise.all([lock.release(), lock.release()]);
    assert(lock.signal.aborted && !(await kv.transact([lock.condition], [])).ok);
    await using next = await kv.lock("fence", { waitMs: 60_000 });
    assert(next.token > lock.token);
  });

  test("close ends all that waits", async () => {
    const other = new Client(address, { timeoutMs: 60_000 });
    const streams = [other.group("desk").events("none", { progress: true }), other.kv("kv").watch("none")];
    for (const stream of streams) await stream.next();
    const waiting = [other.group("desk").propose(WAIT), ...streams.map((stream) => stream.next())];
    const codes = Promise.all(waiting.map((each) => each.catch((error: DiarchyError) => error.code)));
    await untilWaiting(1);
    await other.close();
    assert.deepEqual(await codes, ["session_expired", "closed", "closed"]);
    await assert.rejects(other.kv("kv").put("k", ""), { code: "closed", happened: "no" });
    await untilWaiting(0);
  });

  test("an idle client lets its process end", async () => {
    const program = `import { Client } from "diarchy";
      const kv = new Client("127.0.0.1:7960").kv("kv");
      await kv.put("idle", "");
      for await (const change of kv.watch("none")) { console.log(change.kind); break; }`;
    assert.deepEqual(await run(program), { stdout: "progress\n", stderr: "" });
  });

  test("the manual's first program runs", async () => {
    const page = readFileSync(new URL("../../../docs/developing/typescript-client.md", import.meta.url), "utf8");
    assert.deepEqual(await run(/```ts\n(.*?)```/s.exec(page)![1]!), { stdout: "ten\n", stderr: "" });
  });
});
