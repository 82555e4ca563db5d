import assert from "node:assert/strict";
import { test } from "node:test";

import { Replica } from "diarchy/plugin/testing";

import Queue from "./machine.js";

test("a job passes from worker to worker, and dies", () => {
  const replica = new Replica(Queue);
  const gone = replica.send({ take: {} }, "gone");
  const slow = replica.send({ take: {} }, "slow");
  const dying = replica.send({ take: {} }, "dying");
  replica.giveUp(gone);
  replica.propose({ put: { body: "a", tries: 2 } });
  replica.giveUp(slow); // too late, so it keeps the job
  assert.equal(slow.result().attempt, 1);
  replica.advance(29_999);
  assert(dying.waiting);
  replica.advance(1);
  assert.equal(dying.result().reason, "timed out");
  replica.end("dying");
  const topics = replica.events.map((event) => event.topic);
  assert.deepEqual(topics, ["ready", "taken", "ready", "taken", "dead"]);
});

test("the examples keep the invariant and survive snapshots", () => {
  new Replica(Queue, { quota: 2000 }).runExamples(500);
});
