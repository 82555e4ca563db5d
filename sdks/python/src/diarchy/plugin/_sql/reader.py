"""A process that only answers queries. The node starts it beside the one that writes, and kills it to end a query."""

import contextlib
import os
import sqlite3
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from .connection import Guard
from .machine import SqlMachine, _timer_values
from .rules import Access
from .waiting import SqlTimers


def open_reader(machine: SqlMachine, directory: Path) -> None:
    """In place of on_open. It changes nothing in the directory."""
    with contextlib.closing(sqlite3.connect(":memory:")) as db:  # the setting is the process's
        db.execute("pragma temp_store_directory = '{}'".format(str(directory).replace("'", "''")))
    path = max(directory.glob("state-*.db"), key=lambda path: int(path.stem.removeprefix("state-")))
    reverse = os.environ.get("DIARCHY_VERIFY_REVERSE") == "1"
    reader = Guard(path, Access.READ, reverse=reverse, row_factory=type(machine).row_factory)
    store: Any = SimpleNamespace(database=SimpleNamespace(reader=reader), takeover=None)  # all that a query uses of a Store
    machine._store = store
    machine._sql_timers = SqlTimers(machine._guard, _timer_values(type(machine)))
