"""The class that an author writes."""

import inspect
import os
import sqlite3
import typing
import weakref
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import IO, Any, ClassVar, final

from .. import _codec
from .._calls import Call
from .._entry import executing
from .._machine import Machine
from .connection import Guard
from .migrations import Migration
from .rules import Forbidden
from .store import Store
from .waiting import SqlCalls, SqlTimers, remove_call


class SqlMachine(Machine):
    """A machine whose whole state is in `db`. It is no dataclass, and has no snapshot, restore or commit to write.

    A command that raises anything has no effect on rows, timers, calls and events. Its sender gets an error, and the group
    goes on. Only a fault of this replica, such as a full disk, ends the process, even if the command catches it.
    """

    migrations: ClassVar[Sequence[Migration]] = ()
    """Each step is SQL, or a function that gets the connection. Add steps at the end, and never change one that has run."""

    row_factory: ClassVar[Any] = None
    """For the cursors of `db`, such as sqlite3.Row."""

    _is_sql = True
    _reverse = False  # unordered queries run backwards, to show who depends on their order
    _importing: Guard | None = None
    _store: Store
    _sql_timers: SqlTimers

    @property
    def db(self) -> sqlite3.Connection:
        """In a command, timer or notice it can write. Elsewhere it is read-only."""
        return self._guard().db

    @property
    def timers(self) -> SqlTimers:
        return self._sql_timers

    def calls(self, name: str) -> SqlCalls:
        """The queue of waiting commands that has this name. Any name has one."""
        if not isinstance(name, str):
            raise TypeError(f"a queue's name is a string, not {name!r:.40}")
        return SqlCalls(self._guard, name)

    def answer(self, call: Call, value: object) -> None:
        super().answer(call, value)
        remove_call(self._guard(), call)

    def import_state(self, snapshot: IO[bytes], version: str) -> None:
        """In an upgrade from a machine in memory: inserts the rows, timers and calls of its snapshot, after all migrations."""
        raise ValueError(
            f"the snapshot of version {version} is no database: to upgrade a machine in memory, "
            "give this one the method import_state, which inserts the old state"
        )

    def _guard(self) -> Guard:
        database, takeover = self._store.database, self._store.takeover
        if takeover and takeover.writer:
            return takeover.writer
        return database.writer if self._outputs is not None else self._importing or database.reader

    def __setattr__(self, name: str, value: object) -> None:
        if executing.get() is not None:
            raise Forbidden(
                f"setting self.{name} is not allowed, because it is neither rolled back nor saved: keep it in a table"
            )
        object.__setattr__(self, name, value)

    @final
    def on_open(self, directory: Path | None, command_bytes: int, result_bytes: int) -> bytes | None:
        reverse = self._reverse or os.environ.get("DIARCHY_VERIFY_REVERSE") == "1"
        self._store = Store(directory, self.migrations, reverse=reverse, row_factory=type(self).row_factory)
        self._close = weakref.finalize(self, self._store.close)  # nothing closes the machine of a test
        self._sql_timers = SqlTimers(self._guard, _timer_values(type(self)))
        try:
            if isinstance(self.migrations, str):
                raise TypeError("migrations must be a list of steps, not a string: a tuple of one step needs a comma after it")
            if not all(isinstance(step, str) or callable(step) for step in self.migrations):
                raise TypeError("migrations must be a list of steps, each SQL or a function that gets the connection")
            return self._store.open()
        except BaseException:
            self._close()
            raise

    @final
    def on_commit(self, mark: bytes) -> None:
        self._sql_timers._index(self._store.database.writer)
        self._store.database.commit(mark)

    @final
    def on_close(self) -> None:
        self._close()

    @final
    def state_bytes(self) -> int:
        return self._store.database.size()

    @final
    def snapshot(self) -> Iterable[bytes]:
        return self._store.snapshot(pages=False)

    @final
    def restore(self, snapshot: IO[bytes], version: str, mark: bytes = b"") -> None:
        def convert(guard: Guard, state: IO[bytes]) -> None:
            self._importing = guard
            try:
                self.import_state(state, version)
            finally:
                self._importing = None

        self._sql_timers._next = None
        self._store.restore(snapshot, mark, convert)


def _timer_values(machine: type[SqlMachine]) -> _codec.Converter | None:
    if machine.on_timer is Machine.on_timer:
        return None
    value = list(inspect.signature(machine.on_timer).parameters)[-1]
    hint = typing.get_type_hints(machine.on_timer, include_extras=True).get(value, Any)
    return _codec.converter(hint, {object: _codec.converter(Any, {})})  # without a record, a dataclass would pass for the machine
