// The lane of docs/plugin-protocol.md: messages on a plain socket, each after its length.

import { once } from "node:events";
import { createServer, type Server, type Socket } from "node:net";

import { fromBinary, toBinary } from "@bufbuild/protobuf";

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
    converse(socket, service, answer).catch((error: unknown) => {
      if (!socket.errored) throw error; // else the node has closed the machine
    });
  });
}

/** Reads no further while the node does not take the answers. */
async function converse(socket: Socket, service: Service, answer: Answer): Promise<void> {
  const frames = new Frames();
  for await (const chunk of socket as AsyncIterable<Buffer>) {
    socket.cork();
    for (const request of frames.after(chunk)) {
      while (service.halfway) await service.halfway;
      for (const reply of answer(request)) {
        const length = Buffer.allocUnsafe(4);
        length.writeUInt32LE(reply.length);
        socket.write(length);
        if (socket.write(reply)) continue;
        socket.uncork();
        if (socket.writableNeedDrain) await once(socket, "drain");
        socket.cork();
      }
    }
    socket.uncork();
  }
}

/** Cuts a stream into messages. It joins the chunks of a long one only once. */
export class Frames {
  #chunks: Buffer[] = [];
  #bytes = 0;
  #needed = 4;

  /** The messages that are whole after one more chunk. */
  *after(chunk: Buffer): Iterable<Buffer> {
    this.#chunks.push(chunk);
    this.#bytes += chunk.length;
    if (this.#bytes < this.#needed) return;
    let rest = this.#chunks.length === 1 ? chunk : Buffer.concat(this.#chunks);
    for (;;) {
      this.#needed = 4 + (rest.length < 4 ? 0 : rest.readUInt32LE());
      if (this.#needed - 4 > REQUEST_BYTES_MAX) throw new RangeError(`a message on the lane has ${this.#needed - 4} bytes`);
      if (rest.length < this.#needed) break;
      yield rest.subarray(4, this.#needed);
      rest = rest.subarray(this.#needed);
    }
    this.#chunks = rest.length > 0 ? [rest] : [];
    this.#bytes = rest.length;
  }
}
