// An application with OpenTelemetry's SDK, for sdks/suite/traces_test.go.

import { trace } from "@opentelemetry/api";
import { NodeTracerProvider } from "@opentelemetry/sdk-trace-node";
import { Client } from "diarchy";

new NodeTracerProvider().register();

function inSpan(name: string, call: () => Promise<unknown>): Promise<unknown> {
  return trace.getTracer("shop").startActiveSpan(name, (span) => {
    console.log(name, span.spanContext().traceId, span.spanContext().spanId);
    return call().finally(() => span.end());
  });
}

const client = new Client(process.argv[2]!, { timeoutMs: 60_000 });
const kv = client.kv("kv");
await inSpan("open-session", () => kv.put("private", "private"));
await Promise.all(
  Array.from({ length: 10 }, async () => {
    await inSpan("put", () => kv.put("private", "private"));
    await inSpan("get", () => kv.get("private"));
  }),
);
await client.close();
