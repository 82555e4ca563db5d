// The process of a plugin: the handshake and gRPC.

import { once } from "node:events";
import { lstatSync, unlinkSync, writeSync } from "node:fs";
import { createServer, type Http2Server } from "node:http2";
import { setImmediate } from "node:timers/promises";

import type { ServiceImpl } from "@connectrpc/connect";

import * as pb from "../gen/fsm_pb.js";
import { failure } from "./failure.js";
import { grpcHandler } from "./grpc.js";
import { laneServer } from "./lane.js";
import { Machine } from "./machine.js";
import { Service } from "./service.js";

const COOKIE = "d1a7c4b9-replicated-state-machine";

/**
 * Serves a module's default export to the node that has started the process. The file that `diarchy plugin build`
 * writes is `serve(() => import("./machine.js"))`. The module is loaded late, so that it cannot print before the handshake.
 */
export function serve(load: () => Promise<{ default: new () => Machine }>): void {
  const { DIARCHY_PLUGIN, DIARCHY_DEBUG_SOCKET } = process.env;
  if (parseInt(process.versions.node) < 20)
    quit(`${process.execPath} is Node ${process.version}, and this plugin needs 20 or later`);
  process.env.TZ = "UTC";
  const start = async (): Promise<Service> => {
    const kind: unknown = (await load()).default;
    if (typeof kind === "function" && kind.prototype instanceof Machine) return new Service(kind as new () => Machine);
    quit('machine.ts needs "export default class … extends Machine"');
  };
  const fail = (error: unknown): never => quit(failure(error).message);
  if (DIARCHY_PLUGIN === COOKIE) serveNode(start).catch(fail);
  else if (DIARCHY_DEBUG_SOCKET) serveDebugged(start, DIARCHY_DEBUG_SOCKET).catch(fail);
  else quit("This is a Diarchy plugin, which a node starts. To try it, run this in its project:\n\n  diarchy dev --plugin .");
}

async function serveNode(start: () => Promise<Service>): Promise<void> {
  const { PLUGIN_PROTOCOL_VERSIONS = "1", PLUGIN_UNIX_SOCKET_DIR: directory } = process.env;
  if (!PLUGIN_PROTOCOL_VERSIONS.split(",").includes("1")) quit("the node does not support version 1 of the plugin protocol");
  process.stdout.write = process.stderr.write.bind(process.stderr); // the node logs both
  process.stdin.on("end", () => process.exit()).resume(); // when the node ends, or has closed the machine
  const service = await start();
  await once(laneServer(service).listen(`${directory}/lane`), "listening");
  await once(grpcServer(service).listen(`${directory}/plugin`), "listening");
  writeSync(1, `1|1|unix|${directory}/plugin|grpc\n`);
}

/** Serves the host that attaches to a socket. Unless a debugger has started the process, it first waits for one. */
async function serveDebugged(start: () => Promise<Service>, socket: string): Promise<void> {
  const inspector = await import("node:inspector"); // some builds of Node lack it
  if (!inspector.url()) {
    inspector.open();
    if (!inspector.url()) inspector.open(0); // the usual port is taken
    console.error(
      `the plugin waits for a debugger: use your editor, chrome://inspect, or 'node inspect ${new URL(inspector.url() ?? "").host}'`,
    );
    inspector.waitForDebugger();
  }
  const server = grpcServer(await start());
  if (lstatSync(socket, { throwIfNoEntry: false })?.isSocket()) unlinkSync(socket); // left by a process that was killed
  await once(server.listen({ path: socket }), "listening");
  process.on("exit", () => inspector.close()); // or Node would wait until the debugger leaves
  console.error(`the plugin waits for diarchy at ${socket}`);
}

/** A node quotes the last lines of a plugin that does not start. */
function quit(why: string): never {
  console.error(why);
  process.exit(1);
}

// The answers to go-plugin's own calls, with gRPC's five bytes before each.
const GO_PLUGIN = new Map([
  ["/grpc.health.v1.Health/Check", Buffer.of(0, 0, 0, 0, 2, 0x08, 1)], // SERVING
  ["/plugin.GRPCController/Shutdown", Buffer.of(0, 0, 0, 0, 0)],
]);

function grpcServer(service: Service): Http2Server {
  const handle = grpcHandler((router) => router.service(pb.Machine, methods(service)));
  // The only peer is the node. With Node's limit of 10 MB, a few long answers would make it refuse other calls.
  const options = { maxSessionMemory: 1024, settings: { initialWindowSize: 4 << 20 } };
  const server = createServer(options, (request, response) => {
    const answer = GO_PLUGIN.get(request.url);
    if (!answer) return void handle(request, response);
    response.writeHead(200, { "content-type": "application/grpc" }).addTrailers({ "grpc-status": "0" });
    response.end(answer, () => request.url.endsWith("/Shutdown") && process.exit());
  });
  return server.on("session", (session) => session.setLocalWindowSize(16 << 20));
}

function methods(service: Service): Partial<ServiceImpl<typeof pb.Machine>> {
  return {
    async *attend(_, { signal }) {
      signal.addEventListener("abort", () => process.exit());
      yield {};
      await once(signal, "abort");
    },
    async *apply(requests) {
      for await (const request of requests) {
        for (const reply of service.apply(request)) {
          yield reply;
          if (reply.timersFired > 0) await setImmediate(); // only then is it sent
        }
      }
    },
    open: (request) => unary(() => service.open(request)),
    async query(request) {
      while (service.halfway) await service.halfway;
      return service.query(request);
    },
    select: (request, { signal }) => unary(() => service.select(request, signal)),
    checkFile: (_, { signal }) => unary(() => service.checkFile(signal)),
    snapshot: (request, { signal }) => stream(service.snapshot(request, signal)),
    restore: (requests) => unary(() => service.restore(requests)),
    takeOver: (request) => unary(() => service.takeOver(request)),
    digest: () => unary(() => service.digest()),
    freesRoom: (request) => service.freesRoom(request),
    collectGarbage: () => service.collectGarbage(),
    examples: (request) => stream(service.examples(request)),
    invariant: (request) => service.invariant(request),
    close: () => unary(() => service.close()),
  };
}

// An error becomes the reply's failure, since a status of gRPC is only for errors of the transport.
interface Failed {
  failure: { message: string };
}

async function unary<T>(run: () => T | Promise<T>): Promise<T | Failed> {
  try {
    return await run();
  } catch (error) {
    return { failure: failure(error) };
  }
}

async function* stream<T>(replies: Iterable<T> | AsyncIterable<T>): AsyncIterable<T | Failed> {
  try {
    yield* replies;
  } catch (error) {
    yield { failure: failure(error) };
  }
}
