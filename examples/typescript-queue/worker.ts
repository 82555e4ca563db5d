// A worker for the queue in any language. It sleeps for as many seconds as a job's body says.

import { setTimeout as sleep } from "node:timers/promises";

import { Client, Refused } from "diarchy";

import type { Job } from "./machine.js";

const [address, group] = process.argv.slice(2);
if (!address || !group) {
  console.error("usage: npx tsx worker.ts ADDRESS GROUP");
  process.exit(2);
}

await using client = new Client(address);
// If this process dies, its session times out, and the queue gives its job to another worker.
await using session = await client.group(group).openSession({ ttlMs: 5000 });
for (;;) {
  const { id, attempt, body } = (await session.propose({ take: {} })).json<Job>();
  console.log(`job ${id}, attempt ${attempt}: ${JSON.stringify(body)}`);
  const isDuration = /^\d{1,6}(\.\d+)?s?$/.test(body);
  if (isDuration) await sleep(parseFloat(body) * 1000);
  try {
    await session.propose(isDuration ? { done: { id, attempt } } : { fail: { id, attempt, reason: "not a duration" } });
  } catch (error) {
    if (!(error instanceof Refused)) throw error;
    console.log(error.message); // too late
  }
}
