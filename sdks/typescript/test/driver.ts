// The TypeScript client in the suite for all clients. sdks/suite/driver_test.go has the protocol.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { inspect } from "node:util";

import { type Change, Client, DiarchyError, If, type Lock, Op, type Progress, type TopicEvent } from "diarchy";
import { type Batch, ConsumerRewound, type Group } from "diarchy";

type Settings = { addresses: string[]; dead_after: number } & Record<"token" | "ca" | "cert" | "key" | "zone", string>;
type Request = Record<"op" | "group" | "name" | "key" | "value" | "expect" | "after", string> &
  Record<"id" | "number" | "timeout" | "wait" | "ttl", number> & { idempotency: string | null };

const locks = new Map<string, Lock>();
const streams = new Map<string, AsyncIterator<TopicEvent | Change | Progress, void>>();
const sinks = new Map<string, { loop: AsyncGenerator<Batch, void>; batch?: Batch; stored?: string }>();

async function serve(client: Client, r: Request): Promise<object | void> {
  const [group, kv] = [client.group(r.group), client.kv(r.group)];
  const limit = { timeoutMs: r.timeout * 1000 };
  const write = { ...limit, idempotencyKey: r.idempotency ?? undefined };
  const [waitMs, after] = [r.wait * 1000 || undefined, r.after || undefined];
  switch (r.op) {
    case "put":
    case "cas":
      return { number: (await kv.put(r.key, r.value, { ...write, revision: r.op === "cas" ? r.number : undefined })).revision };
    case "get": {
      const item = await kv.get(r.key, limit);
      return { value: item?.text(), number: item?.revision };
    }
    case "delete":
      return void (await kv.delete(r.key, write));
    case "add": {
      const { number, duplicate } = await kv.add(r.key, r.number, write);
      return { number, duplicate };
    }
    case "swap":
      return { ok: (await kv.transact([If.value(r.key, r.expect)], [Op.put(r.key, r.value)], [], write)).ok };
    case "list": {
      const keys = [];
      for await (const item of kv.items(r.key, limit)) keys.push(item.key);
      return { value: keys.join(" ") };
    }
    case "warm":
      return;
    case "create":
      return client.createGroupFrom(r.key, r.group, { ...limit, replicas: r.number });
    case "propose":
      return { value: (await group.propose(r.value, { ...write, waitMs })).text() };
    case "query":
      return { value: (await group.query(r.value, limit)).text() };
    case "lock":
    case "trylock": {
      const lock = await kv.lock(r.key, { ...limit, ttlMs: r.ttl * 1000, waitMs: r.op === "trylock" ? 0 : waitMs });
      locks.set(r.name, lock);
      assert(lock.held);
      return { number: lock.token };
    }
    case "interrupt": {
      const signal = AbortSignal.timeout(Math.ceil(r.wait * 1000));
      const lock = await kv.lock(r.key, { ttlMs: r.ttl * 1000, signal }).catch((error: unknown) => {
        if (!signal.aborted) throw error;
      });
      await lock?.release();
      return { ok: !!lock };
    }
    case "lost": {
      const lock = locks.get(r.name)!;
      if (!lock.signal.aborted) await once(lock.signal, "abort");
      return assert(!lock.held);
    }
    case "unlock":
      return locks.get(r.name)!.release();
    case "events":
      return void streams.set(r.name, group.events(r.key, { after, progress: true }));
    case "watch":
      return void streams.set(r.name, kv.watch(r.key, { after }));
    case "next": {
      const next = (await streams.get(r.name)!.next()).value!;
      if (next.kind === "progress") return next;
      const [key, value] = next.kind === "event" ? [next.topic, next.text()] : [next.item.key, next.item.text()];
      return { kind: next.kind, key, value, position: next.position };
    }
    default:
      return serveConsumer(group, r).catch((error: DiarchyError) => {
        assert.equal(error instanceof ConsumerRewound, error.code === "consumer_rewound");
        throw error;
      });
  }
}

async function serveConsumer(group: Group, r: Request): Promise<object | void> {
  const sink = sinks.get(r.name)!;
  switch (r.op) {
    case "create-consumer":
      return group.createConsumer(r.key, { topic: r.value, prefix: true });
    case "consumers":
      return { value: (await group.consumers()).map((c) => `${c.name}:${c.events}`).join(" ") };
    case "oldest":
      return { position: (await group.consumers()).find((c) => c.name === r.key)!.oldest };
    case "skip":
      return group.skipEvents(r.key, r.after);
    case "resume":
      return group.resumeConsumer(r.key, r.after);
    case "delete-consumer":
      return group.deleteConsumer(r.key);
    case "consume": {
      const undo = (previous: string, last: string): void => {
        if (r.expect === "undo" && sinks.get(r.name)!.stored === previous) sinks.get(r.name)!.stored = last;
      };
      const loop = group.consume(r.key, {
        ...(r.expect ? { undo } : {}),
        position: () => sinks.get(r.name)!.stored,
        maxEvents: r.number,
        leaseMs: r.ttl * 1000,
      });
      return void sinks.set(r.name, { loop });
    }
    case "batch":
      sink.stored = r.after;
      sink.batch = (await sink.loop.next()).value!;
      return { value: [...sink.batch].map((e) => e.text()).join(""), key: sink.batch.previous, position: sink.batch.last };
    case "ack":
      await sink.batch!.ack(r.after || undefined);
      return { ok: !sink.batch!.signal.aborted };
    case "leave":
      return void (await sink.loop.return());
  }
}

async function answer(client: Client, request: Request): Promise<void> {
  const reply = await serve(client, request).catch((error: unknown) =>
    error instanceof DiarchyError
      ? { ...error.toJSON(), index: error.index, duplicate: error.duplicate, position: error.lastEvent }
      : { code: "exception", message: inspect(error) },
  );
  console.log(JSON.stringify({ id: request.id, ...reply }, (_, v: unknown) => (typeof v === "bigint" ? Number(v) : v)));
}

function connect({ addresses, token, ca, cert, key, zone, dead_after }: Settings): Client {
  const tls = !!ca && { caFile: ca, certFile: cert, keyFile: key };
  return new Client(addresses, { token, tls, zone, timeoutMs: 60_000, deadAfterMs: dead_after * 1000 || undefined });
}

let client: Client | undefined;
for await (const line of createInterface(process.stdin)) {
  if (client) void answer(client, JSON.parse(line) as Request);
  else client = connect(JSON.parse(line) as Settings);
}
await client?.close(); // the process must now end by itself
