import assert from "node:assert/strict";
import { randomBytes, randomUUID } from "node:crypto";
import { mkdtempSync, readdirSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { suite, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { inspect, promisify } from "node:util";

import { create } from "@bufbuild/protobuf";
import { Calls, command, Machine, NotDeterministic, query, Random, Refused, Timers, type Notice } from "diarchy/plugin";
import { Replica } from "diarchy/plugin/testing";
import * as z from "zod";

import { ApplyRequestSchema } from "../src/gen/fsm_pb.js";
import { duringHandover } from "../src/plugin/handover.js";
import { laneFrames } from "../src/plugin/lane.js";
import { Service } from "../src/plugin/service.js";
import { Spool } from "../src/plugin/spool.js";

import { inPieces, PIECE_BYTES } from "../src/plugin/pieces.js";
import { readState, writeState } from "../src/plugin/state.js";

abstract class Named extends Machine {
  readonly name = "m";
}

class Point {
  constructor(public x: number) {}
}

class Holder extends Named {
  override readonly classes = { Point };
  x: unknown = 0;
}

function restored<M extends Machine>(from: Machine, to: M): M {
  to.restore([from.snapshot() as Buffer], from.version);
  return to;
}

function roundTrip<T>(x: T): T {
  return restored(Object.assign(new Holder(), { x }), new Holder()).x as T;
}

function running(body: (machine: Holder) => unknown): Replica<Holder> {
  return new Replica(
    class extends Holder {
      override onCommand = () => body(this);
    },
  );
}

const inCommand = (body: (machine: Holder) => unknown) => running(body).propose("");

suite("snapshots", () => {
  test("restore values with their types and order", () => {
    const values = [
      [NaN, -Infinity, -0, 0.1, 1n << 99n, undefined, null, "\udcff ü"],
      Object.assign([], { 2: "after two holes", length: 4 }),
      { b: 1, a: undefined, $ref: 0, $$: { $hole: 0 }, toString: 1 },
      [{ $hole: 0 }, { $Map: [] }, JSON.parse('{"__proto__":{"a":1}}')],
      Object.assign(Object.create(null), { a: 1 }),
      new Map<unknown, unknown>([
        [9, new Set([2, 1])],
        [{ key: 1 }, new Date(7)],
      ]),
      [Buffer.of(255), Uint8Array.of(1, 2, 3).subarray(1), new Point(3), new Calls(), new Date(NaN)],
    ];
    const shown = (value: unknown) => inspect(value, { depth: null });
    for (const value of values) assert.equal(shown(roundTrip(value)), shown(value));
  });

  test("have the same bytes in every release", () => {
    const [owner, date] = [[] as unknown[], new Date(0)];
    const frozen = Object.freeze([owner, {}]);
    owner.push(frozen);
    const x = [
      frozen,
      new Map<unknown, unknown>([
        [date, new Set([date, 1n])],
        ["k", new Map()],
      ]),
      { $a: undefined, b: Object.assign([], { 1: -0 }) },
      ...[Object.freeze(new Point(3)), Object.freeze(new Date(NaN)), Buffer.of(255)],
    ];
    assert.equal(
      writeState({ x }, { Point }).toString(),
      '{"x":[{"$frozen":[[{"$frozen":[{"$ref":2},{}]}],{"$ref":3}]},' +
        '{"$Map":[[{"$Date":"1970-01-01T00:00:00.000Z"},{"$Set":[{"$ref":5},{"$bigint":"1"}]}],["k",{"$Map":[]}]]},' +
        '{"$$a":{"$undefined":0},"b":[{"$hole":0},-0]},{"$frozen":{"$class Point":{"x":3}}},{"$frozen":{"$Date":null}},{"$Buffer":"/w=="}]}',
    );
  });

  test("write a date as JSON does, and read it back", () => {
    const times = [
      -8.64e15,
      8.64e15,
      -1,
      86_399_999,
      86_400_000,
      ...Array.from({ length: 5000 }, (_, i) => (i - 2500) ** 3 * 98_761),
    ];
    const x = times.map((time) => new Date(time));
    assert.equal(writeState({ x }, {}).toString(), JSON.stringify({ x: x.map(($Date) => ({ $Date })) }));
    assert.deepEqual(roundTrip(x), x);
  });

  test("read a long map in pieces", () => {
    const awkward = ['],["', "\\", '{"$Map":[', "}]}é€"].map((text) => text.repeat(500));
    const long = (): Map<unknown, unknown> =>
      new Map(Array.from({ length: 200 }, (_, i) => [{ i }, [awkward[i % awkward.length], new Map([[i, []]])]]));
    const x = { first: long(), awkward, short: new Map([[1, 2]]), inner: new Map([[0, long()]]), last: long() };
    x.last.set(x.first, x.last);
    const written = writeState({ x }, {});
    assert.deepEqual(
      inPieces(written).maps.map((pieces) => pieces.length > 1),
      [true, true],
    );
    const read = (bytes: Buffer) => readState([bytes], {}, () => {});
    assert(writeState(read(written), {}).equals(written));
    for (const length of [PIECE_BYTES + 9000, written.length - 4])
      assert.throws(() => read(written.subarray(0, length)), SyntaxError);
  });

  test("keep an object that is there twice", () => {
    const [date, ring] = [new Date(0), new Map<string, unknown>()];
    ring.set("self", ring);
    const copy = roundTrip({ frozen: Object.freeze([date]), ring, date, other: new Date(0) });
    assert.equal(copy.date, copy.frozen[0]);
    assert.notEqual(copy.date, copy.other);
    assert.equal(copy.ring.get("self"), copy.ring);
  });

  test("follow a chain of any length", () => {
    const links: ((next: unknown) => object)[] = [
      (next) => ({ next }),
      (next) => [next],
      (next) => new Set([next]),
      (next) => new Map([[next, {}]]),
      (next) => Object.freeze({ next }),
    ];
    const holder = new Holder();
    for (let i = 0; i < 50_000; i++) holder.x = links[i % links.length]!(holder.x);
    assert((holder.snapshot() as Buffer).equals(restored(holder, new Holder()).snapshot() as Buffer));
  });

  test("do not depend on whether a frozen constant has been restored", () => {
    const twice = (constant: object) => {
      const replica = running((m) => (m.x = [m.x, constant]));
      replica.propose("");
      replica.propose("");
    };
    twice(Object.freeze({ count: 0 }));
    assert.throws(() => twice({ count: 0 }), /another state/);
  });

  test("refuse what a restore would change", () => {
    assert.throws(() => roundTrip({ a: [() => 0] }), /x\.a\.0 is a function/);
    assert.throws(() => roundTrip(new Map([["k", /a/]])), /x\.k is a RegExp/);
    assert.throws(() => roundTrip(new (class Points extends Array {})()), /is a Points/);
    assert.throws(() => roundTrip([new Timers(() => {})]), /field of the machine itself/);
    const ring: unknown[] = [];
    ring.push({}, ring);
    assert.throws(() => roundTrip(Object.freeze(ring)), /frozen object that contains itself/);
    const without = Object.assign(new Holder(), { classes: {} });
    assert.throws(() => restored(Object.assign(new Holder(), { x: new Point(1) }), without), /class Point/);
  });

  test("a new field starts anew, and a renamed one needs a migration", () => {
    class Renamed extends Named {
      override readonly version = "2";
      y = 0;
      added = [1];
    }
    class Migrating extends Renamed {
      override migrate(state: Record<string, unknown>, version: string) {
        if (version === "1") state.y = state.x;
        delete state.x;
      }
    }
    const old = Object.assign(new Holder(), { x: 7 });
    assert.throws(() => restored(old, new Renamed()), /the field "x"/);
    const { y, added } = restored(old, Object.assign(new Migrating(), { added: [2] }));
    assert.deepEqual([y, added], [7, [1]]);
  });

  test("hand an upgrade what they would refuse, and the next version must mend it", () => {
    class Unlisted {
      n = 3;
    }
    class Mending extends Holder {
      override readonly version = "2";
      override migrate(state: Record<string, unknown>) {
        const [unlisted, , first, again] = state.x as [Unlisted, unknown, object, object];
        state.x = [unlisted.n, first === again];
      }
    }
    const twice = {};
    const old = Object.assign(new Holder(), { x: [new Unlisted(), () => 0, twice, twice] });
    const upgraded = <M extends Machine>(from: Machine, to: M): M => duringHandover(true, [], () => restored(from, to));
    assert.deepEqual(upgraded(old, new Mending()).x, [3, true]);
    assert.throws(() => restored(old, new Mending()), /x\.0 is a Unlisted/);
    assert.throws(() => upgraded(old, new Holder()), /x\.0 is of the class Unlisted/);
    assert.throws(() => upgraded(old, Object.assign(new Holder(), { classes: { Unlisted } })), /x\.1 is of the class Function/);
    assert.throws(() => upgraded(Object.assign(new Holder(), { x: /a/ }), new Mending()), /is a RegExp/);
  });

  test("lose the unknown fields that an upgrade names, with their classes", () => {
    const later = Object.assign(new Holder(), { x: 7, added: [new Point(1)] });
    const back = (...drop: string[]) =>
      duringHandover(true, drop, () => restored(later, Object.assign(new Holder(), { classes: {} })));
    for (const drop of ["*", "added", "added.*"]) {
      const machine = back(drop, "x");
      assert.deepEqual([machine.x, "added" in machine], [7, false]);
    }
    assert.throws(() => back("other"), /the field "added".*--drop-field/);
  });

  test("wait in a file that has no name", (t) => {
    const directory = mkdtempSync(`${tmpdir()}/spool`);
    t.after(() => rmSync(directory, { recursive: true }));
    const [spool, parts] = [new Spool(directory), [randomBytes(3), randomBytes(2 << 20)]];
    for (const part of parts) spool.add(part);
    assert(Buffer.concat([...spool]).equals(Buffer.concat(parts)));
    assert.deepEqual(readdirSync(directory), []);
    spool.close();
  });
});

suite("commands", () => {
  test("a wrong class fails at the start", () => {
    const having = (fields: () => object) => () =>
      new Replica(
        class extends Named {
          constructor() {
            super();
            Object.assign(this, fields());
          }
        },
      );
    const cases: [() => object, RegExp][] = [
      [() => ({ name: "" }), /must be strings/],
      [() => ({ version: 1 }), /must be strings/],
      [() => ({ answer: command(() => 0) }), /hides a part/],
      [() => ({ digest: "" }), /hides a part/],
      [() => ({ go: command(async () => await sleep(0)) }), /cannot be async/],
      [() => ({ invariant: async () => await sleep(0) }), /cannot be async/],
      [() => ({ go: command(((n: number) => n) as () => number) }), /expected command\(schema/],
      [() => ({ classes: { Cache: class extends Map {} } }), /Cache extends Map/],
      [() => ({ seen: new WeakSet() }), /seen is a WeakSet/],
    ];
    for (const [fields, why] of cases) assert.throws(having(fields), why);
  });

  class Typed extends Named {
    go = command(z.strictObject({ n: z.int().max(2), more: z.unknown().optional() }), ({ n }) => n);
    big = command(z.string().transform(BigInt), (n) => n > 0n);
    none = command(() => {});
    half = command(z.unknown(), (n) => (typeof n === "bigint" ? n / 2n : NaN));
    look = query(() => ({ at: new Date(0), map: new Map([[1, new Set([Buffer.of(1)])]]) }));
  }

  test("bad input is refused", () => {
    const replica = new Replica(Typed);
    const odd = ["NaN", "1e999", '"\\ud800"', '{"\\ud800":1}', '{"__proto__":{}}', "[".repeat(99_999) + "]".repeat(99_999)];
    const cases: [string | Buffer, RegExp][] = [
      ...odd.map((text): [string, RegExp] => [`{"go":{"n":1,"more":${text}}}`, /expected JSON/]),
      [Buffer.from('{"big":"\xff"}', "latin1"), /expected JSON/],
      ...["null", "[]", "{}", '{"look":{}}', '{"constructor":{}}', '{"none":{},"go":{}}'].map((text): [string, RegExp] => [
        text,
        /fields go, big, none, half$/,
      ]),
      ['{"go":{"n":3}}', /go\.n: /],
      ['{"go":{"n":1,"m":1}}', /"m"/],
      ['{"none":{"n":1}}', /none: expected \{\}/],
      ['{"big":"x"}', /big: the schema cannot convert/],
    ];
    for (const [data, message] of cases) assert.throws(() => replica.propose(data), { name: "Refused", message });
  });

  test("answers have their types", () => {
    const replica = new Replica(Typed);
    const look: { at: string; map: Record<string, string[]> } = replica.query({ look: {} });
    assert.deepEqual(look, { at: "1970-01-01T00:00:00.000Z", map: { 1: ["AQ=="] } });
    assert.equal(replica.propose({ big: "7" }) satisfies boolean, true);
    assert.equal(replica.propose({ none: {} }), null);
    assert.equal(replica.propose({ half: 2n ** 64n - 2n }), 2n ** 63n - 1n);
    assert.throws(() => replica.propose({ half: "" }), { name: "Refused", message: /was executed/ });
    // @ts-expect-error n is a number
    assert.throws(() => replica.propose({ go: { n: "1" } }), Refused);
    // @ts-expect-error look is a query
    assert.throws(() => replica.propose({ look: {} }), Refused);
  });

  test("an event has the bytes of its moment", () => {
    const replica = running((m) => {
      const bytes = Buffer.from("a");
      m.emit("", bytes);
      bytes.write("b");
    });
    replica.propose("");
    assert.equal(replica.events[0]?.data.toString(), "a");
  });

  test("clocks are the entry's", () => {
    class Day extends Date {}
    const clocks = () => [Date.now(), +new Date(), +new Day(), Date.parse(Date()), performance.now()];
    assert.deepEqual(inCommand(clocks), Array(5).fill(1.7e12));
    const format = new Intl.DateTimeFormat("en", { year: "numeric" });
    const others = () => [
      process.hrtime([1, 0]),
      process.hrtime.bigint(),
      format.format(),
      format.formatToParts()[0]?.value,
      +new Date(5),
    ];
    assert.deepEqual(inCommand(others), [[1.7e9 - 1, 0], 17n * 10n ** 17n, "2023", "2023", 5]);
    process.env.TZ = "Asia/Tokyo";
    assert.equal(
      inCommand(() => new Date().getHours()),
      22,
    );
  });

  test("random numbers are the entry's", () => {
    const replica = running(() => [Math.random(), Math.random()]); // Replica compares them with a twin's
    assert.equal(new Set([replica.propose(""), replica.propose("")].flat()).size, 4);
    const sources = [
      () => randomUUID(),
      () => randomBytes(1),
      () => crypto.randomUUID(),
      () => crypto.getRandomValues(Buffer.of(0)),
      () => setTimeout(() => {}),
      () => sleep(0),
      () => fetch("data:,"),
    ];
    for (const source of sources) assert.throws(() => inCommand(source), NotDeterministic);
  });

  test("random numbers never change, and cover their range", () => {
    const random = new Random(1);
    assert.deepEqual([random.int(0, 999), random.int(0, 999), random.int(0, 999)], [756, 410, 588]);
    assert.deepEqual(new Set(Array.from({ length: 100 }, () => random.int(-1, 1))), new Set([-1, 0, 1]));
  });

  test("nothing changes outside of commands", async () => {
    assert.throws(() => inCommand(() => randomUUID()));
    assert(Math.min(Date.now(), +new Date()) > 1.71e12);
    assert(new Date().constructor === Date && structuredClone(new Date()) instanceof Date);
    assert.notEqual(crypto.randomUUID(), randomUUID());
    await promisify(setTimeout)(0);
  });

  test("a date in place of a span is pointed out once", (t) => {
    const warn = t.mock.method(console, "warn", () => {});
    class Alarm extends Named {
      timers = new Timers(() => {});
      arm = command(z.boolean(), (wrong) => this.timers.set("a", wrong ? Date.now() + 1000 : 1e15, undefined));
    }
    const replica = new Replica(Alarm);
    replica.propose({ arm: false });
    assert.equal(warn.mock.callCount(), 0);
    replica.propose({ arm: true });
    assert.equal(warn.mock.callCount(), 1);
    assert.match(String(warn.mock.calls[0]?.arguments[0]), /due in 54 years/);
  });

  test("timers fire once, and in order", () => {
    const expected = new Map<string, number>();
    class Alarms extends Named {
      even = new Timers((_, key) => this.emit(key, null));
      odd = new Timers((_, key) => this.emit(key, null));
      arm = command(() => {
        const { random } = this.entry;
        for (let i = 0; i < 2000; i++) {
          const [key, at] = [String(random.int(0, 99)), random.int(1, 20)];
          const timers = at % 2 ? this.odd : this.even;
          assert.equal(this.even.cancel(key) || this.odd.cancel(key), i > 0 && expected.delete(key));
          if (i === 0) expected.clear();
          timers.set(key, 50, undefined);
          timers.set(key, i % 2 ? at : new Date(Date.now() + at), undefined);
          expected.set(key, at);
        }
        this.even.set("never", Infinity, undefined);
      });
    }
    const replica = new Replica(Alarms);
    replica.propose({ arm: {} });
    replica.advance(1e9);
    const order = [...expected].sort(([a, x], [b, y]) => x - y || (a < b ? -1 : 1)).map(([key]) => key);
    assert.deepEqual(
      replica.events.map((event) => event.topic),
      order,
    );
  });

  test("a later answer can be a refusal", () => {
    class Desk extends Named {
      calls = new Calls();
      wait = command(() => this.calls.wait());
      refuse = command(() => this.answer(this.calls.shift()!, new Refused("")));
    }
    const replica = new Replica(Desk);
    const call = replica.send({ wait: {} });
    replica.propose({ refuse: {} });
    assert.throws(() => call.result(), /without a reason/);
  });
});

test("Replica finds faults", () => {
  let outside = 0;
  assert.throws(() => inCommand(() => outside++), /answers differently/);
  assert.throws(() => inCommand((m) => void (m.x = outside++)), /another state/);
  assert.throws(() => inCommand((m) => m.answer({ index: 9, caller: 1 }, 0)), /does not wait/);
  assert.throws(() => inCommand(() => Promise.resolve()), /promise/);
  class Faulty extends Holder {
    count = query(() => (this.x = 1));
    speak = query(() => this.emit("", 0));
    override invariant = (last?: unknown) => assert(!last, "broken");
  }
  assert.throws(() => new Replica(Faulty).query({ count: {} }), /query has changed/);
  assert.throws(() => new Replica(Faulty).query({ speak: {} }), /only a command/);
  assert.throws(() => new Replica(Faulty).send("{}"), { message: "broken", where: "in command 1: {}" });
});

class Waiting extends Named {
  calls = new Calls();
  wait = command(() => this.calls.wait());
  serve = command(() => this.answer(this.calls.shift() ?? assert.fail(), 0));

  override onNotice({ withdrawn }: Notice): void {
    this.emit("withdrawn", withdrawn.length);
  }
}

test("only calls that wait are withdrawn", () => {
  const replica = new Replica(Waiting);
  const calls = [replica.send({ wait: {} }), replica.send({ wait: {} })];
  replica.propose({ serve: {} });
  for (const call of calls) replica.giveUp(call);
  assert.equal(replica.events.map((event) => event.data.toString()).join(), "0,1");
});

/** Answers a call of a machine that emits something at each notice. */
function serveWith(event: (notice: Notice) => unknown): void {
  class Noting extends Waiting {
    override onNotice(notice: Notice): void {
      this.emit("noted", event(notice));
    }
  }
  const replica = new Replica(Noting);
  replica.send({ wait: {} });
  replica.send({ serve: {} });
}

test("Replica finds a reaction to a late give-up", () => {
  const faults: ((notice: Notice) => unknown)[] = [(n) => n.call === 1, (n) => n.caller === 1, (n) => [n.caller, n.call === 1]];
  for (const fault of faults) assert.throws(() => serveWith(fault), /crosses the answer/);
});

test("a late give-up may be noted", () => {
  for (const part of ["kind", "caller", "call"] as const) assert.doesNotThrow(() => serveWith((notice) => notice[part]));
});

test("the outputs of timers leave as they are made, and queries wait meanwhile", async () => {
  for (const isDurable of [false, true]) {
    let fired = 0;
    class Letters extends Named {
      timers = new Timers(() => this.emit(String(fired++), Buffer.alloc(600_000)));
      constructor() {
        super();
        this.timers.load(Array.from("abcdef", (key) => ({ key, at: 1n, value: undefined })));
        if (isDurable) Object.assign(Letters.prototype, { onCommit: () => undefined });
      }
    }
    const service = new Service(Letters);
    const seen = [];
    let halfway;
    for (const reply of service.apply(create(ApplyRequestSchema, { last: true, time: 1n }))) {
      seen.push(`${reply.outputs.length} of ${fired}${service.halfway ? ", halfway" : ""}`);
      halfway ??= service.halfway;
    }
    assert.deepEqual(seen, [...[2, 3, 4, 5, 6].map((n) => `1 of ${n}, halfway`), "1 of 6"]);
    await halfway;
  }
});

test("the lane's messages may be cut anywhere, and are bounded", () => {
  const stream = Buffer.from("\x02\0\0\0ab\0\0\0\0\x01\0\0\0c");
  for (let size = 1; size <= stream.length; size++) {
    const [frames, got] = [laneFrames(), [] as string[]];
    for (let at = 0; at < stream.length; at += size)
      got.push(...Array.from(frames.after(stream.subarray(at, at + size)), String));
    assert.deepEqual(got, ["ab", "", "c"]);
  }
  assert.throws(() => laneFrames().after(Buffer.of(0, 0, 0, 5)), RangeError);
});

test("each id is new", () => {
  class Issuer extends Named {
    ids = new Set<string>();
    timers = new Timers(() => this.draw());

    override onCommand(key: Buffer): void {
      this.timers.set(key.toString(), 0);
      this.draw();
    }

    draw(): void {
      this.ids.add(this.entry.newId()).add(this.entry.newId());
    }
  }
  const replica = new Replica(Issuer);
  for (const key of "ab") {
    replica.propose(key);
    replica.advance(0);
  }
  assert.equal(replica.machine.ids.size, 8);
});

test("an error that JSON drops from a result is logged once", (t) => {
  const { mock } = t.mock.method(console, "error", () => undefined);
  inCommand(() => [{}, Object.assign(new Error("sold"), { code: 7 })]);
  assert.equal(mock.callCount(), 0);
  const result = inCommand(() => ({ seats: [{ err: new Error("sold") }] }));
  assert.deepEqual(result, { seats: [{ err: {} }] });
  assert.equal(mock.callCount(), 1);
  assert.match(String(mock.calls[0]?.arguments[0]), /result\.seats\[\]\.err.*"check":"dropped-errors"/);
});
