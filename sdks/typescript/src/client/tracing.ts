// Finds the caller's OpenTelemetry span, without depending on that package.
// All copies of its API in a process share their state under these two symbols.

const API = Symbol.for("opentelemetry.js.api.1");
const SPAN = Symbol.for("OpenTelemetry Context Key SPAN");
const VALID = /^00-(?!0{32})[\da-f]{32}-[\da-f]{16}-[\da-f]{2}$/;

interface Span {
  spanContext(): { traceId: string; spanId: string; traceFlags: number };
}

interface Registry {
  [API]?: { context?: { active(): { getValue(key: symbol): Span | undefined } } };
}

/** The span as in the W3C header, or "". */
export function currentTraceparent(): string {
  const span = (globalThis as Registry)[API]?.context?.active().getValue(SPAN)?.spanContext();
  if (!span) return "";
  const traceparent = `00-${span.traceId}-${span.spanId}-${(span.traceFlags & 0xff).toString(16).padStart(2, "0")}`;
  return VALID.test(traceparent) ? traceparent : "";
}
