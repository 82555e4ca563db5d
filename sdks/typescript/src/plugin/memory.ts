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
  releaseMemory();
  const { heapUsed, external } = process.memoryUsage();
  writeFileSync(file, String(heapUsed + external));
}

/** A restore holds the snapshot as bytes and as text, and the state as plain values and as objects. */
export const SNAPSHOT_COPIES = 3;

/** Returns unused memory to the system. */
export function releaseMemory(): void {
  collectGarbage();
  collectGarbage(); // it waits until the first has freed its buffers
}

let gc: (() => void) | undefined;

export function collectGarbage(): void {
  if (!gc) setFlagsFromString("--expose-gc");
  (gc ??= runInNewContext("gc") as () => void)();
}
