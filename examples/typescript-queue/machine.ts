// The queue of examples/queue in TypeScript, with the same commands, answers and events. docs/developing/queue.md explains it.

import assert from "node:assert/strict";

import { Calls, command, Machine, Refused, Timers, type Call, type Notice, type Random } from "diarchy/plugin";
import * as z from "zod";

const Id = z.int().min(0);
const Byte = z.int().min(0).max(255);
const Put = z.strictObject({ body: z.string(), timeout_ms: z.uint32().default(0), tries: Byte.default(0) });
const Report = z.strictObject({ id: Id, attempt: Byte, reason: z.string().default("") });

type State = "ready" | "taken" | "paused" | "dead" | "done" | "dropped";

export interface Job {
  /** The number of the command that put it. */
  id: number;
  body: string;
  timeout_ms: number;
  tries: number;
  state: State;
  attempt: number;
  /** Why the last attempt failed. */
  reason?: string | undefined;
}

const sizeOf = (job: Job): number => Buffer.byteLength(job.body) + 512;
const sorted = (ids: Iterable<number>): number[] => [...ids].sort((a, b) => a - b);

export default class Queue extends Machine {
  readonly name = "typescript-queue"; // its snapshots are not those of the queue in Go
  override readonly queriesIgnoreTime = true;

  jobs = new Map<number, Job>();
  ready: number[] = []; // oldest first
  dead = new Set<number>();
  taken = new Map<number, Call>(); // the take that got each job
  takes = new Calls(); // the takes that wait for a job
  size = 0;

  // The timeout of each taken job, and the end of each pause.
  timers = new Timers<number>((id) => {
    const job = this.job(id);
    if (job.state === "paused") this.move(job, "ready");
    else this.retry(job, "ready", "timed out");
    this.dispatch();
  });

  put = command(Put, ({ body, timeout_ms, tries }) => {
    const job: Job = {
      id: this.entry.index,
      body,
      timeout_ms: timeout_ms || 30_000,
      tries: tries || 3,
      state: "ready",
      attempt: 0,
    };
    this.entry.checkQuota(this.size, this.size + sizeOf(job));
    this.jobs.set(job.id, job);
    this.size += sizeOf(job);
    const answer = { ...this.move(job, "ready") }; // a copy, since a waiting worker may get it at once
    this.dispatch();
    return answer;
  });

  take = command(() => {
    const { index, caller } = this.entry;
    return this.ready.length > 0 ? this.give({ index, caller }) : this.takes.wait();
  });

  done = command(Report, ({ id, attempt }) => this.move(this.running(id, attempt), "done"));

  fail = command(Report, ({ id, attempt, reason }) => {
    return this.retry(this.running(id, attempt), "paused", Array.from(reason).slice(0, 100).join(""));
  });

  drop = command(Id, (id) => {
    if (!this.dead.delete(id)) throw new Refused(`job ${id} is no dead letter`);
    return this.move(this.job(id), "dropped");
  });

  /** A worker that has given a take up too late has got the job, so only its end releases that. */
  override onNotice(notice: Notice): void {
    const ended = [...this.taken].filter(([, take]) => notice.endsCaller(take.caller)).map(([id]) => id);
    for (const id of sorted(ended)) this.retry(this.job(id), "ready", "the worker has ended");
    this.dispatch();
  }

  /** The job with an id, or the status if the query is empty. */
  override onQuery(data: Buffer): unknown {
    if (data.length === 0) {
      const status = {
        jobs: this.jobs.size,
        ready: this.ready.length,
        taken: this.taken.size,
        dead: this.dead.size,
        waiting: this.takes.size,
      };
      return this.dead.size > 0 ? { ...status, oldest_dead: [...this.dead].slice(0, 100) } : status;
    }
    const id = data.toString("utf8", 0, 20);
    const job = /^\d+$/.test(id) && this.jobs.get(Number(id));
    if (!job) throw new Refused(`the queue has no job ${JSON.stringify(id)}`);
    return job;
  }

  private job(id: number | undefined): Job {
    return this.jobs.get(id ?? 0) ?? assert.fail(`job ${id} is missing`);
  }

  private running(id: number, attempt: number): Job {
    if (this.taken.has(id) && this.job(id).attempt === attempt) return this.job(id);
    throw new Refused(`attempt ${attempt} at job ${id} is not running: it may have timed out`);
  }

  private give(take: Call): Job {
    const job = this.job(this.ready.shift());
    job.attempt++;
    this.taken.set(job.id, take);
    this.timers.set(String(job.id), job.timeout_ms, job.id);
    return this.move(job, "taken");
  }

  private dispatch(): void {
    for (let take; this.ready.length > 0 && (take = this.takes.shift());) this.answer(take, this.give(take));
  }

  private retry(job: Job, to: State, reason: string): Job {
    job.reason = reason || undefined;
    return this.move(job, job.attempt === job.tries ? "dead" : to);
  }

  private move(job: Job, to: State): Job {
    if (job.state === "taken") {
      this.taken.delete(job.id);
      this.timers.cancel(String(job.id));
    }
    job.state = to;
    if (to === "ready") this.ready.push(job.id);
    if (to === "paused") this.timers.set(String(job.id), 1000 << Math.min(job.attempt - 1, 8), job.id);
    if (to === "dead") this.dead.add(job.id);
    if (to === "done" || to === "dropped") {
      this.jobs.delete(job.id);
      this.size -= sizeOf(job);
    }
    this.emit(to, job);
    return job;
  }

  override stateBytes(): number {
    return this.size;
  }

  /** Workers can drain the queue while its group is low on memory or disk. */
  override freesRoom(data: Buffer): boolean {
    try {
      return ["take", "done", "fail", "drop"].includes(Object.keys(JSON.parse(data.toString()) as object).join());
    } catch {
      return false;
    }
  }

  override invariant(): void {
    const jobs = [...this.jobs.values()];
    const having = (...states: State[]): number[] => jobs.filter((job) => states.includes(job.state)).map((job) => job.id);
    assert.deepEqual(sorted(this.ready), having("ready"));
    assert.deepEqual(sorted(this.dead), having("dead"));
    assert.deepEqual(sorted(this.taken.keys()), having("taken"));
    assert.deepEqual(sorted(Array.from(this.timers, (timer) => timer.value)), having("taken", "paused"));
    for (const job of jobs) assert(job.attempt <= job.tries, `job ${job.id} was taken too often`);
    const size = jobs.reduce((sum, job) => sum + sizeOf(job), 0);
    assert.equal(this.size, size);
    assert(this.ready.length === 0 || this.takes.size === 0, "a worker waits although a job is ready");
  }

  override exampleCommand(random: Random): unknown {
    const report = { id: random.int(1, 12), attempt: random.int(1, 2) };
    const put = { body: `job ${random.int(0, 99)}`, timeout_ms: random.int(0, 9000), tries: random.int(0, 3) };
    const take = { take: {} };
    return random.pick([{ put }, take, take, take, { done: report }, { fail: report }, { drop: report.id }]);
  }

  override nextCommand(random: Random): unknown {
    if (this.jobs.size === 0) return this.exampleCommand(random);
    const { id, state, attempt } = random.pick([...this.jobs.values()]);
    if (state === "taken") return { [random.pick(["done", "fail"])]: { id, attempt } };
    return state === "dead" ? { drop: id } : { take: {} };
  }

  override exampleQuery(random: Random): unknown {
    return random.pick(["", random.int(1, 12)]);
  }
}
