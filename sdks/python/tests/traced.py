"""An application with OpenTelemetry's SDK, for sdks/suite/traces_test.go."""

import asyncio
import contextlib
import sys

from opentelemetry.sdk.trace import TracerProvider

import diarchy
from diarchy import aio

tracer = TracerProvider().get_tracer("shop")


@contextlib.contextmanager
def span(name):
    with tracer.start_as_current_span(name) as current:
        ids = current.get_span_context()
        print(f"{name} {ids.trace_id:032x} {ids.span_id:016x}")
        yield


def alone(kv):
    with span("open-session"):
        kv.put("private", "private")
    for _ in range(20):
        with span("put"):
            kv.put("private", "private")
        with span("get"):
            kv.get("private")


async def together(address):
    async def call(kv):
        with span("put"):
            await kv.put("private", "private")
        with span("get"):
            await kv.get("private")

    async with aio.Client(address, timeout=60) as client:
        for _ in range(2):
            await asyncio.gather(*(call(client.kv("kv")) for _ in range(10)))


if __name__ == "__main__":
    with diarchy.Client(sys.argv[1], timeout=60) as client:
        alone(client.kv("kv"))
    asyncio.run(together(sys.argv[1]))
