import { currentEntry, executing, MILLISECOND, type Entry } from "./entry.js";

export interface Timer<T> {
  readonly key: string;
  /** In Unix nanoseconds. */
  readonly at: bigint;
  readonly value: T;
}

interface Queued<T> extends Timer<T> {
  place: number; // in the heap
}

const NEVER = 2n ** 63n - 1n;

/** What the node says of timers that can be late. Unless they wait, they are ordinary ones. */
export interface Late {
  readonly wait: boolean;
  /** So many may still fire in this tick. */
  fire: number;
}

/** The keys of the timers that a step has set for its own time, or earlier. */
const overdue = new WeakMap<Entry, Set<string>>();

export function noteSet(key: string, at: bigint): void {
  const entry = executing?.outputs && executing.entry; // an import has none
  if (entry && at <= entry.time) overdue.set(entry, (overdue.get(entry) ?? new Set<string>()).add(key));
}

/** Whether a timer that is about to fire was set before the present step. */
export function isProgress(key: string): boolean {
  return !overdue.get(currentEntry())?.has(key);
}

/** Named timers in the group's time. They must be a field of the machine itself. They fire by time, and then by key. */
export class Timers<T = void> implements Iterable<Timer<T>> {
  readonly #fire: (value: T, key: string) => void;
  readonly #byKey = new Map<string, Queued<T>>();
  #heap: Queued<T>[] = [];

  /** `fire` gets each timer that is due, before any command of that time. */
  constructor(fire: (value: T, key: string) => void) {
    this.#fire = fire;
  }

  get size(): number {
    return this.#byKey.size;
  }

  /** The time of the next timer, or 0 if none is set. */
  get due(): bigint {
    return this.#heap[0]?.at ?? 0n;
  }

  has(key: string): boolean {
    return this.#byKey.has(key);
  }

  /** Sets or replaces a timer, for a date or for a number of milliseconds after the entry's time: 1000, not Date.now() + 1000. */
  set(key: string, when: Date | number, value: T): void {
    this.#add({ key, at: timeOf(key, when), value });
  }

  /** Removes a timer, and says whether it was set. */
  cancel(key: string): boolean {
    const timer = this.#byKey.get(key);
    if (!timer) return false;
    this.#byKey.delete(key);
    const last = this.#heap.pop();
    if (last && last !== timer) this.#settle(last, timer.place);
    return true;
  }

  /** Replaces all timers by those that an iteration gave. Only a machine with its own `restore` calls it. */
  load(timers: Iterable<Timer<T>>): void {
    this.#byKey.clear();
    this.#heap = [];
    for (const timer of timers) this.#add(timer);
  }

  /** @internal */
  get nextKey(): string {
    return this.#heap[0]?.key ?? "";
  }

  /** Removes the next timer and fires it. A machine does not call it. */
  fireNext(): void {
    const timer = this.#heap[0];
    if (timer && this.cancel(timer.key)) this.#fire(timer.value, timer.key);
  }

  /** The timers, in the order in which they fire. */
  [Symbol.iterator](): Iterator<Timer<T>> {
    const copies = this.#heap.map(({ key, at, value }) => ({ key, at, value }));
    return copies.sort((a, b) => (isBefore(a, b) ? -1 : 1)).values();
  }

  #add({ key, at, value }: Timer<T>): void {
    this.cancel(key);
    noteSet(key, at);
    const timer = { key, at, value, place: 0 };
    this.#byKey.set(key, timer);
    this.#settle(timer, this.#heap.length);
  }

  /** Puts a timer into a free place of the heap, from where it rises or sinks. */
  #settle(timer: Queued<T>, free: number): void {
    for (;;) {
      const [parent, left, right] = [this.#heap[(free - 1) >> 1], this.#heap[2 * free + 1], this.#heap[2 * free + 2]];
      const child = left && right && isBefore(right, left) ? right : left;
      const other = parent && isBefore(timer, parent) ? parent : child && isBefore(child, timer) ? child : timer;
      const vacated = other.place;
      this.#heap[free] = other;
      other.place = free;
      if (other === timer) return;
      free = vacated;
    }
  }
}

/** When a timer fires, in Unix nanoseconds. */
export function timeOf(key: string, when: Date | number): bigint {
  const milliseconds = Math.min(Math.max(Number(when), -Number.MAX_SAFE_INTEGER), Number.MAX_SAFE_INTEGER);
  if (Number.isNaN(milliseconds)) throw new RangeError(`the timer ${JSON.stringify(key)} has no valid time`);
  if (typeof when === "number") warnOfDate(key, milliseconds);
  const at = (typeof when === "number" ? currentEntry().time : 0n) + BigInt(Math.ceil(milliseconds)) * MILLISECOND;
  return at < 1n ? 1n : at > NEVER ? NEVER : at;
}

const YEAR_MS = 365.25 * 24 * 3600 * 1000;
let warned = false;

/** A span that is about as long as the time since 1970 was meant as a date. It is no error, since that would halt the group. */
function warnOfDate(key: string, milliseconds: number): void {
  if (warned || Math.abs(milliseconds - Number(currentEntry().time / MILLISECOND)) > 10 * YEAR_MS) return;
  warned = true;
  console.warn(
    `[WARN] the timer ${JSON.stringify(key.slice(0, 60))} is due in ${Math.round(milliseconds / YEAR_MS)} years, because a number ` +
      "counts from now: write 1000 or new Date(Date.now() + 1000), not Date.now() + 1000",
  );
}

function isBefore(a: Timer<unknown>, b: Timer<unknown>): boolean {
  return a.at < b.at || (a.at === b.at && a.key < b.key);
}
