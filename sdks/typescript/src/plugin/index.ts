/**
 * Replicated state machines in TypeScript. Read machine.ts first; docs/developing/typescript-plugins.md is the manual.
 *
 *     export default class Counter extends Machine {
 *       readonly name = "counter";
 *       total = 0;
 *       add = command(z.int(), (by) => (this.total += by));
 *     }
 *
 * @module
 */

import { installGuard } from "./guard.js";

export { Refused } from "../errors.js";
export { Calls, Notice, type Call } from "./calls.js";
export { Entry, type Output } from "./entry.js";
export { NotDeterministic } from "./guard.js";
export { command, query, type Handler, type Schema } from "./handlers.js";
export type { Json } from "./json.js";
export { Machine, type Opening, type Step } from "./machine.js";
export { Random } from "./random.js";
export { serve } from "./server.js";
export { Timers, type Timer } from "./timers.js";

// An application that imports a state machine for typed calls keeps Node's own functions.
if (process.env.DIARCHY_PLUGIN || process.env.DIARCHY_DEBUG_SOCKET) installGuard();
