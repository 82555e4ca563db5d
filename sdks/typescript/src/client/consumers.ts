// The methods of a group for its durable consumers.

import { inspect } from "node:util";

import { DiarchyError } from "../errors.js";
import { type Batch, batches, type ConsumeOptions, typedError } from "./consuming.js";
import type { Start } from "./link.js";
import { Attempts, type Route } from "./retry.js";
import type { RequestOptions } from "./values.js";

export interface ConsumerOptions extends RequestOptions {
  /** Without it, the consumer selects all events. */
  topic?: string;
  /** Select all topics that begin with the given one. */
  prefix?: boolean;
}

/** A durable consumer. Its backlog has the events after `position`, through `newest`. */
export interface Consumer {
  readonly name: string;
  readonly topic: string;
  readonly prefix: boolean;
  readonly events: number;
  readonly bytes: number;
  /** The age of the oldest event. */
  readonly ageMs: number;
  readonly position: string;
  /** The id of the backlog's first event; "" if it has none, or if a node's release does not report it. */
  readonly oldest: string;
  readonly newest: string;
  /** The active process, or "". */
  readonly process: string;
  /** A restore, revert or recovery has stopped it. */
  readonly rewound: boolean;
  /** Its last event that the latest of these has kept. */
  readonly survived: string;
  /** It is rewound, and its destination lacks events that cannot be delivered again. */
  readonly needsRebuild: boolean;
}

/** The base of Group. */
export abstract class Consumers {
  /** @internal */
  abstract readonly route: Route;

  /**
   * Yields a consumer's events, in order and at least once. A batch that is not acknowledged comes again, in halves.
   * Of all loops over one consumer, one is active. It outlasts outages. Without `undo`, it throws ConsumerRewound after a
   * restore, revert or recovery.
   */
  async *consume(consumer: string, options: ConsumeOptions = {}): AsyncGenerator<Batch, void> {
    yield* batches(this.route, text(consumer), options);
  }

  /**
   * Makes the group keep the matching events until they are acknowledged. This may be repeated.
   * When the group's backlog is full, commands fail with the code "no_room".
   */
  async createConsumer(name: string, options: ConsumerOptions = {}): Promise<void> {
    const request = { ...this.#names(name), topic: text(options.topic ?? ""), prefix: !!options.prefix };
    await this.#change((rpc, call) => rpc.createConsumer(request, call), options);
  }

  /** The group's consumers and their backlogs, sorted by name. */
  async consumers(options: RequestOptions = {}): Promise<Consumer[]> {
    const attempts = new Attempts(this.route, this.route.cluster.limit(options));
    const { consumers } = await attempts.ask((rpc, call) => rpc.listConsumers({ group: this.route.group }, call));
    return consumers.map(
      ({ name, topic, prefix, events, bytes, age, position, oldest, newest, process, rewound, survived, needsRebuild }) => {
        const backlog = { events: Number(events), bytes: Number(bytes), ageMs: Number(age / 1_000_000n) };
        return { name, topic, prefix, ...backlog, position, oldest, newest, process, rewound, survived, needsRebuild };
      },
    );
  }

  /** Deletes a consumer and its backlog. */
  async deleteConsumer(name: string, options: RequestOptions = {}): Promise<void> {
    const request = this.#names(name);
    try {
      await this.#change((rpc, call) => rpc.deleteConsumer(request, call), options);
    } catch (error) {
      const wasDeleted = error instanceof DiarchyError && error.code === "no_such_consumer" && error.happened === "maybe";
      if (!wasDeleted) throw error;
    }
  }

  /** Drops a consumer's events without delivering them, up to and including the one with this id. */
  async skipEvents(consumer: string, through: string, options: RequestOptions = {}): Promise<void> {
    const request = { ...this.#names(consumer), through: text(through) };
    await this.#change((rpc, call) => rpc.skipEvents(request, call), options);
  }

  /** Lets a consumer continue after ConsumerRewound. With its `lastEvent`, a further restore cannot go unnoticed. */
  async resumeConsumer(name: string, lastEvent = "", options: RequestOptions = {}): Promise<void> {
    const request = { ...this.#names(name), lastEvent: text(lastEvent) };
    await this.#change((rpc, call) => rpc.resumeConsumer(request, call), options);
  }

  #names(consumer: string): { group: string; consumer: string } {
    return { group: this.route.group, consumer: text(consumer) };
  }

  async #change(start: Start<Promise<unknown>>, options: RequestOptions): Promise<void> {
    if (typeof options !== "object") throw new TypeError(`expected options, not ${inspect(options)}`);
    try {
      await new Attempts(this.route, this.route.cluster.limit(options), { writes: true }).ask(start);
    } catch (error) {
      throw typedError(error);
    }
  }
}

/** A request that cannot be encoded would look like a lost response. */
function text(value: string): string {
  if (typeof value !== "string") throw new TypeError(`expected a string, not ${inspect(value)}`);
  return value;
}
