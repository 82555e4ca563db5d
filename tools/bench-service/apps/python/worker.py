"""One process of a web application in Python, with one blocking caller. It speaks the protocol of driver.go."""

import http.client
import importlib
import json
import os
import platform
import random
import sys
import time
from collections.abc import Callable
from typing import Any

import diarchy

Operation = Callable[[str], object]


def on_diarchy(addresses: str, name: str) -> tuple[str, Operation, Operation]:
    group = diarchy.Client(addresses).group(name)
    return (
        "diarchy.Client",
        lambda item: group.propose({"add": {"item": item, "count": 1}}).json(),
        lambda item: group.query({"stock": {"item": item}}).json(),
    )


def over_http(addresses: str, name: str) -> tuple[str, Operation, Operation]:
    """It has neither a session nor retries. The first address is the leader's."""
    connection = http.client.HTTPConnection(addresses.split(",")[0], timeout=10)

    def post(verb: str, request: object) -> object:
        connection.request("POST", f"/v1/groups/{name}/{verb}", json.dumps(request), {"Content-Type": "application/octet-stream"})
        response = connection.getresponse()
        if response.status != 200:
            raise RuntimeError(response.read())
        return json.loads(response.read())

    return (
        "http.client",
        lambda item: post("propose", {"add": {"item": item, "count": 1}}),
        lambda item: post("query", {"stock": {"item": item}}),
    )


def on_postgres(_: str) -> tuple[str, Operation, Operation]:
    psycopg: Any = importlib.import_module("psycopg2")  # the other rows do without it
    connection = psycopg.connect("")
    connection.autocommit = True
    cursor = connection.cursor()
    cursor.execute("PREPARE more AS UPDATE stock SET count = count + 1, changed = now() WHERE item = $1 RETURNING count, changed")
    cursor.execute("PREPARE look AS SELECT count, changed FROM stock WHERE item = $1")

    def execute(statement: str, item: str) -> object:
        cursor.execute(f"EXECUTE {statement} (%s)", (item,))
        return cursor.fetchone()

    return f"psycopg {psycopg.__version__}", lambda item: execute("more", item), lambda item: execute("look", item)


CLIENTS: dict[str, Callable[..., tuple[str, Operation, Operation]]] = {
    "python-blocking": on_diarchy,
    "http.client": over_http,
    "psycopg": on_postgres,
}


def main(count: str, _: str, *args: str) -> None:
    items = [f"item {i}" for i in range(int(count))]
    what, add, read = CLIENTS[os.environ["ROW"]](*args)
    print(f"{what} on Python {platform.python_version()}", flush=True)
    for line in sys.stdin:
        load, _, seconds = line.split()
        operate, length = add if load == "add" else read, float(seconds)
        done, begin, cpu = 0, time.monotonic(), time.process_time()
        while not done or time.monotonic() - begin < length:
            operate(random.choice(items))
            done += 1
        print(done, time.monotonic() - begin, time.process_time() - cpu, flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
