// SQLite's own check of the file. It runs in a process of its own, because node:sqlite cannot interrupt a statement.

import { spawn } from "node:child_process";
import { dirname } from "node:path";
import { text } from "node:stream/consumers";
import type { WorkerOptions } from "node:worker_threads";

import { Refused } from "../../errors.js";
import { isDamage, isOrdinary } from "../crash.js";
import { scriptOf, SMALL_THREAD } from "./apart.js";
import type { Sqlite } from "./native.js";

interface Report {
  findings: string[];
  /** What has ended the check early. */
  error?: { message: string; code?: string; errcode?: number };
}

/** Returns the findings. `pathOfState` is asked again at the end, since a restore may have removed the file meanwhile. */
export async function checkFile(pathOfState: () => string, signal: AbortSignal): Promise<string[]> {
  const path = pathOfState();
  const script = scriptOf(check);
  const child = spawn(
    process.execPath,
    ["--max-semi-space-size=1", "--eval", script, `${process.pid}`, JSON.stringify(SMALL_THREAD), path],
    {
      env: { ...process.env, NODE_OPTIONS: "", SQLITE_TMPDIR: dirname(path) },
      stdio: ["ignore", "pipe", "ignore"],
      signal,
      killSignal: "SIGKILL",
    },
  );
  const ended = new Promise<string | undefined>((resolve) => {
    child.on("error", ({ message }) => resolve(message));
    child.on("exit", (code, by) => resolve(code === 0 ? undefined : `its process has ended with ${by ?? code}`));
  });
  const [output, why] = await Promise.all([text(child.stdout), ended]);
  if (why !== undefined) throw new Refused(`the check has not finished: ${why}`);
  if (pathOfState() !== path) throw new Refused("the check has not finished: the state was replaced");
  const { findings, error } = JSON.parse(output) as Report;
  if (!error) return findings;
  const thrown = Object.assign(new Error(), error);
  if (error.errcode === undefined || !(isDamage(thrown) || isOrdinary(thrown))) throw new Refused(error.message);
  return [...findings, error.message];
}

/** The process. */
function check(): void {
  const FINDINGS_MAX = 10;
  const SQLITE_ERROR = 1;
  // The default of an added column can lack the column's affinity, which breaks no rule of the author's.
  const HARMLESS = /^(ok$|\*\*\* in database|(NUMERIC|TEXT) value in )/;
  // Each generated column that is not stored, with a statement that computes it for all rows.
  const VIRTUAL_COLUMNS = `select t.name || '.' || c.name, printf('select count("%w") from "%w"', c.name, t.name)
    from sqlite_master t, pragma_table_xinfo(t.name) c where t.type = 'table' and c.hidden = 2`;

  const { Worker } = process.getBuiltinModule("node:worker_threads");
  const { DatabaseSync } = process.getBuiltinModule("node:sqlite") as Sqlite;
  const [, parent, thread = "", path = ""] = process.argv;

  // A plugin that is killed cannot end this process, and this thread may stay in SQLite for long.
  const watch = `setInterval(() => process.ppid === ${parent} || process.kill(process.pid, "SIGKILL"), 200)`;
  new Worker(watch, JSON.parse(thread) as WorkerOptions).unref();

  const report: Report = { findings: [] };
  let context = "";
  try {
    const db = new DatabaseSync(path, { readOnly: true, timeout: 5000, readBigInts: true, returnArrays: true });
    // A CHECK may need the time of a command.
    db.exec("pragma cache_size = -16000; pragma mmap_size = 0; pragma ignore_check_constraints = on; begin");
    try {
      const lines = db.prepare("pragma main.integrity_check(2147483647)"); // harmless lines would use up a lower limit
      for (const [found] of lines.iterate() as Iterable<[string]>) {
        const more = found.split("\n").filter((line) => !HARMLESS.test(line));
        if (report.findings.push(...more.slice(0, FINDINGS_MAX)) >= FINDINGS_MAX) break;
      }
    } catch (error) {
      if ((error as Report["error"])?.errcode !== SQLITE_ERROR) throw error;
      // SQLite names no cause, so look for one.
      for (const [column, compute] of db.prepare(VIRTUAL_COLUMNS).all() as [string, string][]) {
        context = `the generated column ${column} cannot be computed for a row: `;
        db.exec(compute);
      }
      context = "";
      throw error;
    }
  } catch (error) {
    const thrown = error as NonNullable<Report["error"]>;
    report.error = { ...thrown, message: context + thrown.message };
  }
  process.stdout.write(JSON.stringify(report));
}
