// Waiting with limits. Nothing here knows of nodes.

import { AbortError, DiarchyError, type Happened } from "../errors.js";

const TIMER_MAX_MS = 2 ** 31 - 1; // setTimeout fires at once beyond it

const listeners = new WeakMap<AbortSignal, Set<() => void>>();

/**
 * Calls `listener` when the signal aborts, or at once if it has. Returns a function that undoes this.
 * Thousands of requests may share a signal, and Node warns of a leak from its eleventh listener on. So they share one.
 * That leaves with the last of them, because Node never frees a signal of AbortSignal.any that has a listener.
 */
export function onAbort(signal: AbortSignal | undefined, listener: () => void): () => void {
  if (signal?.aborted) listener();
  if (!signal || signal.aborted) return () => {};
  const all = listeners.get(signal) ?? new Set();
  listeners.set(signal, all);
  if (all.size === 0) signal.addEventListener("abort", tellAll, { once: true });
  all.add(listener);
  return () => {
    all.delete(listener);
    if (all.size === 0) signal.removeEventListener("abort", tellAll);
  };
}

function tellAll(this: AbortSignal): void {
  listeners.get(this)?.forEach((each) => each());
}

/** Returns the result of `work`, or undefined once the time has run out or a signal has aborted. */
export async function within<T>(work: Promise<T>, ms: number, ...signals: (AbortSignal | undefined)[]): Promise<T | undefined> {
  let timer: NodeJS.Timeout | undefined;
  let undo: (() => void)[] = [];
  try {
    return await new Promise((resolve, reject) => {
      const wait = (left: number): void => {
        timer = setTimeout(() => (left > TIMER_MAX_MS ? wait(left - TIMER_MAX_MS) : resolve(undefined)), clamp(left));
      };
      wait(ms);
      undo = signals.map((signal) => onAbort(signal, () => resolve(undefined)));
      work.then(resolve, reject);
    });
  } finally {
    clearTimeout(timer);
    undo.forEach((each) => each());
  }
}

function clamp(ms: number): number {
  return Math.min(Math.max(Math.ceil(ms), 1), TIMER_MAX_MS);
}

/** A signal ends the sleep early, without an error. */
export async function sleep(ms: number, ...signals: (AbortSignal | undefined)[]): Promise<void> {
  await within(new Promise(() => {}), ms, ...signals);
}

/** Checks a time that a caller has given. */
export function milliseconds(name: string, ms: number, least = 0, most = Infinity): number {
  if (typeof ms !== "number" || !(ms >= least && ms <= most)) {
    const range = most === Infinity ? `${least} or more` : `${least} to ${most}`;
    throw new RangeError(`${name} is ${String(ms)}: expected a number of milliseconds, ${range}`);
  }
  return ms;
}

/** How long one request may take, with all its steps and retries. */
export class Limit {
  readonly signal: AbortSignal | undefined;
  readonly totalMs: number;
  readonly #deadline: number;

  constructor(ms: number, signal?: AbortSignal) {
    if (signal !== undefined && typeof signal?.addEventListener !== "function") {
      throw new TypeError("signal is no AbortSignal: of an AbortController, pass its signal");
    }
    this.totalMs = ms;
    this.#deadline = performance.now() + ms;
    this.signal = signal;
  }

  get leftMs(): number {
    return this.#deadline - performance.now();
  }

  throwIfAborted(happened: Happened = "no"): void {
    if (this.signal?.aborted) {
      const code = happened === "no" ? "deadline" : "outcome_unknown";
      throw new AbortError("the request was aborted", code, { happened, cause: this.signal.reason });
    }
  }
}

/** A number of places, which callers get in the order in which they came. */
export class Places {
  #free: number;
  readonly #waiting = new Set<() => void>();

  constructor(count: number) {
    this.#free = count;
  }

  /** `during` ends the sentence "the time ran out while". The wait ends `reserveMs` before the limit. */
  async take(limit: Limit, during: string, reserveMs = 0): Promise<void> {
    if (this.#free > 0) {
      this.#free--;
      return;
    }
    let admit = (): void => {};
    const admitted = new Promise<void>((resolve) => this.#waiting.add((admit = resolve)));
    await within(admitted, limit.leftMs - reserveMs, limit.signal);
    if (this.#waiting.delete(admit)) {
      limit.throwIfAborted();
      throw new DiarchyError(`the time ran out while ${during}`, "deadline");
    }
  }

  give(): void {
    const [admit] = this.#waiting;
    if (admit) {
      this.#waiting.delete(admit);
      admit();
    } else {
      this.#free++;
    }
  }
}
