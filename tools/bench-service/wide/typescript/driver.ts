// Times one operation with the TypeScript client. The method "drive" in diarchy.go describes its arguments and its output.

import { randomBytes } from "node:crypto";

import { Client } from "diarchy";

const [PREFIX, LOCK_KEY, VALUE_BYTES, CALLERS, CONTENDERS] = ["user/", "lock", 200, 64, 4];

const [operation = "", countText = ""] = process.argv.slice(2);
const count = Number(countText);
const client = Client.fromEnv();
const kv = client.kv("kv");

/** Returns how many items it has got. */
async function read(): Promise<number> {
  let got = 0;
  if (operation === "consume") {
    for await (const batch of client.group("kv").consume("typescript")) {
      got += [...batch].length;
      await batch.ack();
      if (got >= count) break;
    }
    return got;
  }
  for await (const each of operation === "scan" ? kv.items(PREFIX) : kv.watch(PREFIX)) {
    if ("kind" in each && each.kind === "progress") break;
    got++;
  }
  return got;
}

/** Returns how many calls have succeeded. */
async function call(): Promise<number> {
  const value = randomBytes(VALUE_BYTES);
  const once = async (name: string): Promise<boolean> => {
    if (operation === "get") return (await kv.get(name)) !== undefined;
    if (operation === "lock") {
      await (await kv.lock(LOCK_KEY)).release();
      return true;
    }
    return !(await kv.put(name, value, operation === "put-once" ? { idempotencyKey: "typescript" + name } : {})).duplicate;
  };
  let [next, got] = [0, 0];
  const caller = async (): Promise<void> => {
    while (next < count) {
      if (await once(PREFIX + String((next++ * 7919) % 1_000_000_007).padStart(9, "0"))) got++;
    }
  };
  await Promise.all(Array.from({ length: operation === "lock" ? CONTENDERS : CALLERS }, caller));
  return got;
}

await kv.get("first");
const began = performance.now();
const got = await (["scan", "watch", "consume"].includes(operation) ? read() : call());
if (got !== count) throw new Error(`got ${got} items, expected ${count}`);
console.log((performance.now() - began) / 1000);
await client.close();
