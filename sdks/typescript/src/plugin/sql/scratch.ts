// Lends SQLite to a tool that has none. See SelectRequest.scratchFile in the protocol.

import { Refused } from "../../errors.js";
import type * as pb from "../../gen/fsm_pb.js";
import { written } from "./format.js";
import { connect, type NativeDatabase } from "./native.js";

export function selectInScratch(request: pb.SelectRequest): Pick<pb.SelectReply, "columns" | "rows" | "more"> {
  let db: NativeDatabase | undefined;
  try {
    db = connect(request.scratchFile, { cacheKib: 16_000 });
    db.exec(request.scratchScript);
    const statement = db.prepare(request.statement);
    const columns = statement.columns().map(({ name }) => name);
    const rows = [];
    let room = request.bytesMax;
    for (const values of statement.iterate()) {
      const row = Buffer.from(`[${values.map(written).join()}]`);
      if (rows.length === request.rowsMax || (room -= row.length) < 0) return { columns, rows, more: true };
      rows.push(row);
    }
    return { columns, rows, more: false };
  } catch (error) {
    throw new Refused((error as Error).message);
  } finally {
    db?.close();
  }
}
