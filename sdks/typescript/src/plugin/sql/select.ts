// An operator's SELECT. It runs in a process of its own, because node:sqlite cannot interrupt a statement.

import { spawn, type ChildProcess } from "node:child_process";
import { dirname } from "node:path";
import type { WorkerOptions } from "node:worker_threads";

import { Refused } from "../../errors.js";
import type * as pb from "../../gen/fsm_pb.js";
import { scriptOf, SMALL_THREAD } from "./apart.js";
import { written, type RawText } from "./format.js";
import type { Sqlite, Value } from "./native.js";
import { statementsOf } from "./rules.js";
import { selectInScratch } from "./scratch.js";

const PROCESSES_MAX = 3; // a node sends two of operators, and one for its page. They share the plugin's memory
const IDLE_MS = 10_000;
const ONLY_READING = "expected one SELECT: only reading is allowed";

export type Selection = Pick<pb.SelectReply, "columns" | "rows" | "more">;

interface Job extends Pick<pb.SelectRequest, "statement" | "rowsMax" | "bytesMax"> {
  readonly path: string;
}

type Report = { columns: string[]; rows: (Value | RawText)[][]; more: boolean } | { message: string; errcode?: number };

const ADVICE: Partial<Record<number, string>> = {
  7: ": select fewer columns, or shorter values", // NOMEM
  18: ": select fewer columns, or shorter values", // TOOBIG
  23: ": only reading is allowed", // AUTH
};

let running = 0;

export async function select(path: string, request: pb.SelectRequest, signal: AbortSignal): Promise<Selection> {
  if (request.scratchFile) return selectInScratch(request);
  const { rowsMax, bytesMax } = request;
  const [statement, second] = statementsOf(request.statement);
  if (statement === undefined || second !== undefined) throw new Refused(ONLY_READING);
  if (running === PROCESSES_MAX) throw new Refused(`${PROCESSES_MAX} other SELECTs are running on this replica: try again`);
  if (signal.aborted) throw new Refused("the SELECT was canceled");
  const [selector = new Selector(dirname(path))] = idle;
  running++;
  const report = await selector.run({ path, statement, rowsMax, bytesMax }, signal).finally(() => running--);
  if ("message" in report) {
    const { message, errcode = 0 } = report; // the code tells damage from a mistake
    throw Object.assign(new Refused(message + (ADVICE[errcode] ?? "")), { code: "ERR_SQLITE_ERROR", errcode });
  }
  const { columns, more } = report;
  if (columns.length === 0) throw new Refused(ONLY_READING);
  const rows = [];
  let room = bytesMax;
  for (const values of report.rows) {
    const row = Buffer.from(`[${values.map(written).join()}]`);
    if ((room -= row.length) < 0) return { columns, rows, more: true };
    rows.push(row);
  }
  return { columns, rows, more };
}

/** Processes that wait for another statement, since tools send several in a row. */
const idle = new Set<Selector>();

class Selector {
  readonly #child: ChildProcess;
  #settle: ((report: Report) => void) | undefined;
  #expiry: NodeJS.Timeout | undefined;

  constructor(directory: string) {
    const script = scriptOf(selectWhenAsked);
    const child = spawn(
      process.execPath,
      ["--max-semi-space-size=1", "--eval", script, `${process.pid}`, JSON.stringify(SMALL_THREAD)],
      {
        env: { ...process.env, NODE_OPTIONS: "", SQLITE_TMPDIR: directory },
        stdio: ["ignore", "ignore", "ignore", "ipc"],
        serialization: "advanced",
      },
    );
    child.on("message", (report: Report) => this.#settle?.(report));
    child.on("error", ({ message }) => this.#end(message));
    child.on("exit", (code, signal) => this.#end(`its process has ended with ${signal ?? code}`));
    this.#child = child;
  }

  async run(job: Job, signal: AbortSignal): Promise<Report> {
    const child = this.#child;
    const cancel = (): void => this.#end("it was canceled");
    idle.delete(this);
    clearTimeout(this.#expiry);
    signal.addEventListener("abort", cancel);
    child.ref();
    child.channel?.ref();
    const report = await new Promise<Report>((resolve) => {
      this.#settle = resolve;
      if (child.connected) child.send(job);
    });
    child.unref();
    child.channel?.unref();
    signal.removeEventListener("abort", cancel);
    if (this.#settle) {
      idle.add(this);
      this.#expiry = setTimeout(cancel, IDLE_MS).unref();
    }
    return report;
  }

  #end(why: string): void {
    idle.delete(this);
    this.#settle?.({ message: `the SELECT has not finished: ${why}` });
    this.#settle = undefined;
    if (!this.#child.killed) this.#child.kill("SIGKILL");
  }
}

/** The process. */
function selectWhenAsked(): void {
  const HEAP_BYTES = 24 << 20;
  const VALUE_BYTES = 4 << 20;
  const READS = ["SELECT", "READ", "FUNCTION", "RECURSIVE"];
  const DESCRIPTIONS = /^(table_list|(table|index)_x?info|index_list|foreign_key_list)$/i;
  const HIDDEN = /^(fts3_tokenizer|sqlite_dbpage)$/i; // one takes and gives addresses in memory, and the other shows deleted rows

  const { Worker } = process.getBuiltinModule("node:worker_threads");
  const { DatabaseSync, constants } = process.getBuiltinModule("node:sqlite") as Sqlite;
  const [, parent, thread = ""] = process.argv;

  // A plugin that is killed cannot end this process, and this thread may never come back from SQLite.
  const watch = `setInterval(() => process.ppid === ${parent} || process.kill(process.pid, "SIGKILL"), 200)`;
  new Worker(watch, JSON.parse(thread) as WorkerOptions).unref();

  process.on("message", ({ path, statement, rowsMax, bytesMax }: Job) => {
    let db;
    try {
      db = new DatabaseSync(path, { readOnly: true, timeout: 5000, readBigInts: true, returnArrays: true });
      db.exec(`pragma hard_heap_limit = ${HEAP_BYTES}; pragma mmap_size = 0; pragma temp_store = file`);
      db.limits.length = VALUE_BYTES;
      db.setAuthorizer((action, name, detail) => {
        if (HIDDEN.test(name ?? detail ?? "")) return 1;
        const describes = action === constants.SQLITE_PRAGMA && DESCRIPTIONS.test(name ?? "");
        return describes || READS.some((each) => action === constants[`SQLITE_${each}`]) ? 0 : 1;
      });
      const plain = db.prepare(statement);
      const columns = plain.columns().map(({ name }) => name);

      // node:sqlite would mend a text that is no UTF-8. So texts come as bytes, and one more column says which they are.
      const names = columns.map((_, place) => `c${place}`);
      const values = names.map((c) => `iif(typeof(${c}) = 'text', cast(${c} as blob), ${c})`);
      const kinds = names.map((c) => `typeof(${c}) = 'text'`);
      let exact;
      try {
        // The offset keeps SQLite from evaluating a column once for each of its uses.
        exact = db.prepare(`with diarchy_selected(${names.join()}) as (${statement.replace(/;$/, "")}\n)
          select ${[...values, ...kinds].join()} from (select * from diarchy_selected limit -1 offset 0)`);
      } catch {
        exact = plain; // such as an EXPLAIN
      }

      const rows = [];
      let [room, more] = [bytesMax, false];
      for (const row of columns.length > 0 ? exact.iterate() : []) {
        for (const each of row.slice(0, columns.length)) room -= each instanceof Uint8Array ? each.length + 2 : 2;
        more = rows.length === rowsMax || room < 0;
        if (more) break;
        rows.push(names.map((_, place) => (row[columns.length + place] ? { text: row[place] } : row[place])));
      }
      process.send?.({ columns, rows, more });
    } catch (error) {
      const { message, errcode } = error as { message: string; errcode?: number };
      process.send?.({ message, errcode });
    } finally {
      db?.close();
    }
  });
}
