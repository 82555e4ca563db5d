// Commands that a machine answers later.

import { AbortError, DiarchyError } from "../errors.js";
import * as pb from "../gen/diarchy_pb.js";
import { Attempts, type Route } from "./retry.js";
import type { Token } from "./values.js";
import { Limit, onAbort, within } from "./waiting.js";

const POLL_MS = 20_000;

/** The calls of one session. Its requests go on for as long as the session does, and return their errors. */
export class Calls {
  readonly #route: Route;
  readonly #names: { group: string; session: Uint8Array };
  readonly #ended: AbortSignal;

  constructor(route: Route, session: Uint8Array, ended: AbortSignal) {
    this.#route = route;
    this.#names = { group: route.group, session };
    this.#ended = ended;
  }

  /** Returns a call's answer. In every other case the machine is told that nobody waits. */
  async answer(call: Token, waitMs: number, signal: AbortSignal | undefined): Promise<pb.CallEnd> {
    const polling = new AbortController();
    const undo = onAbort(this.#ended, () => polling.abort());
    let end = await within(this.#poll(call, polling.signal), waitMs, signal);
    undo();
    polling.abort();
    if (!end) {
      // The answer may have come first. A caller that has aborted waits only briefly to learn that.
      const { timeoutMs, deadAfterMs } = this.#route.cluster;
      const givingUp = this.giveUp(call);
      end = (await within(givingUp, timeoutMs, signal)) ?? (signal?.aborted ? await within(givingUp, deadAfterMs) : undefined);
    } else if (end instanceof DiarchyError || end.how === pb.CallEnding.UNKNOWN) {
      void this.giveUp(call);
    }
    if (end && !(end instanceof DiarchyError) && end.how === pb.CallEnding.ANSWERED) return end;

    const [code, why] = explain(end);
    const message = `command ${call.number} was executed and had to wait; ${why}`;
    const details = { happened: "yes", index: call.number } as const;
    if (signal?.aborted) throw new AbortError(message, code, { ...details, cause: signal.reason });
    throw new DiarchyError(message, code, details);
  }

  giveUp({ history, number }: Token): Promise<pb.CallEnd | DiarchyError> {
    return new Attempts(this.#route, new Limit(Infinity, this.#ended), { upkeep: true })
      .ask((rpc, call) => rpc.giveUp({ ...this.#names, history, number }, call))
      .catch((error) => this.#reason(error));
  }

  async #poll({ history, number }: Token, signal: AbortSignal): Promise<pb.CallEnd | DiarchyError> {
    const request = { ...this.#names, history, numbers: [number], timeoutMs: POLL_MS };
    try {
      for (;;) {
        const attempts = new Attempts(this.#route, new Limit(Infinity, signal), { upkeep: true, waitsMs: POLL_MS });
        const [end] = (await attempts.ask((rpc, call) => rpc.awaitCalls(request, call))).ends;
        if (end) return end;
      }
    } catch (error) {
      return this.#reason(error);
    }
  }

  #reason(error: unknown): DiarchyError {
    return (this.#ended.aborted ? this.#ended.reason : error) as DiarchyError;
  }
}

function explain(end: pb.CallEnd | DiarchyError | undefined): [code: string, why: string] {
  if (!end) return ["result_gone", "the machine may have answered it: the group has not confirmed that it was given up"];
  if (end instanceof DiarchyError) return [end.code, `the machine may have answered it: ${end.message}`];
  if (end.how === pb.CallEnding.GIVEN_UP) return ["given_up", "it was given up before the machine answered"];
  if (end.how === pb.CallEnding.SESSION_ENDED) return ["session_expired", "its session ended before the machine answered"];
  return ["result_gone", "the group no longer has its answer"];
}
