// Typed calls, with a machine in place of the cluster, and the client from the environment. The guide's test has real nodes.
// tsc checks this file, and fails at an expected error that does not come.

import assert from "node:assert/strict";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test, type TestContext } from "node:test";

import { Client, Refused } from "diarchy";
import { Calls, command, Machine, query } from "diarchy/plugin";
import * as z from "zod";

import { readEnvironment } from "../src/client/environment.js";
import { Session } from "../src/client/session.js";
import { Result } from "../src/client/values.js";
import { dump, request } from "../src/plugin/json.js";

class Wallet extends Machine {
  readonly name = "wallet";
  balance = 0;
  waiting = new Calls();

  book = command(z.strictObject({ cents: z.int(), note: z.string().default("") }), ({ cents, note }) => {
    if (this.balance + cents < 0) throw new Refused("not enough");
    return { balance: (this.balance += cents), at: new Date(0), notes: new Map([["a", note]]) };
  });
  reset = command(() => {
    this.balance = 0;
  });
  take = command(() => this.waiting.wait());
  times = query(z.int().nullable(), (factor) => (factor === null ? undefined : factor * this.balance));
  raw = query(() => Uint8Array.of(0xff));
}

function onMachine(t: TestContext) {
  const [machine, group] = [new Wallet(), new Client("127.0.0.1:1").group("wallet")];
  const answer = (value: unknown) => Promise.resolve(new Result(dump(value), { history: new Uint8Array(), number: 7n }));
  const proposals = t.mock.method(group, "propose", (sent: unknown) => answer(machine.onCommand(request(sent))));
  const queries = t.mock.method(group, "query", (sent: unknown) => answer(machine.onQuery(request(sent))));
  return { group, proposals, queries, answer };
}

test("arguments and answers have their types", async (t) => {
  const { group, proposals, queries } = onMachine(t);
  const wallet = group.typed(Wallet);
  const booked: { balance: number; at: string; notes: Record<string, string> } = await wallet.book({ cents: 5 }, { waitMs: 4 });
  assert.deepEqual(booked, { balance: 5, at: "1970-01-01T00:00:00.000Z", notes: { a: "" } });
  const products: (number | null)[] = [await wallet.times(2, { consistency: "stale" }), await wallet.times(null)];
  assert.deepEqual(products, [10, null]);
  await assert.rejects(wallet.book({ cents: -6 }), Refused);
  const nothing: null = await wallet.reset();
  assert.equal(nothing, null);
  assert.deepEqual(proposals.mock.calls[0]?.arguments[1], { waitMs: 4 });
  assert.deepEqual(queries.mock.calls[0]?.arguments[1], { consistency: "stale" });

  // @ts-expect-error a misspelt field
  await assert.rejects(wallet.book({ cents: 1, ntoe: "" }), Refused);
  // @ts-expect-error no argument
  await assert.rejects(wallet.book(), Refused);
  // @ts-expect-error an option of queries
  await wallet.reset({}, { consistency: "stale" });
  // @ts-expect-error the state is no method
  assert.equal(wallet.balance, undefined);
  // @ts-expect-error bytes are no JSON
  await assert.rejects((wallet.raw as () => Promise<unknown>)(), { code: "invalid", happened: "no" });
});

test("commands go in the given session", async (t) => {
  const { group, proposals, answer } = onMachine(t);
  const session = new Session(group.route, new Set());
  t.mock.method(session, "propose", () => answer(Uint8Array.of(0xff)));
  await assert.rejects(group.typed(Wallet, session).take(), { code: "invalid", happened: "yes", index: 7n });
  assert.equal(await group.typed(Wallet, session).times(1), 0);
  assert.equal(proposals.mock.callCount(), 0);
  assert.throws(() => new Client("127.0.0.1:1").group("other").typed(Wallet, session), /another group/);
  assert.throws(() => group.typed(Date), /no field/);
});

test("the command line's variables", (t) => {
  const directory = mkdtempSync(join(tmpdir(), "variables-"));
  t.after(() => rmSync(directory, { recursive: true }));
  const file = join(directory, "file");
  const read = (env: NodeJS.ProcessEnv, own = {}) => readEnvironment(env, own);
  assert.deepEqual(read({ DIARCHY_ADDR: "" }), { addresses: ["127.0.0.1:7960"], options: { token: undefined, tls: false } });
  assert.deepEqual(read({ DIARCHY_ADDR: "http://a/, http://b:2" }).addresses, ["http://a:80", "http://b:2"]);
  assert.deepEqual(read({ DIARCHY_ADDR: "https://a/, https://[::1]" }).addresses, ["a:443", "[::1]:443"]);
  assert.deepEqual(read({ DIARCHY_ADDR: "https://a:1/, b:2", DIARCHY_TOKEN: "t\n", DIARCHY_TOKEN_FILE: "none" }), {
    addresses: ["a:1", "b:2"],
    options: { token: "t", tls: true },
  });
  const text = "\ufeff# the shop\r\n\r\n new \r\nold\r\n";
  for (const bytes of [Buffer.from(text), Buffer.from(text, "utf16le"), Buffer.from(text, "utf16le").swap16()]) {
    writeFileSync(file, bytes);
    assert.equal(read({ DIARCHY_TOKEN_FILE: file }).options.token, "new");
  }
  assert.deepEqual(read({ DIARCHY_TOKEN_FILE: "none", DIARCHY_CA_FILE: file }, { token: "own" }).options, {
    token: "own",
    tls: { caFile: file, certFile: undefined, keyFile: undefined },
  });
  assert.throws(() => read({ DIARCHY_ADDR: "http://a:1", DIARCHY_CA_FILE: file }), /http:/);
  assert.throws(() => read({ DIARCHY_CERT_FILE: file, DIARCHY_KEY_FILE: file }), /DIARCHY_CA_FILE/);
  assert.throws(() => read({ DIARCHY_CA_FILE: file, DIARCHY_CERT_FILE: file }), /DIARCHY_KEY_FILE/);
});
