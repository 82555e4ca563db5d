// Typed commands and queries: {"NAME": ARGUMENT} calls the machine's field NAME.

import { Refused } from "../errors.js";
import { NotDeterministic } from "./guard.js";
import { parse } from "./json.js";

/** What is needed of a Standard Schema. Those of Zod, Valibot and ArkType fit. */
export interface Schema<Input = unknown, Checked = Input> {
  readonly "~standard": {
    readonly validate: (value: unknown) => Verdict<Checked> | Promise<Verdict<Checked>>;
    readonly types?: { readonly input: Input; readonly output: Checked } | undefined;
  };
}

type Verdict<T> = { readonly value: T; readonly issues?: undefined } | { readonly issues: readonly Issue[] };

interface Issue {
  readonly message: string;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
}

export type Kind = "command" | "query";

/** A command or query, to which clients send an Input. */
export class Handler<K extends Kind = Kind, Input = unknown, Answer = unknown> {
  constructor(
    readonly kind: K,
    readonly schema: Schema<Input, unknown>,
    readonly run: (argument: never) => Answer,
  ) {
    if (run.constructor.name === "AsyncFunction") throw new TypeError(`a ${kind} cannot be async: use Calls to answer later`);
  }
}

/** The schema of a handler that has none. */
const NOTHING: Schema<Record<string, never>> = {
  "~standard": {
    validate: (value) =>
      isObject(value) && Object.keys(value).length === 0 ? { value: {} } : { issues: [{ message: "expected {}" }] },
  },
};

interface Define<K extends Kind> {
  <Answer>(run: () => Answer): Handler<K, Record<string, never>, Answer>;
  <Input, Checked, Answer>(schema: Schema<Input, Checked>, run: (argument: Checked) => Answer): Handler<K, Input, Answer>;
}

function definer<K extends Kind>(kind: K): Define<K> {
  return ((first: Schema | (() => unknown), run?: (argument: never) => unknown) => {
    if (run && "~standard" in first) return new Handler(kind, first, run);
    if (!run && typeof first === "function" && first.length === 0) return new Handler(kind, NOTHING, first);
    throw new TypeError(`expected ${kind}(schema, (argument) => …), or ${kind}(() => …)`);
  }) as Define<K>;
}

/** Makes a field of the machine a command. What does not fit the schema is refused before the function runs. */
export const command = definer("command");

/** Like command, for a function that changes nothing. */
export const query = definer("query");

export function dispatch(machine: object, kind: Kind, data: Buffer): unknown {
  const fields = machine as Record<string, unknown>;
  const isHandler = (field: unknown): field is Handler => field instanceof Handler && field.kind === kind;
  const sent = parse(data);
  const [first, second] = isObject(sent) ? Object.entries(sent) : [];
  const handler = first && !second && Object.hasOwn(fields, first[0]) && fields[first[0]];
  if (first && isHandler(handler)) return handler.run(checked(handler.schema, ...first) as never);
  const known = Object.keys(fields).filter((name) => isHandler(fields[name]));
  throw new Refused(
    known.length > 0 ? `expected an object with one of the fields ${known.join(", ")}` : `the machine has no ${kind}`,
  );
}

function checked(schema: Schema, name: string, argument: unknown): unknown {
  let verdict;
  try {
    verdict = schema["~standard"].validate(argument);
  } catch (error) {
    if (error instanceof Refused || error instanceof NotDeterministic) throw error;
    throw new Refused(`${name}: the schema cannot convert this`); // as with transform(BigInt). Nothing has changed yet
  }
  if (verdict instanceof Promise) {
    verdict.catch(() => undefined); // Zod tries again asynchronously if a schema throws
    throw new Refused(`${name}: the schema cannot convert this, or is asynchronous`);
  }
  if (!verdict.issues) return verdict.value;
  const [issue] = verdict.issues;
  const path = (issue?.path ?? []).map((part) => String(typeof part === "object" ? part.key : part).slice(0, 60));
  throw new Refused(`${[name, ...path].join(".")}: ${issue?.message.slice(0, 500) ?? "invalid"}`);
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}
