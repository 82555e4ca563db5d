// Commands that are answered later, and the ends of their callers.

import { LATER, Refused } from "../errors.js";
import { currentEntry } from "./entry.js";

/** A command, by the index and the caller of its entry. */
export interface Call {
  readonly index: number;
  readonly caller: number;
}

/** A client no longer waits, or is gone. The machine may never have heard of it. */
export class Notice {
  constructor(
    readonly kind: "callerEnded" | "callGivenUp" | "allCallersEnded" | "unknown",
    readonly caller = 0,
    readonly call = 0,
  ) {}

  endsCaller(caller: number): boolean {
    return this.kind === "allCallersEnded" || (this.kind === "callerEnded" && this.caller === caller);
  }

  endsCall({ index, caller }: Call): boolean {
    return this.endsCaller(caller) || (this.kind === "callGivenUp" && this.call === index && this.caller === caller);
  }
}

/** A queue of waiting commands. As a field of the machine, it loses by itself those for which nobody waits. */
export class Calls implements Iterable<Call> {
  private waiting: Call[] = []; // not #waiting, which a snapshot could not read

  get size(): number {
    return this.waiting.length;
  }

  /** Ends the present command without an answer, by throwing, and adds it to the queue. */
  wait(): never {
    const { index, caller } = currentEntry();
    if (caller === 0)
      throw new Refused("this command would have to wait for its answer, which needs a session, and feature level 4");
    this.waiting.push({ index, caller });
    throw new Refused(LATER);
  }

  /** Removes the oldest call, for Machine.answer. */
  shift(): Call | undefined {
    return this.waiting.shift();
  }

  /** Removes the calls that a notice ends. For a queue deeper in the state, call it in Machine.onNotice. */
  drop(notice: Notice): void {
    this.waiting = this.waiting.filter((call) => !notice.endsCall(call));
  }

  [Symbol.iterator](): Iterator<Call> {
    return this.waiting.values();
  }
}
