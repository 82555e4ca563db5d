"""Finds the caller's OpenTelemetry span, without depending on that package."""

import sys


def current_traceparent() -> str:
    """The span as in the W3C header, or "". A program that has not imported OpenTelemetry has none."""
    get_current_span = getattr(sys.modules.get("opentelemetry.trace"), "get_current_span", None)
    if get_current_span is None:
        return ""
    span = get_current_span().get_span_context()
    return f"00-{span.trace_id:032x}-{span.span_id:016x}-{span.trace_flags:02x}" if span.is_valid else ""
