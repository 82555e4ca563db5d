// The service Machine of docs/reference/plugin-protocol.md: messages in, messages out.

import { create, type MessageInitShape } from "@bufbuild/protobuf";

import { FAILED, Refused } from "../errors.js";
import * as pb from "../gen/fsm_pb.js";
import { Notice } from "./calls.js";
import { crash, isOrdinary } from "./crash.js";
import { Entry, NO_BYTES, type Output } from "./entry.js";
import { described, failure } from "./failure.js";
import { fingerprint } from "./fingerprint.js";
import { duringHandover } from "./handover.js";
import { asBuffer, request as toRequest } from "./json.js";
import { Machine, stateOf, type Step } from "./machine.js";
import { releaseMemory, reportMemory, SNAPSHOT_COPIES } from "./memory.js";
import { Random } from "./random.js";
import { runnerOf, type Runner } from "./runner.js";

const CHUNK_BYTES = 1 << 20;
const RESULT_BYTES_MAX = 4 << 20;
const TOPIC_BYTES_MAX = 4096;
const FIELD_BYTES = 64; // more than what surrounds a result or output in its message
const PROGRESS_MS = 50; // how often the node hears of the timers that fire in a long batch

export class Service {
  readonly #runner: Runner;
  readonly #machine: Machine;
  #directory: string | undefined;
  #entries: pb.Entry[] = []; // of a batch that has not yet arrived whole
  #lost = false; // the state may be half changed, so nobody may see it
  #halfway: Promise<void> | undefined;
  #crash: pb.Crash | undefined; // what has thrown, if it was a command, a timer or a notice
  #toldAt = 0; // when the batch began, or the node last heard of its progress

  constructor(kind: new () => Machine) {
    this.#runner = runnerOf(kind, "node");
    this.#machine = this.#runner.machine;
  }

  /** Is set while a step has paused between its timers, until that step ends. A query must wait for it. */
  get halfway(): Promise<void> | undefined {
    return this.#halfway;
  }

  open(request: pb.OpenRequest): MessageInitShape<typeof pb.OpenReplySchema> {
    const { machine, sql } = this.#runner;
    if (sql && request.reader) {
      sql.openReader(request.dir);
      return { lane: true, laneQueries: true };
    }
    const has = (method: keyof Machine): boolean => machine[method] !== undefined;
    this.#directory = request.dir || undefined;
    const limits = { commandBytes: Number(request.commandBytes), resultBytes: Number(request.resultBytes) };
    const host = machine.onOpen?.({ directory: this.#directory, ...limits }) ?? NO_BYTES;
    const base = Machine.prototype;
    const capabilities = {
      digest: has("digest"),
      durable: has("onCommit"),
      ticks: this.#runner.hasTimers,
      commands: has("exampleCommand"),
      queries: has("exampleQuery"),
      next: has("nextCommand"),
      invariant: has("invariant"),
      quota: has("stateBytes"),
      queriesIgnoreTime: machine.queriesIgnoreTime,
      rejectionsChangeState: machine.rejectionsChangeState,
      events: true,
      callers: true,
      seeded: true,
      batchedNotices: !has("onNotice"),
      typedCalls: machine.onCommand === base.onCommand && machine.onQuery === base.onQuery,
      sql: sql !== undefined,
      keepsValues: sql !== undefined,
      waiting: sql !== undefined,
      canonicalSnapshots: sql !== undefined, // fingerprint.ts says why a state in memory has none
      fingerprints: !sql && !has("onCommit") && machine.snapshot === base.snapshot && machine.restore === base.restore,
      checkFile: sql !== undefined,
      takeOver: sql !== undefined && this.#directory !== undefined,
      lateTimers: sql !== undefined && this.#runner.hasTimers,
    };
    return {
      name: machine.name,
      version: machine.version,
      capabilities,
      host,
      lane: true,
      laneQueries: true,
      snapshotCopies: sql || has("onCommit") || machine.snapshot !== base.snapshot ? 0 : SNAPSHOT_COPIES,
      readers: sql !== undefined,
      interpreter: `Node ${process.versions.node}${sql ? `, ${sql.version}` : ""}`,
      waiting: sql?.waiting() ?? [],
      stateBytes: this.#size(),
    };
  }

  *apply(request: pb.ApplyRequest): Iterable<pb.ApplyReply> {
    if (this.#lost) return; // nothing follows a failure
    for (const entry of request.entries) this.#entries.push(entry);
    if (!request.last) return;
    const entries = this.#entries.splice(0).map((entry) => toEntry(entry, request.seed));
    try {
      const replies = this.#batch(
        request,
        entries.length > 0 ? entries : [new Entry(request.time, 0, NO_BYTES, 0, 0, "", request.seed)],
      );
      yield* this.#machine.onCommit ? whenStored(replies) : replies;
    } catch (error) {
      this.#lost = true;
      // A full disk mostly shows at the commit, which belongs to no command.
      if (this.#runner.sql && !isOrdinary(error)) this.#crash ??= crash(error, pb.Crash_Source.SOURCE_UNSPECIFIED, 0);
      yield create(pb.ApplyReplySchema, {
        batch: request.batch,
        last: true,
        failure: { ...failure(error), ...(this.#crash && { crash: this.#crash }) },
      });
    }
  }

  /** Sends results as they are made, because thousands of them can be large. */
  *#batch({ batch, host, notices, lateWait, lateFire }: pb.ApplyRequest, entries: Entry[]): Iterable<pb.ApplyReply> {
    let reply = create(pb.ApplyReplySchema, { batch });
    let size = 0;
    this.#runner.late = { wait: lateWait, fire: lateFire };
    this.#runner.noticeFailure = "";
    [this.#runner.fired, this.#toldAt] = [0, performance.now()];
    for (const [place, entry] of entries.entries()) {
      const source = entry.index === 0 ? pb.Crash_Source.NOTICE : pb.Crash_Source.COMMAND;
      const execute = (): Step => this.#watched(source, entry, () => this.#runner.execute(entry, notices.map(toNotice)));
      for (const part of this.#runner.isDue(entry) ? this.#afterTimers(entry, place, execute) : partsOf(execute(), place)) {
        if (typeof part === "number") {
          yield create(pb.ApplyReplySchema, { batch, timersFired: part });
          continue;
        }
        const isResult = part.$typeName === "diarchy.plugin.v1.Result";
        const bytes = FIELD_BYTES + part.err.length + (isResult ? part.value.length : part.topic.length + part.data.length);
        if (size > 0 && size + bytes > CHUNK_BYTES) {
          yield reply;
          [reply, size] = [create(pb.ApplyReplySchema, { batch }), 0];
        }
        size += bytes;
        if (isResult) reply.results.push(part);
        else reply.outputs.push(part);
      }
    }
    this.#machine.onCommit?.(Buffer.from(host));
    for (const result of reply.results.slice(-1)) result.due = this.#runner.due;
    reply.noticeFailure = toBytes(this.#runner.noticeFailure);
    const { count, newest } = this.#runner.failing;
    yield { ...reply, last: true, stateBytes: this.#size(), timersFailing: count, timerFailure: toBytes(newest) };
  }

  /** Any number of timers may be due before a step, so their outputs leave as they are made. A number is progress. */
  *#afterTimers(entry: Entry, place: number, execute: () => Step): Iterable<pb.Output | pb.Result | number> {
    let end: (() => void) | undefined;
    this.#halfway = new Promise((resolve) => (end = resolve));
    try {
      const fire = (): Output[] => this.#runner.fire(entry);
      while (this.#runner.isDue(entry)) {
        yield* outputParts(this.#watched(pb.Crash_Source.TIMER, entry, fire), place);
        if (this.#runner.fired === 0 || performance.now() - this.#toldAt < PROGRESS_MS) continue;
        yield this.#runner.fired;
        [this.#runner.fired, this.#toldAt] = [0, performance.now()];
      }
      yield* partsOf(execute(), place);
    } finally {
      this.#halfway = undefined;
      end?.();
    }
  }

  /** Runs a part of a step, and notes it if that throws. */
  #watched<T>(source: pb.Crash_Source, entry: Entry, part: () => T): T {
    try {
      return part();
    } catch (error) {
      this.#crash = crash(error, source, entry.index);
      throw error;
    }
  }

  query({ id, time, index, data }: pb.QueryRequest): pb.QueryReply {
    try {
      this.#checkAlive();
      const value = this.#runner.query(new Entry(time, Number(index), asBuffer(data)));
      if (value.length > RESULT_BYTES_MAX) throw new Refused(`answer too large (${value.length} > ${RESULT_BYTES_MAX})`);
      return create(pb.QueryReplySchema, { id, value });
    } catch (error) {
      const prefix = error instanceof Refused ? "" : `${FAILED} in this query: `; // or clients would take it for a refusal
      const { message, damaged } = failure(error);
      return create(pb.QueryReplySchema, { id, failure: { message: prefix + message, damaged } });
    }
  }

  async select(request: pb.SelectRequest, signal: AbortSignal): Promise<MessageInitShape<typeof pb.SelectReplySchema>> {
    this.#checkAlive();
    return (await this.#runner.sql?.select(request, signal)) ?? { failure: { unsupported: true } };
  }

  async checkFile(signal: AbortSignal): Promise<MessageInitShape<typeof pb.CheckFileReplySchema>> {
    const { sql } = this.#runner;
    return sql ? { findings: await sql.checkFile(signal) } : { failure: { unsupported: true } };
  }

  async *snapshot(
    request: pb.SnapshotRequest,
    signal: AbortSignal,
  ): AsyncIterable<MessageInitShape<typeof pb.SnapshotReplySchema>> {
    this.#checkAlive();
    reportMemory();
    let parts;
    try {
      const { sql } = this.#runner;
      if (sql) parts = await sql.capture(request.pages, signal);
      else if (request.fingerprint) parts = [fingerprint(stateOf(this.#machine), this.#machine.classes)];
      else parts = duringHandover(request.handover, [], () => this.#runner.snapshot());
    } catch (error) {
      yield { failure: failure(error), intact: true };
      return;
    }
    yield { captured: true };
    let size = 0;
    for await (const part of parts) {
      size += part.length;
      for (let at = 0; at < part.length; at += CHUNK_BYTES) yield { chunk: part.subarray(at, at + CHUNK_BYTES) };
    }
    if (!signal.aborted) yield { end: true, size: BigInt(size) };
  }

  async restore(requests: AsyncIterable<pb.RestoreRequest>): Promise<MessageInitShape<typeof pb.RestoreReplySchema>> {
    const receiver = this.#runner.receive(this.#directory);
    try {
      let info: pb.SnapshotInfo | undefined;
      let [size, isWhole] = [0, false];
      for await (const request of requests) {
        if (request.abort) throw new Refused(request.abort);
        info ??= request.info;
        receiver.add(request.chunk);
        size += request.chunk.length;
        isWhole = request.end && request.size === BigInt(size);
      }
      if (!info || !isWhole) throw new Refused("the snapshot was cut short");
      this.#lost = true;
      receiver.finish(info);
      this.#lost = false;
      return { stateBytes: this.#size() };
    } finally {
      receiver.close();
    }
  }

  takeOver(request: pb.TakeOverRequest): MessageInitShape<typeof pb.TakeOverReplySchema> {
    const { sql } = this.#runner;
    return sql ? { migrated: sql.takeOver(request), stateBytes: this.#size() } : { failure: { unsupported: true } };
  }

  digest(): MessageInitShape<typeof pb.DigestReplySchema> {
    return this.#machine.digest ? { digest: this.#machine.digest() } : { failure: { unsupported: true } };
  }

  freesRoom({ command }: pb.FreesRoomRequest): MessageInitShape<typeof pb.FreesRoomReplySchema> {
    return { frees: this.#machine.freesRoom?.(asBuffer(command)) ?? false };
  }

  collectGarbage(): MessageInitShape<typeof pb.CollectGarbageReplySchema> {
    releaseMemory();
    return {};
  }

  *examples({ seed, count, next, queries }: pb.ExamplesRequest): Iterable<MessageInitShape<typeof pb.ExamplesReplySchema>> {
    const random = new Random(seed);
    let [examples, size] = [[] as Buffer[], 0];
    for (let i = 0; i < count; i++) {
      const example = toRequest(this.#machine[next ? "nextCommand" : queries ? "exampleQuery" : "exampleCommand"]?.(random));
      if (size > 0 && size + example.length > CHUNK_BYTES) {
        yield { examples };
        [examples, size] = [[], 0];
      }
      examples.push(example);
      size += example.length + FIELD_BYTES;
    }
    yield { examples };
  }

  invariant({ entry, notices, result, outputs }: pb.InvariantRequest): MessageInitShape<typeof pb.InvariantReplySchema> {
    const last: Step | undefined = entry && {
      entry: toEntry(entry),
      notices: notices.map(toNotice),
      value: asBuffer(result?.value ?? NO_BYTES),
      error: toText(result?.err ?? NO_BYTES),
      outputs: outputs.map(({ topic, call, data, err }) => ({
        topic: toText(topic),
        call: Number(call),
        data: asBuffer(data),
        error: toText(err),
      })),
    };
    try {
      this.#machine.invariant?.(entry?.index || entry?.time ? last : undefined);
      return {};
    } catch (error) {
      return { broken: { message: described(error) } };
    }
  }

  close(): MessageInitShape<typeof pb.CloseReplySchema> {
    this.#machine.onClose?.();
    return {};
  }

  #size(): bigint {
    return BigInt(this.#machine.stateBytes?.() ?? 0);
  }

  #checkAlive(): void {
    if (this.#lost) throw new Refused(`${FAILED}, and is about to be replaced`);
  }
}

function toEntry({ time, index, data, quota, caller, callerName }: pb.Entry, seed?: Uint8Array): Entry {
  // The copy lets a machine keep the data without the whole message around it.
  return new Entry(time, Number(index), Buffer.from(data), Number(quota), Number(caller), toText(callerName), seed);
}

const NOTICE_KINDS: Partial<Record<pb.Notice_Kind, Notice["kind"]>> = {
  [pb.Notice_Kind.CALLER_ENDED]: "callerEnded",
  [pb.Notice_Kind.CALL_GIVEN_UP]: "callGivenUp",
  [pb.Notice_Kind.ALL_CALLERS_ENDED]: "allCallersEnded",
};

function toNotice({ kind, caller, call }: pb.Notice): Notice {
  return new Notice(NOTICE_KINDS[kind] ?? "unknown", Number(caller), Number(call));
}

function toText(bytes: Uint8Array): string {
  return bytes.length > 0 ? asBuffer(bytes).toString() : "";
}

function toBytes(text: string): Buffer {
  return text ? Buffer.from(text) : NO_BYTES;
}

/** Holds the results back until the batch has ended. Outputs may go ahead: the node passes none on without its result. */
function* whenStored(replies: Iterable<pb.ApplyReply>): Iterable<pb.ApplyReply> {
  const held = [];
  for (const reply of replies) {
    if (reply.results.length > 0 || (held.length > 0 && reply.timersFired === 0)) held.push(reply);
    else yield reply;
  }
  yield* held;
}

/** Each output in parts that fit into a message. */
function* outputParts(outputs: Output[], result: number): Iterable<pb.Output> {
  for (const { topic, call, data, error } of outputs) {
    const err = toBytes(error);
    for (let at = 0; at === 0 || at < data.length || at < err.length; at += CHUNK_BYTES) {
      yield {
        $typeName: "diarchy.plugin.v1.Output",
        result,
        continues: at > 0,
        call: at > 0 ? 0n : BigInt(call),
        topic: at > 0 ? NO_BYTES : cut(toBytes(topic), 0, TOPIC_BYTES_MAX),
        data: cut(data, at, CHUNK_BYTES),
        err: cut(err, at, CHUNK_BYTES),
      };
    }
  }
}

/** A step's outputs, and then its result. */
function* partsOf(step: Step, result: number): Iterable<pb.Output | pb.Result> {
  if (step.outputs.length > 0) yield* outputParts(step.outputs, result);
  let [value, err] = [step.value, toBytes(step.error)];
  const bytes = value.length + err.length;
  if (bytes > RESULT_BYTES_MAX) [value, err] = [NO_BYTES, toBytes(`result too large (${bytes} > ${RESULT_BYTES_MAX})`)];
  yield { $typeName: "diarchy.plugin.v1.Result", value, err, due: 0n };
}

function cut(bytes: Buffer, from: number, length: number): Buffer {
  return from === 0 && bytes.length <= length ? bytes : bytes.subarray(from, from + length);
}
