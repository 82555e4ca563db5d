// JSON writes an Error as {}, so a result with one looks like a success.

const DEPTH_MAX = 16;

let hasWarned = false;

/** Warns in the node's log, once. `diarchy plugin verify` looks for the record's attribute "check". */
export function warnIfDropsError(result: unknown, json: Buffer): void {
  if (hasWarned || !json.includes("{}")) return;
  const path = pathOfError(result);
  if (path === undefined) return;
  hasWarned = true;
  const msg = `JSON has dropped the error in result${path}, so the caller sees a success: throw Refused, or return its message`;
  console.error(JSON.stringify({ level: "warn", msg, check: "dropped-errors" }));
}

/** It calls no getter, because replicas search different results, and a getter may have effects. */
function pathOfError(value: unknown, depth = 0): string | undefined {
  if (typeof value !== "object" || value === null || ArrayBuffer.isView(value) || "toJSON" in value) return undefined;
  if (value instanceof Error && Object.keys(value).length === 0) return "";
  if (depth === DEPTH_MAX) return undefined;
  for (const [step, each] of membersOf(value)) {
    const rest = pathOfError(each, depth + 1);
    if (rest !== undefined) return step + rest;
  }
  return undefined;
}

function* membersOf(value: object): Iterable<[step: string, member: unknown]> {
  if (Array.isArray(value) || value instanceof Map || value instanceof Set) {
    for (const each of value.values()) yield ["[]", each];
  } else {
    for (const key of Object.keys(value)) yield [`.${key.slice(0, 60)}`, Object.getOwnPropertyDescriptor(value, key)?.value];
  }
}
