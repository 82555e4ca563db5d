// The errors of docs/reference/errors.md.

import { shareAcrossCopies } from "./copies.js";

/** The refusal by which a machine says that it answers later. */
export const LATER = "the answer comes later: wait for this call";
/** How a refusal begins if the command would grow the state beyond its quota. */
export const OVER_QUOTA = "over the group's quota:";
/** How a machine's error for a query begins if it is no refusal. */
export const FAILED = "the machine has failed";
/** How it begins if the command has crashed the machine, and had no effect. */
const SKIPPED = "the command was skipped:";

/** Whether a request took effect. After "maybe" it may still do so. */
export type Happened = "no" | "maybe" | "yes";

interface Details {
  happened?: Happened;
  index?: bigint;
  duplicate?: boolean;
  lastEvent?: string;
  cause?: unknown;
}

/** A request has failed. */
export class DiarchyError extends Error {
  override name = "DiarchyError";
  /** One of the codes in docs/reference/errors.md. */
  readonly code: string;
  /** It covers all attempts. */
  readonly happened: Happened;
  /**
   * The number of a command, or 0n. Its meaning depends on `code`.
   * After "key_reused", an earlier command with that idempotency key was executed, and this is its number.
   */
  readonly index: bigint;
  /** This is the outcome of an earlier attempt, or of an earlier call with the same idempotency key. */
  readonly duplicate: boolean;
  /** The id of a consumer's last event that has survived (consumer_rewound), or that is gone (compacted). */
  readonly lastEvent: string;

  constructor(
    message: string,
    code: string,
    { happened = "no", index = 0n, duplicate = false, lastEvent = "", cause }: Details = {},
  ) {
    super(message, cause === undefined ? undefined : { cause });
    this.code = code;
    this.happened = happened;
    this.index = index;
    this.duplicate = duplicate;
    this.lastEvent = lastEvent;
  }

  /** For loggers: JSON.stringify would leave the message out, and throw at a bigint. */
  toJSON(): Record<string, string> {
    return { name: this.name, message: this.message, code: this.code, happened: this.happened, index: String(this.index) };
  }
}

/**
 * The machine's own answer to a command or query that it does not carry out. A machine throws it, and its client gets it.
 * For a query, the client's has the code "invalid", and has not happened.
 */
export class Refused extends DiarchyError {
  override name = "Refused";
  /** What the machine has returned beside its message. */
  readonly value: Uint8Array;

  constructor(message: string, index = 0n, value: Uint8Array = new Uint8Array(), duplicate = false) {
    const code = message.startsWith(OVER_QUOTA) ? "over_quota" : message.startsWith(SKIPPED) ? "skipped" : "refused";
    super(message, code, { happened: code === "skipped" ? "no" : "yes", index, duplicate });
    this.value = value;
  }
}

class QueryRefused extends Refused {
  override readonly code = "invalid";
  override readonly happened = "no";
}

/** The refusal that a node reports with an error, if that is one. */
export function queryRefusal(error: unknown): Refused | undefined {
  if (!(error instanceof DiarchyError && error.code === "invalid" && error.message.startsWith("query: "))) return undefined;
  const text = error.message.slice("query: ".length);
  return text.startsWith(FAILED) || text.startsWith("answer too large (") ? undefined : new QueryRefused(text, error.index);
}

/** A key has another revision than expected, or a lock is another's. `index` is that revision, if it is known. */
export class Conflict extends DiarchyError {
  override name = "Conflict";

  constructor(message: string, index = 0n, duplicate = false) {
    super(message, "conflict", { index, duplicate });
  }
}

/** A restore, revert or recovery has stopped a consumer. Undo the effects of the events after `lastEvent`, then resume it. */
export class ConsumerRewound extends DiarchyError {
  override name = "ConsumerRewound";

  constructor(message: string, lastEvent = "") {
    super(message, "consumer_rewound", { lastEvent });
  }
}

/** The caller's signal has ended a request. `cause` is the signal's reason, and `happened` says how far the request had come. */
export class AbortError extends DiarchyError {
  override name = "AbortError";
}

for (const [name, kind] of Object.entries({ DiarchyError, Refused, Conflict, ConsumerRewound, AbortError })) {
  shareAcrossCopies(kind, name);
}
