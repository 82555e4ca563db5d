// Makes Node's clocks and random numbers those of the entry, while one is being executed. At all other times they
// work as before. This catches mistakes, and is no sandbox: files and sockets are left to `diarchy plugin verify`.

import crypto from "node:crypto";
import { syncBuiltinESMExports } from "node:module";
import timers from "node:timers";
import promisedTimers from "node:timers/promises";

import { executing, MILLISECOND, type Entry } from "./entry.js";

/** A machine has asked for something that differs between replicas. */
export class NotDeterministic extends Error {
  override name = "NotDeterministic";
}

type Original = (...args: unknown[]) => unknown;

let isInstalled = false;

export function installGuard(): void {
  if (isInstalled) return;
  isInstalled = true;
  guardClocks();
  replace(Math, "random", (entry) => entry.random.float());

  const entropy = "this.entry.id or this.entry.random; let clients send secrets";
  for (const owner of [crypto, crypto.webcrypto, crypto.ECDH.prototype]) forbid(owner, sourcesOfChance(owner), entropy);
  for (const owner of [globalThis, timers, promisedTimers])
    forbid(owner, "setTimeout setInterval setImmediate", "a field with Timers");
  forbid(globalThis, "fetch queueMicrotask", "this.emit, and let a client do the work");
  forbid(process, "uptime cpuUsage threadCpuUsage memoryUsage", "this.entry.time, or a size that the machine counts");
  syncBuiltinESMExports(); // for those who have imported them by name
}

/** Finds them by their names, so that those of later versions of Node are among them. */
function sourcesOfChance(owner: object): string {
  const names = [owner, Object.getPrototypeOf(owner) as object].flatMap((o) => Object.getOwnPropertyNames(o));
  return names.filter((name) => /random|^p?rng$|^generate|^encapsulate/i.test(name)).join(" ");
}

function guardClocks(): void {
  const now = (entry: Entry): number => Number(entry.time / MILLISECOND);
  replace(Date, "now", now);
  globalThis.Date = Date.prototype.constructor = new Proxy(Date, {
    apply: (real) => (executing ? executing.entry.when.toString() : real()),
    construct: (real, args, kind) =>
      Reflect.construct(real, executing && args.length === 0 ? [now(executing.entry)] : args, kind) as Date,
  });
  replace(performance, "now", now);
  const { timeOrigin } = performance;
  Object.defineProperty(performance, "timeOrigin", { configurable: true, get: () => (executing ? 0 : timeOrigin) });
  replace(process.hrtime, "bigint", (entry) => entry.time);
  replace(process, "hrtime", (entry, [since]) => {
    const [seconds, rest] = (since ?? [0, 0]) as [number, number];
    const span = entry.time - BigInt(seconds) * 10n ** 9n - BigInt(rest);
    return [Number(span / 10n ** 9n), Number(span % 10n ** 9n)];
  });

  // Without a date, these read the clock by themselves.
  const formats = Intl.DateTimeFormat.prototype;
  const dated = (entry: Entry, [date]: unknown[], real: Original): unknown => real(date ?? now(entry));
  replace(formats, "formatToParts", dated);
  const format = Object.getOwnPropertyDescriptor(formats, "format") as { get: (this: unknown) => Original };
  Object.defineProperty(formats, "format", {
    get(this: unknown) {
      return guarded(format.get.call(this), dated);
    },
  });
  const { Temporal } = globalThis as { Temporal?: { Now: object } }; // only in later versions of Node
  if (Temporal) forbid(Temporal.Now, "instant zonedDateTimeISO plainDateTimeISO plainDateISO plainTimeISO", "this.entry.time");
}

function forbid(owner: object, names: string, instead: string): void {
  for (const name of names.split(" ")) {
    replace(owner, name, () => {
      throw new NotDeterministic(`${name}() would differ between replicas: use ${instead}`);
    });
  }
}

function replace(owner: object, name: string, inside: (entry: Entry, args: unknown[], real: Original) => unknown): void {
  const real: unknown = Reflect.get(owner, name);
  if (typeof real === "function") Reflect.set(owner, name, guarded(real as Original, inside));
}

/** A proxy keeps the function's properties, such as the one for util.promisify. */
function guarded(real: Original, inside: (entry: Entry, args: unknown[], real: Original) => unknown): Original {
  return new Proxy(real, {
    apply: (_, self: unknown, args: unknown[]) =>
      executing ? inside(executing.entry, args, real.bind(self)) : real.apply(self, args),
  });
}
