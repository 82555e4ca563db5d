// The application in TypeScript. driver.go describes its arguments, and the lines that it reads and prints.

import { createInterface } from "node:readline";

import { Client } from "diarchy";

import { onDiarchyHTTP, onRestate } from "./http.js";
import type { Operation, Store } from "./store.js";

function onDiarchy([addresses = "", name = ""]: string[]): Store {
  const group = new Client(addresses).group(name);
  return {
    what: "diarchy",
    add: async (item) => (await group.propose({ add: { item, count: 1 } })).json(),
    read: async (item) => (await group.query({ stock: { item } })).json(),
  };
}

async function onPostgres([connections]: string[]): Promise<Store> {
  const { Pool } = await import("pg"); // the other rows do without it
  const pool = new Pool({ max: Number(connections), idleTimeoutMillis: 0 });
  const update = "UPDATE stock SET count = count + $2, changed = now() WHERE item = $1 RETURNING count, changed";
  // Each connection prepares a statement with a name once.
  return {
    what: "node-postgres",
    add: (item) => pool.query({ name: "add", text: update, values: [item, 1] }),
    read: (item) => pool.query({ name: "read", text: "SELECT count, changed FROM stock WHERE item = $1", values: [item] }),
  };
}

async function open(row: string, kind: string | undefined, args: string[]): Promise<Store> {
  if (kind === "postgres") return onPostgres(args);
  if (kind === "restate") return onRestate(args);
  return row.startsWith("http") ? onDiarchyHTTP(row, args) : onDiarchy(args);
}

const [items, kind, ...args] = process.argv.slice(2);
let next = 0;

async function turn(operate: Operation, callers: number, seconds: number): Promise<number[]> {
  const [first, count, begin, cpu] = [next, Number(items), performance.now(), process.cpuUsage()];
  const call = async () => {
    while (performance.now() - begin < seconds * 1000) await operate(`item ${next++ % count}`);
  };
  await Promise.all(Array.from({ length: callers }, call));
  const { user, system } = process.cpuUsage(cpu);
  return [next - first, (performance.now() - begin) / 1000, (user + system) / 1e6];
}

const store = await open(process.env.ROW ?? "", kind, args);
console.log(`${store.what} on Node ${process.versions.node}`);
for await (const line of createInterface({ input: process.stdin })) {
  const [load, callers, seconds] = line.split(" ");
  console.log((await turn(load === "add" ? store.add : store.read, Number(callers), Number(seconds))).join(" "));
}
