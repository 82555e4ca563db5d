import { writeFileSync } from "node:fs";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

/**
 * Tells `diarchy plugin verify` how much memory is in use, if it has asked. The size of the process would not do:
 * V8 lets that grow by tens of megabytes before it collects garbage.
 */
export function reportMemory(): void {
  const file = process.env.DIARCHY_MEMORY_FILE;
  if (!file) return;
  collectWithBuffers();
  const { heapUsed, external } = process.memoryUsage();
  writeFileSync(file, String(heapUsed + external));
}

/** A restore holds the snapshot as bytes and as text, and the state as plain values and as objects. */
export const SNAPSHOT_COPIES = 3;

/** From Node 22 on, V8 keeps the pages that an ordinary collection has emptied. Node 20 has no other full collection. */
const KEEPS_EMPTY_PAGES = parseInt(process.versions.node) >= 22;

/** Returns unused memory to the system. */
export function releaseMemory(): void {
  if (KEEPS_EMPTY_PAGES) collector()({ type: "major", execution: "sync", flavor: "last-resort" });
  else collectWithBuffers();
}

/** The second collection waits until the first has freed its buffers. */
export function collectWithBuffers(): void {
  collectGarbage();
  collectGarbage();
}

export function collectGarbage(): void {
  collector()();
}

let gc: NodeJS.GCFunction | undefined;

function collector(): NodeJS.GCFunction {
  if (!gc) setFlagsFromString("--expose-gc");
  return (gc ??= runInNewContext("gc") as NodeJS.GCFunction);
}
