"""The application in Python. driver.go describes its arguments, and the lines that it reads and prints."""

import asyncio
import importlib
import itertools
import platform
import sys
import time
from collections.abc import Awaitable, Callable
from typing import Any

import diarchy.aio

Operation = Callable[[str], Awaitable[object]]


async def on_diarchy(addresses: str, name: str) -> tuple[str, Operation, Operation]:
    group = diarchy.aio.Client(addresses).group(name)

    async def add(item: str) -> object:
        return (await group.propose({"add": {"item": item, "count": 1}})).json()

    async def read(item: str) -> object:
        return (await group.query({"stock": {"item": item}})).json()

    return "diarchy.aio", add, read


async def on_postgres(connections: str) -> tuple[str, Operation, Operation]:
    asyncpg: Any = importlib.import_module("asyncpg")  # the other rows do without it

    class Connection(asyncpg.Connection):  # type: ignore[misc]
        async def reset(self, **_: object) -> None:
            """Saves the round trip with which the pool would clean up after each use."""

    size = int(connections)
    pool = await asyncpg.create_pool(
        min_size=size, max_size=size, max_inactive_connection_lifetime=0, connection_class=Connection
    )

    # Each connection prepares a statement once.
    async def add(item: str) -> object:
        return await pool.fetchrow(
            "UPDATE stock SET count = count + $2, changed = now() WHERE item = $1 RETURNING count, changed", item, 1
        )

    async def read(item: str) -> object:
        return await pool.fetchrow("SELECT count, changed FROM stock WHERE item = $1", item)

    return f"asyncpg {asyncpg.__version__}", add, read


async def turn(operate: Operation, callers: int, seconds: float, next_item: Callable[[], str]) -> tuple[int, float, float]:
    done, begin, cpu = 0, time.monotonic(), time.process_time()

    async def call() -> None:
        nonlocal done
        while time.monotonic() - begin < seconds:
            await operate(next_item())
            done += 1

    await asyncio.gather(*(call() for _ in range(callers)))
    return done, time.monotonic() - begin, time.process_time() - cpu


async def main(count: str, store: str, *args: str) -> None:
    items = itertools.cycle(f"item {i}" for i in range(int(count)))
    what, add, read = await (on_postgres(*args) if store == "postgres" else on_diarchy(*args))
    print(f"{what} on Python {platform.python_version()}", flush=True)
    while line := await asyncio.to_thread(sys.stdin.readline):
        load, callers, seconds = line.split()
        print(*await turn(add if load == "add" else read, int(callers), float(seconds), items.__next__), flush=True)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
