// A machine that throws in every way that a plugin must tell apart.

import { readFileSync } from "node:fs";
import { createRequire } from "node:module";

import { Machine, Timers } from "diarchy/plugin";

function fail(): never {
  throw new TypeError("no such seat");
}

export default class Brittle extends Machine {
  readonly name = "brittle";
  timers: Timers<number> = new Timers((value, key) => {
    if (value === 1) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 50);
    else if (value === 2) this.timers.set(key, 0, value);
    else fail();
  });

  override onCommand(data: Buffer): unknown {
    switch (data.toString()) {
      case "exception":
        return fail();
      case "memory":
        return new ArrayBuffer(2 ** 52).byteLength;
      case "disk":
        try {
          return readFileSync("/no such file");
        } catch (cause) {
          throw new Error("no prices", { cause });
        }
      case "argument":
        try {
          return readFileSync("/");
        } catch (cause) {
          throw new TypeError("no such seat", { cause });
        }
      case "import":
        return createRequire(process.execPath)("./module-that-is-missing");
      case "slow timers":
        for (let key = 0; key < 100; key++) this.timers.set(`${key}`, 0, 1);
        break;
      case "endless timer":
        this.timers.set("t", 0, 2);
        break;
      case "timer":
        this.timers.set("t", 0, 0);
    }
    return null;
  }

  override onNotice(): void {
    fail();
  }
}
