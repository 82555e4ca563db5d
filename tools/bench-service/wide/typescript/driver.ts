// Times one operation with the TypeScript client. The method "drive" in diarchy.go describes its arguments and its output.

import { randomBytes } from "node:crypto";

import { Client, type KV } from "diarchy";

const [PREFIX, VALUE_BYTES, CALLERS] = ["user/", 200, 64];

/** Returns how many keys it has missed. */
async function operate(kv: KV, operation: string, keys: number): Promise<number> {
  let missed = 0;
  if (operation === "scan" || operation === "watch") {
    missed = keys;
    for await (const each of operation === "scan" ? kv.items(PREFIX) : kv.watch(PREFIX)) {
      if ("kind" in each && each.kind === "progress") break;
      missed--;
    }
    return missed;
  }
  const value = randomBytes(VALUE_BYTES);
  let next = 0;
  const caller = async (): Promise<void> => {
    while (next < keys / 10) {
      const name = PREFIX + String((next++ * 7919) % 1_000_000_007).padStart(9, "0");
      if (!(await (operation === "put" ? kv.put(name, value) : kv.get(name)))) missed++;
    }
  };
  await Promise.all(Array.from({ length: CALLERS }, caller));
  return missed;
}

const [operation = "", keys = ""] = process.argv.slice(2);
const client = Client.fromEnv();
const kv = client.kv("kv");
await kv.get("first");
const began = performance.now();
const missed = await operate(kv, operation, Number(keys));
if (missed !== 0) throw new Error(`${missed} keys are missing`);
console.log((performance.now() - began) / 1000);
await client.close();
