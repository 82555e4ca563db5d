import assert from "node:assert/strict";
import { test } from "node:test";

import { Random } from "diarchy/plugin";

import { fingerprint } from "../src/plugin/fingerprint.js";
import { readState, writeState } from "../src/plugin/state.js";

class Point {
  x = 1;
}

const classes = { Point };
const hashOf = (x: unknown) => fingerprint({ x }, classes).toString("hex");
const restored = (x: unknown) => readState([writeState({ x }, classes)], classes, () => {}).x;

const VALUES = [
  ...[0, -0, NaN, 1, 1n, "1", "", "\udcff", "\udcfe", null, undefined, true, "true"],
  ...[[], [[]], [1, 2], [2, 1], [[1], 2], ["1,2"], new Set([1, 2]), new Map([[1, 2]])],
  ...[{}, { x: 1 }, { y: 1 }, { x: 1, y: 1 }, { y: 1, x: 1 }, new Point(), Object.create(null) as object],
  ...[new Date(0), new Date(1), new Date(NaN), Buffer.of(1), Buffer.of(2), ["a".repeat(1e5), 1], ["b".repeat(1e5), 1]],
];

test("a fingerprint tells values apart, and survives a restore", () => {
  assert.equal(new Set(VALUES.map(hashOf)).size, VALUES.length);
  assert.deepEqual(VALUES.map(restored).map(hashOf), VALUES.map(hashOf));
});

test("a fingerprint is the same in every release", () => {
  const ring: unknown[] = [VALUES];
  ring.push(ring);
  assert.equal(hashOf(ring), "d76dc31a1f1b5c62059ab3428e36bd71f6ae892e273cd5723c72b5b6a50abaef");
});

test("a fingerprint does not show which objects are the same", () => {
  // Each object of a random graph is made three times, and each link leads to any of the three.
  for (let seed = 0; seed < 300; seed++) {
    const random = new Random(seed);
    const size = random.int(1, 8);
    const links = Array.from({ length: size }, () => Array.from({ length: random.int(0, 2) }, () => random.int(0, size - 1)));
    const graph = (copies: number) => {
      const objects = links.map((_, place) => Array.from({ length: copies }, (): unknown[] => ["v".repeat(90 * (place % 3))]));
      for (const [place, all] of objects.entries()) {
        for (const each of all) each.push(...links[place]!.map((to) => random.pick(objects[to]!)));
      }
      return objects[0]![0]!;
    };
    assert.equal(hashOf(graph(3)), hashOf(graph(1)), `seed ${seed}`);
  }
});

test("a fingerprint survives the copies that a restore makes of a frozen object in a cycle", () => {
  const owner: unknown[] = [];
  const frozen = Object.freeze({ owner });
  owner.push(frozen);
  assert.equal(hashOf(restored(frozen)), hashOf(frozen));
});

test("a fingerprint shows a change anywhere in a long ring, and a link that leads elsewhere", () => {
  const ring = Array.from({ length: 20_000 }, (_, id) => ({ id, next: [] as object[] }));
  for (const [id, each] of ring.entries()) each.next.push(ring[(id + 1) % ring.length]!);
  const hashes = [hashOf(ring[0])];
  ring[10_000]!.id = -1;
  hashes.push(hashOf(ring[0]), hashOf(ring));
  [ring[5]!.next, ring[9]!.next] = [ring[9]!.next, ring[5]!.next];
  assert.equal(new Set([...hashes, hashOf(ring)]).size, 4);
});

test("a fingerprint reads a shared object once", () => {
  const doubled = (leaf: unknown) => Array.from({ length: 100 }).reduce((x) => [x, x], leaf);
  assert.notEqual(hashOf(doubled(1)), hashOf(doubled(2)));
});

test("a map or a set without an array is not read as empty", () => {
  for (const tag of ["$Map", "$Set"]) {
    assert.throws(() => readState([Buffer.from(`{"x":{"${tag}":{}}}`)], classes, () => {}), /without an array/);
  }
});
