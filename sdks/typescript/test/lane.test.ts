import assert from "node:assert/strict";
import { Duplex } from "node:stream";
import { test } from "node:test";

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";

import * as pb from "../src/gen/fsm_pb.js";
import { laneFrames, laneServer } from "../src/plugin/lane.js";
import type { Service } from "../src/plugin/service.js";

function frame(id: bigint, cancel = false): Buffer {
  const message = toBinary(pb.QueryRequestSchema, create(pb.QueryRequestSchema, { id, cancel }));
  return Buffer.concat([Buffer.of(message.length, 0, 0, 0), message]);
}

test("a query that is cancelled while a slow one runs is answered, but not started", async () => {
  const [started, answered, frames] = [[] as bigint[], [] as bigint[], laneFrames()];
  await new Promise<void>((resolve) => {
    const socket = new Duplex({
      read() {},
      write(chunk: Buffer, _, done) {
        answered.push(...frames.after(chunk).map((reply) => fromBinary(pb.QueryReplySchema, reply).id));
        if (answered.length === 3) resolve();
        done();
      },
    });
    const query = ({ id }: pb.QueryRequest): pb.QueryReply => {
      if (started.push(id) === 1) setImmediate(() => socket.push(frame(2n, true)));
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5);
      return create(pb.QueryReplySchema, { id });
    };
    const server = laneServer({ query } as unknown as Service);
    server.emit("connection", new Duplex({ read() {} })); // for batches
    server.emit("connection", socket);
    socket.push(Buffer.concat([frame(1n), frame(2n), frame(3n)]));
  });
  assert.deepEqual({ started, answered }, { started: [1n, 3n], answered: [1n, 2n, 3n] });
});
