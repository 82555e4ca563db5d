"""Times one operation with the Python client. The method "drive" in diarchy.go describes its arguments and its output."""

import asyncio
import contextlib
import os
import sys
import time

import diarchy.aio

PREFIX, LOCK_KEY, VALUE_BYTES, CALLERS, CONTENDERS = "user/", "lock", 200, 64, 4


async def read(client: diarchy.aio.Client, operation: str, count: int) -> int:
    """Returns how many items it has got."""
    got = 0
    if operation == "scan":
        async for _ in client.kv("kv").items(PREFIX):
            got += 1
    elif operation == "watch":
        async with contextlib.aclosing(client.kv("kv").watch(PREFIX)) as changes:
            async for change in changes:
                if change.item is None:
                    break
                got += 1
    else:
        async with contextlib.aclosing(client.group("kv").consume("python")) as batches:
            async for batch in batches:
                got += len(batch)
                await batch.ack()
                if got >= count:
                    break
    return got


async def call(kv: diarchy.aio.KV, operation: str, count: int) -> int:
    """Returns how many calls have succeeded."""
    names, value = (f"{PREFIX}{i * 7919 % 1_000_000_007:09}" for i in range(count)), os.urandom(VALUE_BYTES)

    async def once(name: str) -> bool:
        if operation == "get":
            return await kv.get(name) is not None
        if operation == "lock":
            async with kv.lock(LOCK_KEY):
                return True
        return not (await kv.put(name, value, idempotency_key="python" + name if operation == "put-once" else None)).duplicate

    async def caller() -> int:
        return sum([await once(name) for name in names])

    return sum(await asyncio.gather(*(caller() for _ in range(CONTENDERS if operation == "lock" else CALLERS))))


async def main(operation: str, count: int) -> None:
    async with diarchy.aio.Client.from_env() as client:
        kv = client.kv("kv")
        await kv.get("first")
        began = time.monotonic()
        got = await (read(client, operation, count) if operation in ("scan", "watch", "consume") else call(kv, operation, count))
        if got != count:
            sys.exit(f"got {got} items, expected {count}")
        print(time.monotonic() - began)


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1], int(sys.argv[2])))
