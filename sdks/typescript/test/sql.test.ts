// What only TypeScript's machines on SQLite have. What those of all languages must do is in sdks/pluginsuite.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { mkdtempSync, readdirSync, readFileSync, readlinkSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { suite, test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { create } from "@bufbuild/protobuf";
import { Calls, command, Machine, NotDeterministic, query, Refused, Timers, type Timer } from "diarchy/plugin";
import { SqlMachine, type Database, type Migration, type OldState } from "diarchy/plugin/sql";
import { Replica } from "diarchy/plugin/testing";
import * as z from "zod";

import * as pb from "../src/gen/fsm_pb.js";
import { Service } from "../src/plugin/service.js";
import { copyWhenAsked, newFlags, type Flags } from "../src/plugin/sql/checkpoints.js";
import { readRow } from "../src/plugin/sql/format.js";
import { replaceFunctions } from "../src/plugin/sql/functions.js";
import { connect, sqlite, supportsSql, type NativeStatement } from "../src/plugin/sql/native.js";
import { statementsOf } from "../src/plugin/sql/rules.js";
import Seats from "./seats/machine.js";

const needsSql = { skip: !supportsSql() && "it needs Node 24.16" };

class Table extends SqlMachine<unknown> {
  readonly name = "m";
  readonly migrations: Migration[] = ["create table t (id integer primary key, v); insert into t values (1, 'a'), (2, 'b')"];
}

function running(body: (db: Database, machine: Table) => unknown): Replica<Table> {
  return new Replica(
    class extends Table {
      override onCommand = () => body(this.db, this);
      override onQuery = this.onCommand;
    },
  );
}

const inCommand = (body: (db: Database, machine: Table) => unknown) => running(body).propose("");

function opened(t: TestContext, kind: new () => Machine = Table): Service {
  const service = new Service(kind);
  service.open(create(pb.OpenRequestSchema));
  t.after(() => service.close());
  return service;
}

test("syncs reach the drive on macOS", needsSql, () => {
  const db = connect(":memory:");
  assert.deepEqual(db.prepare("pragma fullfsync").all(), [[1n]]);
  db.close();
});

test("an older Node is told what it lacks", { skip: supportsSql() }, () => {
  assert.throws(() => new Table(), /: a SqlMachine needs Node 24\.16 or later \(not 25\), but .* is Node \d/);
});

// A commit lands just before each checkpoint. The first finds a WAL that is all copied, and so starts it anew.
test("no checkpoint copies from a WAL that has started anew under it", needsSql, (t) => {
  const dir = mkdtempSync(join(tmpdir(), "wal-"));
  t.after(() => rmSync(dir, { recursive: true }));
  const path = join(dir, "state.db");
  const writer = connect(path);
  writer.exec("pragma journal_mode = wal; pragma wal_autocheckpoint = 0; create table diarchy_size (v); pragma wal_checkpoint");
  const salt = () => readFileSync(`${path}-wal`).toString("hex", 16, 24);
  const seen: { startedAnew: boolean; copied: boolean }[] = [];

  class Overtaken extends sqlite().DatabaseSync {
    override prepare(sql: string): NativeStatement {
      const get = () => {
        const before = salt();
        writer.exec(`insert into diarchy_size values (zeroblob(${seen.length > 0 ? 0 : 3_000_000}))`);
        const row = super.prepare(sql).get();
        seen.push({ startedAnew: salt() !== before, copied: Number(row?.[2]) > 0 });
        return row;
      };
      return Object.assign(super.prepare(sql), { get });
    }
  }
  const parentPort = { on: (_: string, ask: (flags: Flags) => void) => ask(newFlags()) };
  const modules: Record<string, unknown> = {
    "node:fs": process.getBuiltinModule("node:fs"),
    "node:sqlite": { DatabaseSync: Overtaken },
    "node:worker_threads": { workerData: path, parentPort },
  };
  t.mock.method(process, "getBuiltinModule", (name: string) => modules[name]);
  copyWhenAsked();
  const later = { startedAnew: false, copied: true };
  assert.deepEqual(seen, [{ startedAnew: true, copied: false }, later, later]);
});

test("the versions of Node", () => {
  const versions = ["20.20.2", "22.22.0", "24.9.0", "24.16.0", "25.1.0", "26.0.0"];
  assert.deepEqual(
    versions.filter((each) => supportsSql(each)),
    ["24.16.0", "26.0.0"],
  );
});

test("a script is split at the semicolons that end statements", () => {
  const trigger = " create trigger g after insert on t begin select case 1 when 1 then 2 end; select 1; END ;";
  const statements = [`select ';', "a;" /* ; */;`, trigger, "-- ;\nselect [;]"];
  assert.deepEqual(statementsOf(statements.join("")), statements);
  assert.deepEqual(statementsOf(";; -- nothing"), []);
});

test("a row is read exactly, or not at all", () => {
  assert.deepEqual(readRow('[1,1.0,-9e999,9007199254740993,"\\\\","\\"",null],'), [
    1n,
    1,
    -Infinity,
    2n ** 53n + 1n,
    "\\",
    '"',
    null,
  ]);
  for (const line of ["", "[]", "[1", "[1,]", '["a', "[true]", '[{"x":""}]', "x1]", "[1ee]"])
    assert.throws(() => readRow(line), /not in its format/, line);
});

test("the manual's machine holds all seats or none", needsSql, () => {
  const [, code = "none"] = /```ts\n(.*?)```/s.exec(readFileSync("../../docs/developing/sql.md", "utf8")) ?? [];
  assert(readFileSync("test/seats/machine.ts", "utf8").endsWith(code), "the manual has other code");
  const replica = new Replica(Seats);
  replica.propose({ hold: { seats: [2], guest: "ann" } });
  assert.throws(() => replica.propose({ hold: { seats: [1, 2], guest: "bob" } }), /seat 2 is taken/);
  replica.advance(600_000);
  assert.equal(replica.events.map(({ data }) => data).join(), '{"seat":2,"guest":"ann"}');
});

suite("values", needsSql, () => {
  const { db } = new Replica(Table).machine;

  test("are bound with the type that they seem to have", () => {
    const values = [7, 0.5, 2 ** 60, 1n, true, "", Buffer.alloc(0), null];
    const types = values.map((value) => db.prepare("select typeof(?) as type").get(value)?.type);
    assert.deepEqual(types, ["integer", "real", "real", "integer", "integer", "text", "blob", "null"]);
    assert.deepEqual(db.prepare("select :a / 2 as a, $b || '' as b, ? as c").get({ a: 7, $b: 1 }, "x"), { a: 3, b: "1", c: "x" });
  });

  test("that are left out are refused", () => {
    assert.throws(() => db.prepare("select ?, ?").get(1), /got 1 of the 2 values/);
    assert.throws(() => db.prepare("select ?2").all(1), /got 1 of the 2 values/);
    assert.throws(() => db.prepare("select :a, ?").run({ a: 1 }), /got 0 of the 1 values/);
    assert.throws(() => db.prepare("select :a, @b").iterate({ a: 1 }).next(), /no value for @b/);
    assert.throws(() => db.exec("select $a"), /no value for \$a/);
    assert.deepEqual(db.prepare("select ?1 + ?1 as a$b, '? :c' as \"@d\" -- ?").get(1), { a$b: 2, "@d": "? :c" });
  });

  test("that SQLite lacks are refused", () => {
    for (const value of [NaN, undefined, new Date(), [1], new Map()])
      assert.throws(() => db.prepare("select ?").get(value as never), /a parameter of SQL cannot be/);
  });

  test("are bigints where a number would be inexact", () => {
    const statement = db.prepare("select 9007199254740991 as small, 9007199254740993 as large");
    assert.deepEqual(statement.get(), { small: 2 ** 53 - 1, large: 2n ** 53n + 1n });
    assert.deepEqual(statement.setReadBigInts(true).setReturnArrays(true).all(), [[2n ** 53n - 1n, 2n ** 53n + 1n]]);
    assert.equal(db.prepare(statement.sourceSQL).get()?.small, 2 ** 53 - 1); // the settings are not the cache's
    const inserted = inCommand((db) => db.prepare("insert into t (id) values (?)").run(2n ** 60n + 1n));
    assert.deepEqual(inserted, { changes: 1, lastInsertRowid: 2n ** 60n + 1n });
  });
});

suite("statements", needsSql, () => {
  test("in fields serve commands and queries, also after a restore", () => {
    class Keeper extends Table {
      readonly #insert = this.db.prepare("insert into t (v) values (?)");
      readonly counting = this.db.prepare<{ n: number }>("select count(*) as n from t");
      add = command(z.string(), (v) => this.#insert.run(v).changes + (this.counting.get()?.n ?? 0));
      count = query(() => this.counting.get()?.n);
    }
    const replica = new Replica(Keeper);
    const before = replica.machine.snapshot();
    assert.equal(replica.propose({ add: "c" }), 4);
    assert.equal(replica.query({ count: {} }), 3);
    replica.machine.restore([before], "1");
    assert.equal(replica.query({ count: {} }), 2);
    assert.equal(replica.propose({ add: "c" }), 4);
  });

  test("can be used while they are iterated", () => {
    const pairs = inCommand((db) => {
      const ids = db.prepare<{ id: number }>("select id from t order by id");
      const pairs = [];
      for (const a of ids.iterate()) for (const b of ids.iterate()) pairs.push([a.id, b.id, ids.all().length].join(""));
      return pairs;
    });
    assert.deepEqual(pairs, ["112", "122", "212", "222"]);
  });

  test("that change rows can be iterated around a transaction", () => {
    const counts = inCommand((db) => {
      const inserted = db.prepare("insert into t (v) values ('c'), ('d') returning id").iterate();
      return Array.from(inserted, () => db.transaction(() => db.prepare("select * from t").all().length));
    });
    assert.deepEqual(counts, [4, 4]);
  });

  test("have iterators that end with their command or query", () => {
    let kept: Iterator<unknown> | undefined;
    const replica = running((db) => (kept = db.prepare("select id from t order by id").iterate()).next().value);
    replica.query("");
    assert.throws(() => kept?.next(), /the iterator has ended/);
    replica.propose("");
    assert.throws(() => kept?.next(), /the iterator has ended/);
  });

  test("come one at a time, except in exec", () => {
    assert.throws(() => inCommand((db) => db.prepare("delete from t; select 1").run()), /one statement/);
    const left = inCommand(
      (db) => (db.exec("delete from t; insert into t values (5, ';')"), db.prepare("select * from t").all()),
    );
    assert.deepEqual(left, [{ id: 5, v: ";" }]);
  });

  test("in a migration see the columns of their moment", () => {
    const seen: unknown[] = [];
    const look: Migration = (db) => seen.push(db.prepare("select * from t where id = 1").get());
    new Replica(
      class extends Table {
        override readonly migrations = [...new Table().migrations, look, "alter table t rename v to w", look];
      },
    );
    assert.deepEqual(seen, [
      { id: 1, v: "a" },
      { id: 1, w: "a" },
    ]);
  });

  test("with ever new texts do not pile up", () => {
    const { db } = new Replica(Table).machine;
    const columns = Array(200).fill("v").join();
    const before = process.memoryUsage.rss();
    for (let i = 0; i < 4000; i++) db.prepare(`select ${columns} from t where id = ${-i}`).get();
    assert(process.memoryUsage.rss() - before < 100 << 20);
  });
});

suite("Replica", needsSql, () => {
  test("throws what a command has thrown, after the rollback", () => {
    const replica = running((db, machine) => {
      db.exec("delete from t");
      machine.emit("e", 1);
      throw new RangeError("half");
    });
    assert.throws(() => replica.propose(""), { name: "RangeError", message: "half" });
    assert.equal(replica.machine.db.prepare("select * from t").all().length, 2);
    assert.deepEqual(replica.events, []);
  });

  test("takes a violated constraint for a refusal", () => {
    assert.throws(() => inCommand((db) => db.exec("insert into t values (1, 1)")), Refused);
  });

  test("finds a result that depends on the order of an unordered query", () => {
    assert.throws(() => inCommand((db) => db.prepare("select v from t").get()), /answers differently/);
  });

  test("finds a state in a private field", () => {
    class Counter extends Table {
      #count = 0;
      next = command(() => ++this.#count);
    }
    const replica = new Replica(Counter);
    replica.propose({ next: {} });
    assert.throws(() => replica.propose({ next: {} }), /answers differently/);
  });

  test("plays timers and calls", () => {
    class Bell extends SqlMachine<{ rings: bigint; at: Date }> {
      readonly name = "bell";
      readonly migrations = [];
      readonly waiting = this.calls("door");
      wait = command((): unknown => {
        this.timers.set("k", 1000, { rings: 2n ** 60n, at: this.entry.when });
        return this.waiting.wait();
      });
      override onTimer(value: { rings: number | bigint; at: string }): void {
        for (let call; (call = this.waiting.shift());) this.answer(call, value);
      }
    }
    const replica = new Replica(Bell);
    const sent = replica.send({ wait: {} });
    const { timers, waiting } = replica.machine;
    assert.deepEqual([timers.size, timers.has("k"), timers.due - replica.time, [...waiting].length], [1, true, 10n ** 9n, 1]);
    replica.advance(1000);
    assert.deepEqual(sent.result(), { rings: 2n ** 60n, at: "2023-11-14T22:13:20.000Z" });
    assert.deepEqual([...timers], []);
  });
});

suite("mistakes", needsSql, () => {
  test("in the class are named at the start", () => {
    for (const [fields, message] of [
      [{ items: new Map() }, /items would be neither rolled back nor saved/],
      [{ expiry: new Timers(() => {}) }, /expiry would be neither/],
      [{ calls: new Calls() }, /calls hides a part of SqlMachine/],
      [{ snapshot: () => Buffer.alloc(0) }, /must not have snapshot/],
      [{ onTimer: async () => {} }, /onTimer cannot be async/],
      [{ migrations: "create table t (v)" }, /must be an array of steps/],
      [{ migrations: [async () => {}] }, /migration 1 has failed.*async/],
      [{ migrations: [() => Date.now()] }, /migration 1 has failed.*time and chance.*\(sql\.test\.ts:\d+\)/],
      [{ migrations: [() => Math.random()] }, /time and chance/],
    ] as const) {
      class Wrong extends Table {
        constructor() {
          super();
          Object.assign(this, fields);
        }
      }
      assert.throws(() => new Replica(Wrong), message);
    }
  });

  test("in a command are named", () => {
    assert.throws(() => inCommand((_, machine) => Object.assign(machine, { count: 1 })), /not extensible/);
    assert.throws(() => inCommand((_, machine) => machine.timers.set("k", 1, 0)), /needs the method onTimer/);
    assert.throws(() => inCommand((db) => db.transaction(async () => {})), /cannot be async/);
    assert.throws(() => inCommand((db) => db.exec("commit")), NotDeterministic);
  });
});

test("a machine in memory is upgraded with its timers and calls", needsSql, () => {
  class Before extends Machine {
    readonly name = "m";
    items = new Map([[7, "tea"]]);
    expiry = new Timers<string>(() => {});
    waiting = new Calls();
    wait = command(() => (this.expiry.set("k", 5, "soon"), this.waiting.wait()));
  }
  class After extends Table {
    override onTimer(): void {}
    override importState(old: OldState): void {
      const { items, expiry, waiting } = old.fields() as Pick<Before, "items" | "waiting"> & { expiry: Timer<string>[] };
      for (const item of items) this.db.prepare("insert into t values (?, ?)").run(...item);
      this.timers.load(expiry);
      for (const call of waiting) this.calls("q").add(call);
    }
  }
  const [before, { machine }] = [new Replica(Before), new Replica(After)];
  before.send({ wait: {} });
  machine.restore([before.machine.snapshot() as Buffer], "1");
  assert.deepEqual(machine.db.prepare("select v from t where id = 7").get(), { v: "tea" });
  assert.deepEqual([...machine.timers], [...before.machine.expiry]);
  assert.deepEqual([...machine.calls("q")], [...before.machine.waiting]);
});

test("a snapshot may be cut anywhere", needsSql, () => {
  const from = running((db) => db.exec("insert into t (v) values ('é😀'), (cast(x'ff' as text))"));
  from.propose("");
  const [snapshot, { machine }] = [from.machine.snapshot(), new Replica(Table)];
  const bytes = Array.from(snapshot, (byte) => Buffer.of(byte));
  machine.restore(bytes, "1");
  assert.deepEqual(machine.snapshot(), snapshot);
});

test("a snapshot that is canceled has no end", needsSql, async (t) => {
  for (const pages of [false, true]) {
    const cancel = new AbortController();
    for await (const reply of opened(t).snapshot(create(pb.SnapshotRequestSchema, { pages }), cancel.signal)) {
      assert(reply.captured);
      cancel.abort();
    }
  }
});

test("a copy of pages can be canceled, and leaves no file", needsSql, async (t) => {
  const dir = mkdtempSync(join(tmpdir(), "pages-"));
  const service = new Service(
    class extends Table {
      override readonly migrations = ["create table t (v); insert into t values (zeroblob(1e7)), (zeroblob(1e7))"];
    },
  );
  service.open(create(pb.OpenRequestSchema, { dir }));
  t.after(() => (service.close(), rmSync(dir, { recursive: true })));
  const cancel = new AbortController();
  const replies = service.snapshot(create(pb.SnapshotRequestSchema, { pages: true }), cancel.signal)[Symbol.asyncIterator]();
  await replies.next();
  const copying = replies.next();
  cancel.abort();
  assert((await copying).done);
  assert.doesNotMatch(readdirSync(dir).join(), /pages/);
});

suite("an operator's SELECT", needsSql, () => {
  const ENDLESS = "with recursive n(i) as (select 1 union all select i from n) select count(*) from n";
  const select = (service: Service, statement: string, signal = new AbortController().signal) =>
    service.select(create(pb.SelectRequestSchema, { statement, rowsMax: 100, bytesMax: 1000 }), signal);

  test("has the order and the values of its statement", async (t) => {
    const service = opened(t);
    const rows = async (statement: string) => (await select(service, statement)).rows?.join("");
    assert.equal(await rows("with u as (select * from t) select v, id from u order by id desc -- end"), '["b",2]["a",1]');
    assert.match((await rows("select iif(random() > 0, 'a', 1) from t, t, t, t, t, t")) ?? "", /^(\["a"\]|\[1\]){64}$/);
    assert.match((await rows("explain query plan select * from t")) ?? "", /SCAN t/);
  });

  test("sees what the last batch has left, also in a process that was used before", async (t) => {
    const service = opened(
      t,
      class extends Table {
        override onCommand = () => this.db.exec("delete from t");
      },
    );
    assert.equal((await select(service, "select * from t")).rows?.length, 2);
    Array.from(service.apply(create(pb.ApplyRequestSchema, { entries: [{ index: 1n }], last: true })));
    assert.equal((await select(service, "select * from t")).rows?.length, 0);
  });

  test("has little memory", async (t) => {
    const wide = `select ${Array(20).fill("randomblob(4000000)").join()}`;
    await assert.rejects(select(opened(t), wide), /out of memory: select fewer columns/);
  });

  test("runs only three times at once, until it is canceled", async (t) => {
    const [service, cancel] = [opened(t), new AbortController()];
    const endless = [1, 2, 3].map(() => assert.rejects(select(service, ENDLESS, cancel.signal), /has not finished/));
    await assert.rejects(select(service, "select 1"), /3 other SELECTs/);
    cancel.abort();
    await Promise.all(endless);
    await select(service, "select 1");
  });

  test("ends with a plugin that is killed", { skip: process.platform !== "linux", timeout: 120_000 }, async (t) => {
    const directory = mkdtempSync(join(tmpdir(), "select-"));
    t.after(() => rmSync(directory, { recursive: true }));
    const job = JSON.stringify({ statement: ENDLESS, rowsMax: 1, bytesMax: 9 });
    const script = `import("./src/plugin/sql/select.ts").then((m) => m.select(process.argv[1], ${job}, new AbortController().signal))`;
    writeFileSync(join(directory, "db"), "");
    const plugin = spawn(process.execPath, ["--import", "tsx", "--eval", script, join(directory, "db")]);
    t.after(() => plugin.kill("SIGKILL"));
    const isReading = (pid: string): boolean => {
      try {
        return readdirSync(`/proc/${pid}/fd`).some((fd) => readlinkSync(`/proc/${pid}/fd/${fd}`).startsWith(directory));
      } catch {
        return false; // it is no process, or has just ended
      }
    };
    let reader;
    while (!(reader = readdirSync("/proc").find(isReading))) await sleep(20, null, { signal: t.signal });
    plugin.kill("SIGKILL");
    while (isReading(reader)) await sleep(20, null, { signal: t.signal });
  });
});

test("Replica lets a command pass a late timer", needsSql, () => {
  class Renewals extends SqlMachine {
    readonly name = "renewals";
    readonly migrations = [];

    override onCommand(): number {
      if (this.entry.index === 1) this.timers.set("a", 1000, undefined, { late: true });
      return this.timers.size;
    }

    override onTimer(): void {
      this.emit("renewed", null);
    }
  }
  const replica = new Replica(Renewals);
  replica.propose("");
  replica.time += 2n * 10n ** 9n;
  assert.equal(replica.propose(""), 1);
  replica.advance(0);
  assert.equal(replica.propose(""), 0);
});

test("LIKE has the results of SQLite's own", needsSql, () => {
  const [own, ours] = [connect(":memory:"), connect(":memory:")];
  replaceFunctions(ours);
  const results = (sql: string, ...values: unknown[]) =>
    [own, ours].map((db) => {
      try {
        return db.prepare(sql).get(...values);
      } catch (error) {
        return String(error);
      }
    });
  const letters = Array.from("%%%__aAb!.\\[\n\0äÄßẞıIİiſsςΣ😀𐐀𐐨");
  let seed = 1;
  const below = (n: number) => (seed = (seed * 48271) % 2147483647) % n;
  const word = (from: string[]) => Array.from({ length: below(6) }, () => from[below(from.length)]).join("");
  const cases: unknown[][] = [
    [1.5e300, "1.5e+%", "!"],
    [12n, 12n, "1"],
    [Buffer.from("ab"), Buffer.from("_b"), "!"],
    [null, "%", "!"],
    ["a", "a", null],
    ["a", "a", "ab"],
    ["a", "%".repeat(50_001), "!"],
    ["a".repeat(50_000), "a".repeat(50_000), "!"],
    ["😀".repeat(300) + "b", `%${"😀".repeat(250)}B`, "!"],
    ["😀".repeat(300) + "b", `%${"😀".repeat(250)}c`, "!"],
  ];
  for (let i = 0; i < 20_000; i++) {
    const few = Array.from({ length: 4 }, () => letters[below(letters.length)] ?? "");
    cases.push([word(few), word([...few, "%"]), "!"]);
  }
  for (const [text, pattern, escape] of cases) {
    for (const [want, got] of [
      results("select ? like ?", text, pattern),
      results("select ? like ? escape ?", text, pattern, escape),
    ]) {
      assert.deepEqual(got, want, JSON.stringify([String(text), String(pattern)]).slice(0, 100));
    }
  }
});
