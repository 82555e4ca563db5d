// Keys that the suite for all clients cannot express, and a cluster that confirms the feature late.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Client } from "diarchy";

import { checkKey, requireKeys } from "../src/client/idempotency.js";
import { Attempts } from "../src/client/retry.js";
import { Session } from "../src/client/session.js";
import { Limit } from "../src/client/waiting.js";

test("a key is text", () => {
  assert.equal(checkKey({ idempotencyKey: "\u{1f511}" }), "\u{1f511}");
  assert.throws(() => checkKey({ idempotencyKey: "\ud83d" }), /must be UTF-8/);
  // @ts-expect-error a missing header
  assert.throws(() => checkKey({ idempotencyKey: null }), TypeError);
});

test("what belongs to a session takes no key", async () => {
  const [client, options] = [new Client("127.0.0.1:1"), { timeoutMs: 0, idempotencyKey: "k" }];
  const session = new Session(client.group("kv").route, new Set(), 1000);
  await assert.rejects(client.kv("kv").lock("l", options), /takes no idempotency key/);
  await assert.rejects(client.kv("kv").putInSession(session, "l", "", options), /takes no idempotency key/);
});

test("the feature must be confirmed once", async (t) => {
  const { route } = new Client("127.0.0.1:1").group("kv");
  const features: string[] = [];
  t.mock.method(Attempts.prototype, "ask", () => Promise.resolve({ features }));
  await assert.rejects(requireKeys(route, new Limit(10)), { code: "unsupported", happened: "no" });
  features.push("idempotency_keys");
  await requireKeys(route, new Limit(60_000));
  await requireKeys(route, new Limit(0));
});
