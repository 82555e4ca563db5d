// Sends the commands and queries of one turn of the event loop together.

import { setImmediate } from "node:timers"; // a test's fake timers replace the global one, and then nothing would be sent

import { DiarchyError } from "../errors.js";
import { type Answer, type Command, type Line, type Pending, type Query, Stream } from "./stream.js";
import { currentTraceparent } from "./tracing.js";
import { onAbort } from "./waiting.js";

const LONG_BYTES = 32 << 10;
const MESSAGE_BYTES = 128 << 10;
const REQUEST_BYTES = 128; // more than what surrounds a request in its message
const STREAMS_KEPT = 32; // for later requests

/**
 * The requests to one node. A node reads a stream in order, and stops when it has no room for a group. So each group has
 * a stream of its own, and so has each long request.
 *
 * A request is in the queue of its group, and has not happened, until that group's stream takes it. A stream that is blocked
 * takes nothing. So the client copies at most one message ahead for each group, and a queue holds only what its callers hold.
 */
export class Batches {
  readonly #line: Line;
  readonly #queues = new Map<string, Set<Pending>>();
  readonly #newest = new Map<string, Stream>(); // of each group
  readonly #streams = new Set<Stream>();
  #due = false;

  constructor(line: Line) {
    this.#line = line;
  }

  get streams(): number {
    return this.#streams.size;
  }

  get isBusy(): boolean {
    return this.#queues.size > 0 || [...this.#streams].some((stream) => stream.isBusy);
  }

  /** The request's timer keeps the process alive. */
  ask(request: Command | Query, timeoutMs: number, signal: AbortSignal | undefined): Promise<Answer> {
    return new Promise((resolve, reject) => {
      const alone = bytesOf(request) > LONG_BYTES ? this.#open(request.group) : undefined;
      let undo: (() => void) | undefined = undefined;
      const timer = setTimeout(() => this.#abandon(pending, "the operation timed out"), Math.max(Math.ceil(timeoutMs), 1));
      const pending: Pending = {
        request,
        traceparent: currentTraceparent(),
        deadline: performance.now() + timeoutMs,
        stream: undefined,
        id: 0,
        resolve: (answer) => (clearTimeout(timer), undo?.(), resolve(answer)),
        reject: (error) => (clearTimeout(timer), undo?.(), reject(error)),
      };
      if (alone) {
        alone.send([pending]);
        alone.retire();
      } else {
        this.#queues.set(request.group, (this.#queues.get(request.group) ?? new Set()).add(pending));
        this.#wake();
      }
      undo = signal && onAbort(signal, () => this.#abandon(pending, "the request was aborted"));
    });
  }

  /** See Stream.checkNode. */
  checkNodes(elapsed: number): void {
    for (const stream of this.#streams) stream.checkNode(elapsed);
  }

  /** Fails all requests. `unsent` must not have happened. */
  end(unsent: DiarchyError, sent: DiarchyError): void {
    for (const queue of this.#queues.values()) for (const pending of queue) pending.reject(unsent);
    this.#queues.clear();
    for (const stream of this.#streams) stream.end(sent);
  }

  #abandon(pending: Pending, why: string): void {
    if (pending.stream) return pending.stream.abandon(pending, why);
    const { group } = pending.request;
    const queue = this.#queues.get(group)!;
    queue.delete(pending);
    if (queue.size === 0) this.#queues.delete(group);
    pending.reject(new DiarchyError(`${why} before it was sent`, "deadline"));
  }

  /** No timer: the requests leave as soon as the event loop has handled the input that it has. */
  #wake(): void {
    if (this.#due || this.#queues.size === 0) return;
    this.#due = true;
    setImmediate(() => {
      this.#due = false;
      for (const [group, queue] of this.#queues) {
        this.#send(group, queue);
        if (queue.size === 0) this.#queues.delete(group);
      }
    });
  }

  #send(group: string, queue: Set<Pending>): void {
    let stream = this.#newest.get(group);
    while (queue.size > 0 && !stream?.isBlocked) {
      try {
        if (!stream?.takesRequests) this.#newest.set(group, (stream = this.#open(group)));
      } catch (error) {
        for (const pending of queue) pending.reject(error as DiarchyError);
        return queue.clear();
      }
      stream.send(takeBatch(queue));
    }
    if (this.#streams.size > STREAMS_KEPT) stream?.retire();
  }

  #open(group: string): Stream {
    const stream = new Stream(this.#line, group, this.#onChange);
    this.#streams.add(stream);
    return stream;
  }

  readonly #onChange = (stream: Stream): void => {
    if (stream.isEnded) {
      this.#streams.delete(stream);
      if (this.#newest.get(stream.group) === stream) this.#newest.delete(stream.group);
    }
    this.#wake();
  };
}

/**
 * Takes the requests for one message. That has one deadline, and a node answers a tenth of the time before it, or 100 ms.
 * The deadlines of its requests differ by at most half of that, so each still learns from the node why it has failed.
 */
function takeBatch(queue: Set<Pending>): Pending[] {
  const batch: Pending[] = [];
  const [first] = queue;
  const { deadline } = first!;
  const slackMs = Math.min(Math.max(deadline - performance.now(), 0) / 20, 50);
  let bytes = 0;
  for (const pending of queue) {
    if (bytes > MESSAGE_BYTES || Math.abs(pending.deadline - deadline) > slackMs) break;
    bytes += bytesOf(pending.request);
    batch.push(pending);
    queue.delete(pending);
  }
  return batch;
}

function bytesOf(request: Command | Query): number {
  const keyOrToken = request.session ? request.idempotencyKey : request.after?.history;
  return REQUEST_BYTES + request.group.length + request.data.length + (keyOrToken ? Buffer.byteLength(keyOrToken) : 0);
}
