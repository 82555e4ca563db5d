import assert from "node:assert/strict";
import { once } from "node:events";
import { connect, constants, createServer, type Http2ServerRequest, type Http2ServerResponse } from "node:http2";
import type { AddressInfo } from "node:net";
import { test } from "node:test";

import { Machine } from "../src/gen/fsm_pb.js";
import { grpcHandler } from "../src/plugin/grpc.js";

test("a call that is canceled before its answer prints nothing", async (t) => {
  const printed = t.mock.method(console, "error", () => {});
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const client = connect(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
  t.after(() => {
    client.destroy();
    server.close();
  });
  const call = client.request({
    ":method": "POST",
    ":path": "/diarchy.plugin.v1.Machine/Digest",
    "content-type": "application/grpc",
  });
  call.end(Buffer.alloc(5));
  const [request, response] = (await once(server, "request")) as [Http2ServerRequest, Http2ServerResponse];
  let calls = 0;
  const handle = grpcHandler((router) =>
    router.rpc(Machine.method.digest, async () => {
      calls++;
      call.close(constants.NGHTTP2_CANCEL);
      await once(request.stream, "close");
      return {};
    }),
  );
  await handle(request, response);
  assert.deepEqual([calls, printed.mock.callCount()], [1, 0]);
});
