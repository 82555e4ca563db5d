// Answers calls of gRPC. Connect's own adapter prints a traceback if the caller has gone before the answer.

import type { Http2ServerRequest, Http2ServerResponse } from "node:http2";

import { createConnectRouter, type ConnectRouter } from "@connectrpc/connect";
import { universalRequestFromNodeRequest, universalResponseToNodeResponse } from "@connectrpc/connect-node";

import { REQUEST_BYTES_MAX } from "./lane.js";

type Handler = (request: Http2ServerRequest, response: Http2ServerResponse) => Promise<void>;

/** Connect throws the error of a write into the method, which would report it as the machine's. This only ends the method. */
function quietly(body: AsyncIterable<Uint8Array>): AsyncIterable<Uint8Array> {
  const chunks = body[Symbol.asyncIterator]();
  return { [Symbol.asyncIterator]: () => ({ next: () => chunks.next(), return: chunks.return?.bind(chunks) }) };
}

/** The handler never rejects. */
export function grpcHandler(routes: (router: ConnectRouter) => void): Handler {
  const router = createConnectRouter({ readMaxBytes: REQUEST_BYTES_MAX });
  routes(router);
  const methods = new Map(router.handlers.map((method) => [method.requestPath, method]));
  return async (request, response) => {
    const method = methods.get(request.url);
    try {
      if (!method) response.writeHead(404).end();
      else {
        const answer = await method(universalRequestFromNodeRequest(request, response, undefined, undefined));
        await universalResponseToNodeResponse({ ...answer, body: answer.body && quietly(answer.body) }, response);
      }
    } catch (error) {
      // A node may cancel any call, such as a snapshot that an upgrade no longer needs.
      if (!request.stream.closed && !request.stream.destroyed) console.error(`the answer to ${request.url} has failed`, error);
    }
  };
}
