import assert from "node:assert/strict";
import { once } from "node:events";
import { connect, constants, createServer, type Http2ServerRequest, type Http2ServerResponse } from "node:http2";
import type { AddressInfo } from "node:net";
import { test, type TestContext } from "node:test";

import { Machine } from "../src/gen/fsm_pb.js";
import { grpcHandler } from "../src/plugin/grpc.js";

/** Begins a call of a method. It returns both ends, and a function that cancels the call. */
async function begin(t: TestContext, method: string) {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const client = connect(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
  t.after(() => {
    client.destroy();
    server.close();
  });
  const call = client.request({
    ":method": "POST",
    ":path": `/diarchy.plugin.v1.Machine/${method}`,
    "content-type": "application/grpc",
  });
  call.end(Buffer.alloc(5));
  const [request, response] = (await once(server, "request")) as [Http2ServerRequest, Http2ServerResponse];
  const cancel = async () => {
    call.close(constants.NGHTTP2_CANCEL);
    await once(request.stream, "close");
  };
  return { request, response, cancel };
}

test("a call that is canceled before its answer prints nothing", async (t) => {
  const printed = t.mock.method(console, "error", () => {});
  const { request, response, cancel } = await begin(t, "Digest");
  let calls = 0;
  const handle = grpcHandler((router) =>
    router.rpc(Machine.method.digest, async () => {
      calls++;
      await cancel();
      return {};
    }),
  );
  await handle(request, response);
  assert.deepEqual([calls, printed.mock.callCount()], [1, 0]);
});

test("a stream that is canceled in the middle ends its method without an error", async (t) => {
  const { request, response, cancel } = await begin(t, "Snapshot");
  let end: (error: unknown) => void = () => {};
  const ended = new Promise((resolve) => (end = resolve));
  const handle = grpcHandler((router) =>
    router.rpc(Machine.method.snapshot, async function* () {
      try {
        yield {};
        await cancel();
        for (;;) yield {};
      } catch (error) {
        end(error);
      } finally {
        end(undefined);
      }
    }),
  );
  await handle(request, response);
  assert.equal(await ended, undefined);
});
