import assert from "node:assert/strict";
import { test } from "node:test";

import { releaseMemory } from "../src/plugin/memory.js";

// A node takes the size of the process for that of the state, and rejects writes by it.
test("a deleted state goes back to the system", { skip: process.platform !== "linux" }, () => {
  const mebibytes = () => process.memoryUsage.rss() / 2 ** 20;
  const items: number[][] = [];
  releaseMemory();
  const empty = mebibytes();
  while (items.length < 20_000) items.push(new Array<number>(1000).fill(0));
  const state = mebibytes() - empty;
  items.length = 0;
  releaseMemory();
  const left = mebibytes() - empty;
  assert(state > 100 && left < state / 2, `${left} of ${state} MiB are left`);
});
