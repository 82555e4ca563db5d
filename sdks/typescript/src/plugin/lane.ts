// The lane of docs/reference/plugin-protocol.md: messages on a plain socket, each after its length.

import { once } from "node:events";
import { createServer, type Server, type Socket } from "node:net";
import { setImmediate } from "node:timers/promises";

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";

import { Frames } from "../frames.js";
import * as pb from "../gen/fsm_pb.js";
import type { Service } from "./service.js";

export const REQUEST_BYTES_MAX = (64 << 20) + (64 << 10);

const HOLD_MS = 2; // after so long the answers to queries go out, although more queries wait

/** The node's first connection is for batches, and its second for queries. */
export function laneServer(service: Service): Server {
  const handlers = [batchHandler, queryHandler];
  return createServer((socket) => {
    const handle = handlers.shift()?.(socket, service);
    if (!handle) return void socket.destroy();
    const frames = laneFrames();
    socket.on("error", () => {}); // the node has closed the machine
    socket.on("data", (chunk: Buffer) => {
      handle(frames.after(chunk)).catch((error: unknown) => {
        if (!socket.errored) throw error;
      });
    });
  });
}

type Handler = (requests: Buffer[]) => Promise<void>;

/** It seldom has to wait. While it does, the socket is not read. */
function batchHandler(socket: Socket, service: Service): Handler {
  return async (requests) => {
    socket.cork();
    for (const request of requests) {
      for (const reply of service.apply(fromBinary(pb.ApplyRequestSchema, request))) {
        // The node must hear of a long step's progress now.
        if (write(socket, toBinary(pb.ApplyReplySchema, reply)) && !service.halfway) continue;
        socket.uncork();
        if (socket.writableNeedDrain) await once(socket.pause(), "drain");
        socket.cork();
      }
    }
    socket.uncork();
    socket.resume();
  };
}

/** Between slow queries it lets the event loop run. So batches get their turn, and no query starts that the node has cancelled. */
function queryHandler(socket: Socket, service: Service): Handler {
  const waiting = new Map<bigint, pb.QueryRequest>(); // the node limits them
  const reply = (message: pb.QueryReply): boolean => write(socket, toBinary(pb.QueryReplySchema, message));
  const answerSome = (): void => {
    const until = performance.now() + HOLD_MS;
    socket.cork();
    for (const query of waiting.values()) {
      waiting.delete(query.id);
      if (!reply(service.query(query)) || performance.now() > until) break;
    }
    socket.uncork();
  };
  let isAnswering = false;
  return async (requests) => {
    for (const request of requests) {
      const query = fromBinary(pb.QueryRequestSchema, request);
      const { id } = query;
      if (!query.cancel) waiting.set(id, query);
      else if (waiting.delete(id)) reply(create(pb.QueryReplySchema, { id, failure: { message: "the query was cancelled" } }));
    }
    if (isAnswering) return;
    isAnswering = true;
    while (waiting.size > 0 && !socket.destroyed) {
      while (service.halfway) await service.halfway;
      answerSome();
      if (socket.writableNeedDrain) await once(socket, "drain");
      if (waiting.size > 0) await readInput();
    }
    isAnswering = false;
  };
}

/** The event loop reads its sockets between two immediates, but not between a socket's callback and the first. */
async function readInput(): Promise<void> {
  await setImmediate();
  await setImmediate();
}

/** Returns false if the socket's buffer is full. */
function write(socket: Socket, message: Uint8Array): boolean {
  const frame = Buffer.allocUnsafe(4 + message.length);
  frame.writeUInt32LE(message.length);
  frame.set(message, 4);
  return socket.write(frame);
}

export function laneFrames(): Frames {
  return new Frames(4, (head) => {
    const length = head.readUInt32LE();
    if (length > REQUEST_BYTES_MAX) throw new RangeError(`a message on the lane has ${length} bytes`);
    return length;
  });
}
