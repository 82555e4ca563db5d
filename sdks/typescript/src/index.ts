// The client of Diarchy. `diarchy/plugin` is for state machines.
//
// Read client/client.ts first. From the bottom: stream carries commands and queries, batches gathers them, link is one
// connection, cluster knows the nodes, retry repeats a request, session executes commands once, and group, kv and lock are
// what a program calls.

/// <reference lib="esnext.disposable" preserve="true" />

export { Client } from "./client/client.js";
export type { Consumer, ConsumerOptions } from "./client/consumers.js";
export type { Batch, ConsumedEvent, ConsumeOptions } from "./client/consuming.js";
export { type Bytes, If, type Item, Op, type Outcome } from "./client/encoding.js";
export type { EventOptions, Group, Progress, SessionOptions, TopicEvent } from "./client/group.js";
export type { DeleteOptions, KV, ListOptions, PutOptions, WatchOptions } from "./client/kv.js";
export type { Lock, LockOptions } from "./client/lock.js";
export type { Session } from "./client/session.js";
export type { Typed } from "./client/typed.js";
export type {
  ClientOptions,
  Consistency,
  CreateOptions,
  ProposeOptions,
  ReadOptions,
  RequestOptions,
  Result,
  TlsOptions,
  Token,
  WriteOptions,
} from "./client/values.js";
export type { Change } from "./client/watch.js";
export { AbortError, Conflict, ConsumerRewound, DiarchyError, type Happened, Refused } from "./errors.js";
