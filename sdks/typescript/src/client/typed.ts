// Calls with the types of the machine's own class. It imports only types from the plugin's side.

import { DiarchyError, type Refused } from "../errors.js";
import type { Handler, Kind } from "../plugin/handlers.js";
import type { Json } from "../plugin/json.js";
import type { ProposeOptions, ReadOptions, Result } from "./values.js";

/** A method for each command and query of the machine M, except those that answer with plain bytes. */
export type Typed<M> = {
  readonly [Name in keyof M as IsTyped<M[Name]> extends true ? Name : never]: Method<M[Name]>;
};

type IsTyped<Field> = Field extends Handler<Kind, unknown, infer Answer> ? IsJson<Answer> : false;

/** `any` fits every type, and `never` is the answer of a command that always waits. */
type IsJson<Answer> = unknown extends Answer ? true : [Extract<Answer, Uint8Array>] extends [never] ? true : false;

type Method<Field> =
  Field extends Handler<infer K, infer Input, infer Answer>
    ? (...args: Arguments<Input, K extends "query" ? ReadOptions : ProposeOptions>) => Promise<Answered<Answer>>
    : never;

type Arguments<Input, Options> =
  Record<string, never> extends Input ? [argument?: Input, options?: Options] : [argument: Input, options?: Options];

type Answered<Answer> = [Exclude<Answer, Refused>] extends [never] ? unknown : Read<Exclude<Answer, Refused>>;

type Read<Answer> = unknown extends Answer ? unknown : Answer extends void ? null : Json<Answer>;

export interface Senders {
  readonly command: (command: unknown, options?: ProposeOptions) => Promise<Result>;
  readonly query: (query: unknown, options?: ReadOptions) => Promise<Result>;
}

const known = new WeakMap<object, [name: string, kind: Kind][]>();

/** Handlers are fields, so only an instance has them. They are known by their shape: it may have another copy of this package. */
function handlersOf(machine: new () => object): [name: string, kind: Kind][] {
  let handlers = known.get(machine);
  if (handlers) return handlers;
  handlers = Object.entries(new machine()).flatMap(([name, field]: [string, Partial<Handler> | null | undefined]) =>
    typeof field?.run === "function" && (field.kind === "command" || field.kind === "query") ? [[name, field.kind]] : [],
  );
  if (handlers.length === 0) throw new TypeError(`${machine.name} has no field that command() or query() has made`);
  known.set(machine, handlers);
  return handlers;
}

export function typed<M extends object>(machine: new () => M, senders: Senders): Typed<M> {
  const methods = handlersOf(machine).map(([name, kind]) => {
    const call = async (argument: unknown = {}, options?: ProposeOptions & ReadOptions): Promise<unknown> =>
      read(await senders[kind]({ [name]: argument }, options), name, kind);
    return [name, call];
  });
  return Object.fromEntries(methods) as Typed<M>;
}

function read(result: Result, name: string, kind: Kind): unknown {
  try {
    return result.json();
  } catch (cause) {
    const details = { happened: kind === "command" ? "yes" : "no", index: result.token.number, cause } as const;
    throw new DiarchyError(`the answer to ${name} is no JSON: does the group run this machine?`, "invalid", details);
  }
}
