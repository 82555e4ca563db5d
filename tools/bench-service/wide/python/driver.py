"""Times one operation with the Python client. The method "drive" in diarchy.go describes its arguments and its output."""

import asyncio
import contextlib
import os
import sys
import time

import diarchy.aio

PREFIX, VALUE_BYTES, CALLERS = "user/", 200, 64


async def operate(kv: diarchy.aio.KV, operation: str, keys: int) -> int:
    """Returns how many keys it has missed."""
    missed = keys
    if operation == "scan":
        async for _ in kv.items(PREFIX):
            missed -= 1
        return missed
    if operation == "watch":
        async with contextlib.aclosing(kv.watch(PREFIX)) as changes:
            async for change in changes:
                if change.item is None:
                    break
                missed -= 1
        return missed

    names, value = (f"{PREFIX}{i * 7919 % 1_000_000_007:09}" for i in range(keys // 10)), os.urandom(VALUE_BYTES)

    async def caller() -> int:
        return sum([(await kv.put(name, value) if operation == "put" else await kv.get(name)) is None for name in names])

    return sum(await asyncio.gather(*(caller() for _ in range(CALLERS))))


async def main(operation: str, keys: int) -> None:
    async with diarchy.aio.Client.from_env() as client:
        kv = client.kv("kv")
        await kv.get("first")
        began = time.monotonic()
        if missed := await operate(kv, operation, keys):
            sys.exit(f"{missed} keys are missing")
        print(time.monotonic() - began)


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1], int(sys.argv[2])))
