/* global require, test, expect */
const { Client, command, Machine, Op, Refused, Replica } = require("./shop.js");

test("the client works under Jest", async () => {
  const client = Client.fromEnv();
  const kv = client.kv("kv");
  await kv.transact([], [Op.put("word", "apples")]);
  expect((await kv.get("word")).text()).toBe("apples");
  await expect(kv.add("word")).rejects.toBeInstanceOf(Refused);
  await client.close();
}, 60_000);

test("the test harness works under Jest", () => {
  const anything = { "~standard": { version: 1, vendor: "test", validate: (value) => ({ value }) } };
  class Notes extends Machine {
    name = "notes";
    notes = new Map();
    note = command(anything, (note) => this.notes.set(this.notes.size, { note, at: new Date() }).size);
  }
  const replica = new Replica(Notes);
  expect([replica.propose({ note: { a: [1] } }), replica.propose({ note: {} })]).toEqual([1, 2]);
  expect(replica.machine.notes.get(0).at.getUTCFullYear()).toBe(2023);
});
