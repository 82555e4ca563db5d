import assert from "node:assert/strict";
import { test } from "node:test";

import { Replica } from "diarchy/plugin/testing";

import Store from "./machine.js";

test("takes only what is there", () => {
  const replica = new Replica(Store);
  replica.propose({ add: { item: "apples", count: 3 } });
  assert.throws(() => replica.propose({ take: { item: "apples", count: 4 } }), /not enough/);
  replica.propose({ take: { item: "apples", count: 2 } });
  assert.equal(replica.query({ stock: { item: "apples" } }).count, 1);
});

test("the examples keep the invariant and survive snapshots", () => {
  new Replica(Store).runExamples();
});
