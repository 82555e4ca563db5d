// What depends on the version of Node.

import assert from "node:assert/strict";
import crypto from "node:crypto";
import { test } from "node:test";

import { Machine, NotDeterministic } from "diarchy/plugin";
import { Replica } from "diarchy/plugin/testing";

function inCommand(body: () => unknown): unknown {
  class Calling extends Machine {
    readonly name = "m";
    override onCommand = body;
  }
  return new Replica(Calling).propose("");
}

test("whatever this Node calls random is refused", () => {
  for (const owner of [crypto, crypto.webcrypto]) {
    const names = [owner, Object.getPrototypeOf(owner) as object].flatMap((o) => Object.getOwnPropertyNames(o));
    for (const name of names.filter((n) => /random|rng|generate/i.test(n))) {
      const call = () => (Reflect.get(owner, name) as (size: number) => unknown).call(owner, 1);
      assert.throws(() => inCommand(call), NotDeterministic, name);
    }
  }
  assert.throws(() => inCommand(() => crypto.createECDH("prime256v1").generateKeys()), NotDeterministic);
});

test("the precise time of day is the entry's", () => {
  const now = () => performance.timeOrigin + performance.now();
  assert.equal(inCommand(now), 1.7e12);
  assert(now() > 1.71e12);
});
