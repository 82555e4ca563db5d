// The rows without a client library. They use node:http, since fetch would take more CPU time from the servers.

import { deepStrictEqual } from "node:assert";
import { randomUUID } from "node:crypto";
import { Agent, request } from "node:http";

import type { Store } from "./store.js";

type Headers = Record<string, string>;
type Send = (method: string, path: string, body?: unknown, headers?: Headers) => Promise<unknown>;
type Add = (item: string, headers?: Headers) => Promise<unknown>;

/** Sends each request to the next address, and fails unless it succeeds. */
function connect(addresses: string[], contentType: string): Send {
  const agent = new Agent({ keepAlive: true, maxFreeSockets: Infinity, timeout: 30_000 });
  const servers = addresses.map((address) => address.split(":"));
  let next = 0;
  return async (method, path, body, more) => {
    const [host, port] = servers[next++ % servers.length] ?? [];
    const headers = { "Content-Type": contentType, ...more };
    const answer = await new Promise<string>((resolve, reject) => {
      const sent = request({ agent, host, port, method, path, headers }, (response) => {
        const status = response.statusCode ?? 500;
        let text = "";
        response.setEncoding("utf8").on("error", reject);
        response.on("data", (chunk: string) => (text += chunk));
        response.on("end", () => {
          if (status < 300) resolve(text);
          else reject(new Error(`${method} ${path}: ${status} ${text}`));
        });
      });
      sent.on("error", reject).end(JSON.stringify(body));
    });
    return answer === "" ? undefined : (JSON.parse(answer) as unknown);
  };
}

/** Gives each command new headers, once it has seen that they make the store ignore a repeat. */
async function deduplicated(add: Add, newHeaders: () => Headers | Promise<Headers>): Promise<Add> {
  const headers = await newHeaders();
  deepStrictEqual(await add("uncounted", headers), await add("uncounted", headers), "a repeat was executed again");
  return async (item) => add(item, await newHeaders());
}

const newKey = () => ({ "Idempotency-Key": randomUUID() });

/** The first address is the leader's. */
export async function onDiarchyHTTP(row: string, [addresses = "", group = ""]: string[]): Promise<Store> {
  const nodes = addresses.split(",");
  const send = connect(row.endsWith("-spread") ? nodes : nodes.slice(0, 1), "application/octet-stream");
  const path = `/v1/groups/${group}`;
  const newSession = async () => {
    const id = randomUUID().replaceAll("-", "");
    await send("PUT", `${path}/sessions/${id}`);
    return { "Diarchy-Session": id, "Diarchy-Seq": "1" };
  };
  let add: Add = (item, headers) => send("POST", `${path}/propose`, { add: { item, count: 1 } }, headers);
  if (row !== "http") add = await deduplicated(add, row === "http-sessions" ? newSession : newKey);
  return { what: "node:http", add, read: (item) => send("POST", `${path}/query`, { stock: { item } }) };
}

export async function onRestate([addresses = ""]: string[]): Promise<Store> {
  const send = connect(addresses.split(","), "application/json");
  const path = (item: string) => `/stock/${encodeURIComponent(item)}`;
  const add: Add = (item, headers) => send("POST", `${path(item)}/add`, { count: 1 }, headers);
  return { what: "node:http", add: await deduplicated(add, newKey), read: (item) => send("POST", `${path(item)}/read`, {}) };
}
