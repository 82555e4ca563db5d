// How an error of the machine reaches the node.

import { basename, dirname } from "node:path";

import { Refused } from "../errors.js";
import { isDamage } from "./crash.js";
import { reason } from "./machine.js";

/** The content of a Failure. An error other than Refused also goes into the node's log, with its stack. */
export function failure(error: unknown): { message: string; damaged: boolean } {
  if (error instanceof Error && !(error instanceof Refused)) log(String(error), error.stack);
  return { message: described(error), damaged: isDamage(error) };
}

/** Writes an error into the node's log. */
export function log(message: string, stack: string | undefined): void {
  console.error(JSON.stringify({ level: "error", msg: message.slice(0, 1000), stack: stack?.slice(0, 8000) }));
}

/** The error's text, with the author's line that it came from. */
export function described(error: unknown): string {
  if (error instanceof Refused) return reason(error).slice(0, 16_384);
  const text = String(error).slice(0, 16_384);
  if (!(error instanceof Error)) return text;
  const library = dirname(places(new Error())[0] ?? "");
  const ours = [library, `${library}/sql`];
  const own = places(error).find((place) => !ours.includes(dirname(place)) && !/^node:|\/node_modules\//.test(place));
  return own ? `${text} (${basename(own)})` : text;
}

/** The stack's frames as FILE:LINE. */
function places(error: Error): string[] {
  return Array.from((error.stack ?? "").matchAll(/^ {4}at (?:.*? \()?(.+:\d+):\d+\)?$/gm), ([, place = ""]) => place);
}
