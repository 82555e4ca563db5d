"""The connection that an author gets: sqlite3's own, which asks rules.py, and remembers a fault even if the author catches it."""

import errno
import sqlite3
import weakref
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, NoReturn, Self

from ..._errors import LATER, Refused
from .._crash import is_ordinary
from .._machine import Output
from . import functions, rules
from .rules import Access, Forbidden

_ROWS_LEFT = "'with db:' is not allowed while a statement with RETURNING has rows left: call fetchall() first"
_OWN = " -- the library's"  # so that an author's equal statement does not find ours in the cache, already authorized


def connect(path: Path, *, read_only: bool = False, cache_kib: int = 2000, factory: type = sqlite3.Connection) -> Any:
    """A connection with the settings that builds of SQLite do not agree on. It begins no transaction by itself."""
    uri = f"{path.absolute().as_uri()}?mode={'ro' if read_only else 'rwc'}"
    db: Any = sqlite3.connect(
        uri, uri=True, isolation_level=None, check_same_thread=False, cached_statements=256, factory=factory
    )
    try:
        settings = (
            f"cache_size = -{cache_kib}",
            "mmap_size = 0",
            "temp_store = file",
            "secure_delete = off",
            "trusted_schema = on",
            "fullfsync = on",  # see durable.py
        )
        for setting in settings:
            sqlite3.Cursor(db).execute(f"pragma {setting}").close()
    except BaseException:
        sqlite3.Connection.close(db)
        raise
    return db


class Guard:
    """The library's side of an author's connection.

    After a fault no statement runs: the transaction may be gone, and the next write would then commit by itself.
    """

    def __init__(self, path: Path, access: Access, *, reverse: bool, row_factory: Any = None) -> None:
        self.access = access
        self.fault: BaseException | None = None
        self.outputs: list[Output] = []  # of the present step, for `with db:` to roll back
        self.nested: list[int] = []  # for each open `with db:`, the number of outputs before it
        self.cursors: set[weakref.ref[Cursor]] = set()  # those that may have rows left
        self.written: set[str] = set()  # the tables whose rows migrations may have changed, in lower case
        self.row_factory = row_factory
        self._statement = ""  # the author's newest
        self._in_transaction = False
        self._trusted = False  # the statement is the library's
        self._forbidden = ""  # why the authorizer or a function has just failed; SQLite drops their exceptions

        db = connect(path, read_only=access is Access.READ, cache_kib=16_000, factory=Connection)
        self.db: Connection = db
        self._cursor = sqlite3.Cursor(db)
        vars(db)["_guard"] = self
        sqlite3.Connection.setlimit(db, sqlite3.SQLITE_LIMIT_LENGTH, functions.VALUE_BYTES_MAX)
        for name, function in functions.replacements().items():
            sqlite3.Connection.create_function(db, name, -1, self._noting(function))
        self.own(f"pragma reverse_unordered_selects = {reverse:d}")
        self.own(f"pragma foreign_keys = {access is Access.WRITE:d}")
        self.own("pragma recursive_triggers = on")  # or the rows that REPLACE deletes would still count
        self.own("select 1 from json_each('[]'), json_tree('[]')")  # their first use looks like a change of the schema
        sqlite3.Connection.set_authorizer(db, self._authorize)

    def own(self, sql: str, parameters: tuple[Any, ...] = ()) -> list[Any]:
        """Runs a statement of the library, to which the rules do not apply."""
        if self.fault:
            raise self.fault
        self._trusted = True
        try:
            return self._cursor.execute(sql + _OWN, parameters).fetchall()
        except Exception as error:
            self.fail(error)
        finally:
            self._trusted = False

    def begin(self) -> None:
        """Begins the transaction, unless it is open."""
        if not self._in_transaction:
            self.own("begin immediate")
            self._in_transaction = True

    def commit(self, mark: bytes | None) -> None:
        self.begin()
        self.own("replace into diarchy_host values (0, ?)", (mark,))
        self._in_transaction = False
        self.own("commit")

    def forget(self) -> None:
        """Sets changes() and last_insert_rowid() to 0, as after a restart. The mark is written anew before each commit."""
        self.own("delete from diarchy_host where 0")
        if self._cursor.lastrowid:
            self.own("replace into diarchy_host values (0, null)")
            self.own("delete from diarchy_host where 0")

    def close_cursors(self) -> None:
        """A cursor with rows left would keep a savepoint from ending, or a reader at an old state."""
        while self.cursors:
            if (cursor := self.cursors.pop()()) is not None:
                cursor.close()

    def end_reading(self) -> BaseException | None:
        """Returns the fault of the reading. A connection that only reads has no changes to lose, and can go on."""
        fault, self.fault = self.fault, None
        self.close_cursors()
        if self.db.in_transaction:
            self.own("rollback")
        return fault

    def close(self) -> None:
        self.close_cursors()
        self._cursor.close()
        sqlite3.Connection.close(self.db)

    def admit(self, sql: str) -> None:
        if self.fault:
            raise self.fault
        if refusal := rules.refusal_of_text(sql, self.access):
            raise Forbidden(refusal)
        self._statement = sql

    def only_read(self) -> None:
        """Gives a connection for migrations the rules of one that reads."""
        self.access = Access.READ
        sqlite3.Connection.set_authorizer(self.db, self._authorize)  # its cached statements are judged anew

    def fail(self, error: Exception) -> NoReturn:
        """Every error of a statement passes here, before the author can catch it."""
        forbidden, self._forbidden = self._forbidden, ""
        if isinstance(error, sqlite3.OperationalError) and str(error).endswith("savepoint - SQL statements in progress"):
            error.sqlite_errorcode = sqlite3.SQLITE_ERROR  # it was that of a busy lock, and stays behind the new exception
            raise Forbidden(_ROWS_LEFT) from None
        if not is_ordinary(error):
            self.fault = error
        elif self._in_transaction and not self.db.in_transaction:
            self.fault = error = OSError(errno.EIO, f"SQLite has ended the batch's transaction: {error}")
        elif forbidden:
            raise Forbidden(forbidden) from None
        raise error

    def _authorize(self, action: int, *names: str | None) -> int:
        if self._trusted:
            return sqlite3.SQLITE_OK
        name, detail, database, trigger = ((each or "").lower() for each in names)
        if refusal := rules.refusal_of_action(self.access, action, name, detail, database, trigger):
            self._forbidden = self._forbidden or refusal
            return sqlite3.SQLITE_DENY
        if self.access is Access.MIGRATE and (table := rules.written_by(self._statement, action, name, detail)) is not None:
            self.written.add(table)
        return sqlite3.SQLITE_OK

    def _noting(self, function: Callable[..., Any]) -> Callable[..., Any]:
        def call(*arguments: Any) -> Any:
            try:
                return function(*arguments)
            except Forbidden as forbidden:
                self._forbidden = str(forbidden)
                raise

        return call


def _watched(fetch: Callable[..., Any]) -> Any:
    def watched(self: "Cursor", /, *args: Any, **kwargs: Any) -> Any:
        try:
            return fetch(self, *args, **kwargs)
        except StopIteration:
            raise
        except Exception as error:
            self._guard.fail(error)

    return watched


class Cursor(sqlite3.Cursor):
    __slots__ = ("_guard",)
    _guard: Guard

    def execute(self, sql: str, parameters: Any = (), /) -> Self:
        guard = self._guard
        guard.admit(sql)
        try:
            sqlite3.Cursor.execute(self, sql, parameters)
        except Exception as error:
            guard.fail(error)
        if self.description:
            guard.cursors.add(weakref.ref(self, guard.cursors.discard))
        return self

    def executemany(self, sql: str, parameters: Iterable[Any], /) -> Self:
        self._guard.admit(sql)
        try:
            return super().executemany(sql, parameters)
        except Exception as error:
            self._guard.fail(error)

    def executescript(self, script: str, /) -> Self:
        for statement in rules.statements(script):
            for _ in self.execute(statement):
                pass
        return self

    fetchone = _watched(sqlite3.Cursor.fetchone)
    fetchmany = _watched(sqlite3.Cursor.fetchmany)
    fetchall = _watched(sqlite3.Cursor.fetchall)
    __next__ = _watched(sqlite3.Cursor.__next__)


def _refused(why: str) -> Any:
    def refuse(*_: object, **__: object) -> NoReturn:
        raise Forbidden(why)

    return refuse


class Connection(sqlite3.Connection):
    """`with db:` is a savepoint, which an exception rolls back with its events and answers."""

    _guard: Guard

    def cursor(self) -> Cursor:  # type: ignore[override]
        # Python 3.11 keeps a weak reference to each cursor, and only this method drops the dead ones.
        cursor = super().cursor(Cursor)
        cursor._guard, cursor.row_factory = self._guard, self._guard.row_factory
        return cursor

    def execute(self, sql: str, parameters: Any = (), /) -> Cursor:
        return self.cursor().execute(sql, parameters)

    def executemany(self, sql: str, parameters: Iterable[Any], /) -> Cursor:
        return self.cursor().executemany(sql, parameters)

    def executescript(self, script: str, /) -> Cursor:
        return self.cursor().executescript(script)

    def __enter__(self) -> Self:
        self._guard.own("savepoint nested")
        self._guard.nested.append(len(self._guard.outputs))
        return self

    def __exit__(self, _: object, error: BaseException | None, __: object, /) -> Any:
        guard = self._guard
        outputs = guard.nested.pop()
        if error is not None and not (isinstance(error, Refused) and error.message == LATER):
            guard.own("rollback to nested")
            del guard.outputs[outputs:]
        try:
            guard.own("release nested")
        except Forbidden:
            guard.close_cursors()
            guard.own("release nested")

    commit = rollback = _refused(rules.TRANSACTIONS)
    total_changes = property(
        _refused("total_changes is not allowed, because it differs between replicas: use a cursor's rowcount")
    )
    __setattr__ = _refused("a setting of the connection is not allowed, because a restart loses it: the class has row_factory")


for _name in (
    "backup", "blobopen", "close", "create_aggregate", "create_collation", "create_function", "create_window_function",
    "deserialize", "enable_load_extension", "interrupt", "load_extension", "serialize", "set_authorizer",
    "set_progress_handler", "setconfig", "setlimit",
):  # fmt: skip
    setattr(
        Connection, _name, _refused(f"{_name}() is not allowed, because it concerns one replica's connection, and not the state")
    )
