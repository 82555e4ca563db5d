// The package inside an application's bundles.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { test } from "node:test";
import { compileFunction, runInNewContext } from "node:vm";

import { buildSync } from "esbuild";

import * as own from "diarchy";

import { stringify } from "../src/client/json.js";

test("values from another realm are encoded whole", () => {
  assert.equal(stringify(runInNewContext("[new Map([['a', 1]]), new Set([2]), Uint8Array.of(0)]")), '[{"a":1},[2],"AA=="]');
});

test("instanceof accepts the errors and operations of another copy", () => {
  const bundle = buildSync({
    entryPoints: ["src/index.ts"],
    bundle: true,
    minify: true,
    platform: "node",
    target: "node20",
    write: false,
  });
  const module = { exports: {} as typeof own };
  compileFunction(bundle.outputFiles[0]!.text, ["module", "require"]).call(undefined, module, createRequire(import.meta.url));
  const other = module.exports;
  class SoldOut extends own.Refused {}
  const kinds = [own.DiarchyError, own.Refused, own.Conflict, own.AbortError, SoldOut, own.If, own.Op];
  const kindsOf = (value: unknown) => kinds.filter((kind) => value instanceof kind);

  assert.deepEqual(kindsOf(new other.Refused("no")), [own.DiarchyError, own.Refused]);
  assert.deepEqual(kindsOf(new other.Conflict("no")), [own.DiarchyError, own.Conflict]);
  assert.deepEqual(kindsOf(new other.AbortError("no", "deadline")), [own.DiarchyError, own.AbortError]);
  assert.deepEqual(kindsOf(new SoldOut("no")), [own.DiarchyError, own.Refused, SoldOut]);
  assert.deepEqual([other.If.exists("k"), other.Op.get("k")].flatMap(kindsOf), [own.If, own.Op]);
  assert.deepEqual([null, undefined, "no", new Error("no")].flatMap(kindsOf), []);
});

test("only the test harness patches Node's functions", async () => {
  const functions = () => [Date, Date.now, Math.random, setTimeout, fetch];
  const before = functions();
  await import("diarchy/plugin");
  await import("diarchy/plugin/sql");
  assert.deepEqual(functions(), before);
  await import("diarchy/plugin/testing");
  assert(functions().every((each) => !before.includes(each)));
});
