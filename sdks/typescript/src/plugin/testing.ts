/**
 * Tests of a machine without a cluster, for node:test or any other runner.
 *
 * @module
 */

import { AssertionError } from "node:assert";
import { inspect, isDeepStrictEqual } from "node:util";

import { parse } from "../client/json.js";
import { LATER, Refused } from "../errors.js";
import { Notice } from "./calls.js";
import { Entry, MILLISECOND, NO_BYTES, type Output } from "./entry.js";
import { installGuard } from "./guard.js";
import type { Handler, Kind } from "./handlers.js";
import { asBuffer, request, type Json } from "./json.js";
import type { Machine, Step } from "./machine.js";
import { Random } from "./random.js";
import { runnerOf, type Role, type Runner } from "./runner.js";

type Names<M, K extends Kind> = { [N in keyof M]-?: M[N] extends Handler<K> ? N : never }[keyof M];
type Request<M, N extends keyof M> = { [Name in N]: M[Name] extends Handler<Kind, infer Input> ? Input : never };
type Answer<H> = H extends Handler<Kind, unknown, infer T> ? (T extends Uint8Array ? unknown : Json<T>) : never;
type Raw = string | Uint8Array;

const LATE_COUNT = 100; // late timers in one tick
const NEVER_SENT = 2 ** 52; // the index of no command

installGuard();

/** A command, and its answer so far. */
export class Sent<T = unknown> {
  value = NO_BYTES;
  error = LATER;

  constructor(readonly entry: Entry) {}

  get waiting(): boolean {
    return this.error === LATER;
  }

  /** Returns the answer's JSON, or throws Refused. */
  result(): T {
    if (this.waiting) throw new AssertionError({ message: `command ${this.entry.index} still waits for its answer` });
    if (this.error) throw new Refused(this.error, BigInt(this.entry.index), this.value);
    return parse(this.value.toString()) as T;
  }
}

/**
 * Plays the node, its callers and its clock.
 *
 * After every step it checks the invariant. It also gives each step to a new machine that has restored the last
 * snapshot, and expects the same result and state. So every test tests determinism and snapshots too. After each later
 * answer, such a machine gets a give-up that has crossed the answer, and must not react to it.
 *
 * The twin of a SqlMachine runs unordered queries backwards. What a step throws is rolled back, and then thrown here.
 */
export class Replica<M extends Machine> {
  /** In Unix nanoseconds. */
  time = 1_700_000_000n * 10n ** 9n;
  quota: number;
  readonly events: Output[] = [];
  readonly #kind: new () => M;
  readonly #runner: Runner<M>;
  readonly #callers = new Map<string, number>();
  readonly #waiting = new Map<number, Sent>();
  #index = 0;

  constructor(kind: new () => M, { quota = 0 }: { quota?: number } = {}) {
    this.#kind = kind;
    this.quota = quota;
    this.#runner = this.#open("test");
    this.machine.invariant?.();
  }

  get machine(): M {
    return this.#runner.machine;
  }

  /** Executes a command, whose answer may come later. Each name of a caller has a session. */
  send(command: Raw, caller?: string): Sent;
  send<N extends Names<M, "command">>(command: Request<M, N>, caller?: string): Sent<Answer<M[N]>>;
  send(command: unknown, caller = ""): Sent {
    const index = ++this.#index;
    if (!this.#callers.has(caller)) this.#callers.set(caller, index);
    const sent = new Sent(new Entry(this.time, index, request(command), this.quota, this.#callers.get(caller), caller));
    this.#waiting.set(index, sent);
    const { value, error } = this.#step(sent.entry);
    if (error !== LATER) this.#settle(index, value, error);
    return sent;
  }

  /** Returns the answer's JSON, or throws Refused. */
  propose(command: Raw, caller?: string): unknown;
  propose<N extends Names<M, "command">>(command: Request<M, N>, caller?: string): Answer<M[N]>;
  propose(command: unknown, caller?: string): unknown {
    return this.send(request(command), caller).result();
  }

  /** Returns the answer's JSON, or throws Refused. */
  query(query?: Raw): unknown;
  query<N extends Names<M, "query">>(query: Request<M, N>): Answer<M[N]>;
  query(query: unknown = ""): unknown {
    const before = stateOf(this.#runner);
    const answer = this.#runner.query(new Entry(this.time, this.#index, request(query)));
    expectSame("the query has changed the state", before, stateOf(this.#runner));
    return parse(answer.toString());
  }

  /** Lets time pass, with a tick for each timer. To let a command come before late timers, raise `time` instead. */
  advance(milliseconds: number): void {
    if (milliseconds < 0) throw new RangeError("the time of a group never decreases");
    const end = this.time + BigInt(Math.ceil(milliseconds)) * MILLISECOND;
    for (let due; (due = this.#runner.due) > 0n && due <= end;) {
      if (due > this.time) this.time = due;
      this.#step(new Entry(this.time));
    }
    this.time = end;
  }

  /** Ends a caller's session. */
  end(caller = ""): void {
    const id = this.#callers.get(caller);
    if (id === undefined)
      throw new RangeError(`the caller ${JSON.stringify(caller)} has no session: it has sent nothing, or has ended`);
    this.#callers.delete(caller);
    this.#step(new Entry(this.time), new Notice("callerEnded", id));
  }

  /** Tells the machine that nobody waits for a command any more. After the answer, that must change nothing. */
  giveUp({ entry }: Sent): void {
    this.#step(new Entry(this.time), new Notice("callGivenUp", entry.caller, entry.index));
  }

  /** Sends the machine's examples, while time passes and callers end. `diarchy plugin verify` tries much more. */
  runExamples(count = 200, seed = 1): void {
    const { machine } = this;
    const random = new Random(seed);
    if (!machine.exampleCommand) throw new TypeError("the machine has no method exampleCommand");
    for (let i = 0; i < count; i++) {
      const caller = random.pick(["a", "b", "c"]);
      this.send(
        request(machine.nextCommand && random.float() < 0.5 ? machine.nextCommand(random) : machine.exampleCommand(random)),
        caller,
      );
      this.advance(10 ** random.int(0, 4));
      if (random.float() < 0.1) this.end(caller);
    }
  }

  #open(role: Role): Runner<M> {
    const runner = runnerOf(this.#kind, role);
    runner.machine.onOpen?.({ directory: undefined, commandBytes: 0, resultBytes: 0 });
    return runner;
  }

  #step(entry: Entry, ...notices: Notice[]): Step {
    const { time, index, data, quota, caller, callerName } = entry;
    const twin = this.#open("twin");
    try {
      twin.machine.restore([stateOf(this.#runner)], this.machine.version);
      const again = new Entry(time, index, Buffer.from(data), quota, caller, callerName);
      for (const runner of [this.#runner, twin]) runner.late = { wait: true, fire: index + notices.length > 0 ? 0 : LATE_COUNT };
      const step = this.#runner.execute(entry, notices);
      expectSame("a restored replica answers differently", outcome(step), outcome(twin.execute(again, notices)));
      expectSame("a restored replica gets another state", stateOf(this.#runner), stateOf(twin));
      this.machine.invariant?.(step);
      for (const output of step.outputs) {
        if (output.call === 0) this.events.push(output);
        else this.#giveUpLate(this.#settle(output.call, output.data, output.error).entry);
      }
      return step;
    } catch (error) {
      const where = index > 0 ? `in command ${index}: ${data.toString().slice(0, 200)}` : `in a tick ${inspect(notices)}`;
      if (error instanceof Error) Object.assign(error, { where }); // runners print an error's fields
      throw error;
    } finally {
      twin.machine.onClose?.();
    }
  }

  /**
   * Compares a give-up that has crossed the answer with a stranger's, for a command that was never sent. A machine that
   * tells two of those apart records their numbers, so a difference proves nothing. Then they come from the same caller,
   * which still shows a reaction to the call.
   */
  #giveUpLate({ index, caller }: Entry): void {
    const state = stateOf(this.#runner);
    const reaction = (from: number, call: number): unknown => {
      const twin = this.#open("twin");
      try {
        twin.machine.restore([state], this.machine.version);
        twin.late = { wait: true, fire: 0 };
        const step = twin.execute(new Entry(this.time), [new Notice("callGivenUp", from, call)]);
        return [outcome(step), stateOf(twin).toString("latin1")];
      } finally {
        twin.machine.onClose?.();
      }
    };
    const advice = "take back what an answer has given only on Notice.endsCaller";
    const what = `command ${index} was answered, but the machine reacts to a give-up that crosses the answer; ${advice}`;
    const late = reaction(caller, index);
    for (const from of [undefined, caller]) {
      const neverSent = (call: number): unknown => reaction(from ?? call, call);
      const idle = neverSent(NEVER_SENT);
      if (isDeepStrictEqual(late, idle)) return;
      if (isDeepStrictEqual(idle, neverSent(NEVER_SENT + 1))) expectSame(what, late, idle);
    }
  }

  #settle(index: number, value: Buffer, error: string): Sent {
    const sent = this.#waiting.get(index);
    if (!sent) throw new AssertionError({ message: `the machine has answered command ${index}, which does not wait` });
    this.#waiting.delete(index);
    return Object.assign(sent, { value, error });
  }
}

function stateOf(runner: Runner): Buffer {
  const parts = runner.snapshot();
  if (!(Symbol.iterator in parts)) throw new TypeError("Replica cannot wait for a snapshot: use 'diarchy plugin verify'");
  return Buffer.concat(Array.from(parts, asBuffer));
}

function outcome({ value, error, outputs }: Step): unknown {
  return {
    value: value.toString("latin1"),
    error,
    outputs: outputs.map((output) => ({ ...output, data: output.data.toString("latin1") })),
  };
}

function expectSame(what: string, one: unknown, other: unknown): void {
  if (isDeepStrictEqual(one, other)) return;
  const shown = (value: unknown): string => (value instanceof Buffer ? value.toString() : JSON.stringify(value)).slice(0, 1000);
  throw new AssertionError({ message: `${what}:\n  ${shown(one)}\n  ${shown(other)}` });
}
