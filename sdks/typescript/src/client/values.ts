// What a client is given, and what it returns.

import type { SecureContextOptions } from "node:tls";

import { parse, stringify } from "./json.js";

/** The options of node:tls, and paths in place of `ca`, `cert` and `key`. The files are read for each new connection. */
export interface TlsOptions extends SecureContextOptions {
  caFile?: string;
  certFile?: string;
  keyFile?: string;
}

export interface ClientOptions {
  /** An access token. Without `tls`, it goes only to loopback addresses, unless an address beyond loopback begins with http://. */
  token?: string;
  /** `true` trusts Node's default authorities. `ca`, `cert` and `key` are the content of PEM files, as in node:tls. */
  tls?: boolean | TlsOptions;
  /** The limit for a request with all its retries, unless it has its own. The default is 10,000. */
  timeoutMs?: number;
  /** How long a node may leave a ping unanswered before its requests go to another. The default is 1,000. */
  deadAfterMs?: number;
  /** The zone that this program runs in. Linearizable and stale reads go to a replica there, if it answers within `deadAfterMs`. */
  zone?: string;
}

export interface RequestOptions {
  /** The limit for the request with all its retries. For a stream it limits only the beginning. */
  timeoutMs?: number;
  /** Ends the request with an AbortError. */
  signal?: AbortSignal;
}

export interface WriteOptions extends RequestOptions {
  /** 1 to 255 bytes. Any process can repeat the same command with this key, and gets the first result or refusal. */
  idempotencyKey?: string;
}

export interface ProposeOptions extends WriteOptions {
  /** If the machine answers later, the call is given up after this time. `timeoutMs` does not limit that wait. */
  waitMs?: number;
}

/** What a new group does not take from its source. */
export interface CreateOptions extends RequestOptions {
  replicas?: number;
  /** The limit on the size of its state, in bytes. */
  quota?: number;
  /** Creates it although the access rules of a destroyed group with that name will apply to it. */
  inheritAccess?: boolean;
}

export type Consistency = "linearizable" | "leader" | "stale";

export interface ReadOptions extends RequestOptions {
  /** The default is "linearizable". */
  consistency?: Consistency;
  /** Read this state or a later one. */
  after?: Token;
}

/** A state of a group. */
export interface Token {
  readonly history: Uint8Array;
  readonly number: bigint;
}

/** Bytes from a group, with two ways to read them. */
export class Payload {
  readonly value: Uint8Array;

  constructor(value: Uint8Array) {
    this.value = value;
  }

  /** The value as UTF-8. */
  text(): string {
    return toText(this.value);
  }

  /** The value as JSON. An integer that a number cannot hold exactly becomes a bigint. Nothing checks that it is a T. */
  json<T = unknown>(): T {
    return parse(this.text()) as T;
  }
}

/** The machine's answer to a command or query. */
export class Result extends Payload {
  readonly token: Token;
  /** An earlier attempt, or an earlier call with the same idempotency key, had executed the command. */
  readonly duplicate: boolean;

  constructor(value: Uint8Array, token: Token, duplicate = false) {
    super(value);
    this.token = token;
    this.duplicate = duplicate;
  }
}

/** Bytes are copied, since a retry sends them later. Text becomes UTF-8, and everything else JSON. */
export function toBytes(value: unknown): Uint8Array {
  if (ArrayBuffer.isView(value)) return new Uint8Array(value.buffer, value.byteOffset, value.byteLength).slice();
  if (value instanceof ArrayBuffer) return new Uint8Array(value).slice();
  return Buffer.from(typeof value === "string" ? value : stringify(value));
}

export function toText(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).toString();
}

export function toDate(nanoseconds: bigint): Date {
  return new Date(Number(nanoseconds / 1_000_000n));
}

/** Takes a token out of a message. */
export function toToken(token: Token | undefined): Token {
  return { history: new Uint8Array(token?.history ?? []), number: token?.number ?? 0n };
}
