// A machine that throws in every way that a plugin must tell apart.

import { readFileSync } from "node:fs";
import { createRequire } from "node:module";

import { Machine, Timers } from "diarchy/plugin";

function fail(): never {
  throw new TypeError("no such seat");
}

export default class Brittle extends Machine {
  readonly name = "brittle";
  timers = new Timers<number>(fail);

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
      case "timer":
        this.timers.set("t", 0, 0);
    }
    return null;
  }

  override onNotice(): void {
    fail();
  }
}
