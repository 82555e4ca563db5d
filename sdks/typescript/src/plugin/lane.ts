// The lane of docs/reference/plugin-protocol.md: messages on a plain socket, each after its length.

import { once } from "node:events";
import { createServer, type Server, type Socket } from "node:net";

import { fromBinary, toBinary } from "@bufbuild/protobuf";

import { Frames } from "../frames.js";
import * as pb from "../gen/fsm_pb.js";
import type { Service } from "./service.js";

export const REQUEST_BYTES_MAX = (64 << 20) + (64 << 10);

type Answer = (request: Buffer) => Iterable<Uint8Array>;

/** The node's first connection is for batches, and its second for queries. */
export function laneServer(service: Service): Server {
  const answers: Answer[] = [
    function* (request) {
      for (const reply of service.apply(fromBinary(pb.ApplyRequestSchema, request))) yield toBinary(pb.ApplyReplySchema, reply);
    },
    function* (request) {
      const query = fromBinary(pb.QueryRequestSchema, request);
      if (!query.cancel) yield toBinary(pb.QueryReplySchema, service.query(query));
    },
  ];
  return createServer((socket) => {
    const answer = answers.shift();
    if (!answer) return void socket.destroy();
    const frames = laneFrames();
    socket.on("error", () => {}); // the node has closed the machine
    socket.on("data", (chunk: Buffer) => {
      answerAll(socket, service, answer, frames.after(chunk)).catch((error: unknown) => {
        if (!socket.errored) throw error;
      });
    });
  });
}

/** It seldom has to wait. While it does, the socket is not read. */
async function answerAll(socket: Socket, service: Service, answer: Answer, requests: Buffer[]): Promise<void> {
  socket.cork();
  for (const request of requests) {
    while (service.halfway) {
      socket.pause();
      await service.halfway;
    }
    for (const reply of answer(request)) {
      const frame = Buffer.allocUnsafe(4 + reply.length);
      frame.writeUInt32LE(reply.length);
      frame.set(reply, 4);
      if (socket.write(frame) && !service.halfway) continue; // the node must hear of a long step's progress now
      socket.uncork();
      if (socket.writableNeedDrain) await once(socket.pause(), "drain");
      socket.cork();
    }
  }
  socket.uncork();
  socket.resume();
}

export function laneFrames(): Frames {
  return new Frames(4, (head) => {
    const length = head.readUInt32LE();
    if (length > REQUEST_BYTES_MAX) throw new RangeError(`a message on the lane has ${length} bytes`);
    return length;
  });
}
