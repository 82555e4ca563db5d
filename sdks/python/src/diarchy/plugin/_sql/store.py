"""A machine's files, and the connections to them.

The state is state-N.db with the highest N. A new state is built as incoming.db, and gets the next number when it is whole and
synced. So it never meets another state's WAL, and a snapshot or SELECT that is under way reads its old file to the end.
"""

import contextlib
import functools
import os
import re
import shutil
import sqlite3
import tempfile
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import IO, Any

from . import durable, migrations, rows, schema, tallies
from .checkpoints import Checkpoints
from .connection import Guard, connect
from .migrations import Migration
from .rules import Access
from .takeover import Takeover

_PAGES = b"SQLite format 3\0"
_CHUNK_BYTES = 1 << 20
_OURS = re.compile(r"(?:state-(\d+)|incoming)\.db(-wal|-shm|-journal)?")


class Database:
    """One state-N.db that is open. Only one thread at a time may use it."""

    def __init__(self, path: Path, guard: Callable[[Path, Access], Guard], is_durable: bool) -> None:
        self.path = path
        self._guard = guard
        self._reader: Guard | None = None
        self.writer = guard(path, Access.WRITE)
        self.writer.own(f"pragma synchronous = {'normal' if is_durable else 'off'}")  # the group's log is what is durable
        schema.watch_size(self.writer.own)
        self._checkpoints = Checkpoints(path, self.writer.own)

    @property
    def reader(self) -> Guard:
        """It sees the last batch that was committed."""
        self._reader = self._reader or self._guard(self.path, Access.READ)
        return self._reader

    def mark(self) -> bytes | None:
        mark: bytes | None = self.writer.own("select mark from diarchy_host where id = 0")[0][0]
        return mark

    def size(self) -> int:
        size: int = self.writer.own("select bytes from diarchy_size where id = 0")[0][0]
        return size

    def commit(self, mark: bytes) -> None:
        if self._reader:
            self._reader.close_cursors()
        self.writer.commit(mark)
        self._checkpoints.after_commit()

    def offer(self) -> None:
        """Lets another version survey the file."""
        self._checkpoints.pause()
        tallies.begin(self.writer.own)

    def keep(self) -> None:
        """Undoes `offer`."""
        tallies.end(self.writer.own)
        self._checkpoints.resume()

    def close(self) -> None:
        self._checkpoints.stop()
        if self._reader:
            self._reader.close()
        self.writer.close()
        self._checkpoints.close()


class Store:
    """Without a directory it makes a temporary one. Only one thread at a time may call it."""

    def __init__(self, directory: Path | None, steps: Sequence[Migration], *, reverse: bool, row_factory: Any) -> None:
        self._is_durable = directory is not None
        self._directory = directory or Path(tempfile.mkdtemp(prefix="diarchy-sql-"))
        self._steps = steps
        self._guard = functools.partial(Guard, reverse=reverse, row_factory=row_factory)
        self._number = 0
        self._is_open = False
        self.database: Database
        self.takeover: Takeover | None = None

    def open(self) -> bytes | None:
        """Returns the host's mark."""
        if self._is_durable:
            _keep_temporary_files_in(self._directory)
        self._number = _newest(self._directory)
        self._remove_others()
        for left in self._directory.glob("pages-*.db"):
            left.unlink()
        if self._number:
            self._open_newest()
            if migrations.are_done(self.database.writer.own, self._steps):
                return self.database.mark()
            if self.database.mark() is not None:
                raise ValueError(
                    "the database was made by other migrations than this program's, and they run only in an upgrade: "
                    "put the earlier program back, and then use 'diarchy deploy' or 'diarchy group upgrade'"
                )
        self._replace(None, _create, is_new=True)
        return None

    def restore(self, snapshot: IO[bytes], mark: bytes, convert: Callable[[Guard, IO[bytes]], None]) -> None:
        """`convert` gets a snapshot that is neither rows nor pages, after all migrations."""
        head = snapshot.read(len(rows.HEAD))

        def fill(path: Path) -> None:
            if head == rows.HEAD:
                with _unjournaled(path) as db:
                    rows.load(db, snapshot)
                while snapshot.read(_CHUNK_BYTES):  # only its end tells that it is whole
                    pass
            else:
                with path.open("wb") as file:
                    file.write(head)
                    shutil.copyfileobj(snapshot, file, _CHUNK_BYTES)

        if head == rows.HEAD or head.startswith(_PAGES):
            self._replace(mark, fill)
        elif re.match(rb'\{"sqlite":\d+,"schema":', head):
            raise ValueError("the snapshot has a later format than this program knows: build it with a newer package diarchy")
        else:
            with tempfile.TemporaryFile(dir=self._directory) as file:
                file.write(head)
                shutil.copyfileobj(snapshot, file, _CHUNK_BYTES)
                file.seek(0)
                self._replace(mark, _create, is_new=True, then=lambda guard: convert(guard, file))

    def survey(self, directory: Path) -> None:
        """Begins to take over the state in another version's directory."""
        self.takeover = Takeover(directory / f"state-{_newest(directory)}.db", self._steps, self._guard)

    def move_in(self, directory: Path) -> None:
        """Ends a takeover that is committed. The directory has this name by now."""
        self._close_database()
        self._directory, self._number = directory, _newest(directory)
        _keep_temporary_files_in(directory)
        self._open_newest()
        self._end_takeover()  # only now, because the last connection to a file would copy its whole WAL

    def _end_takeover(self) -> None:
        takeover, self.takeover = self.takeover, None
        if takeover:
            takeover.close()

    def _replace(
        self,
        mark: bytes | None,
        fill: Callable[[Path], None],
        *,
        is_new: bool = False,
        then: Callable[[Guard], None] | None = None,
    ) -> None:
        incoming = self._directory / "incoming.db"
        try:
            fill(incoming)
            with contextlib.closing(self._guard(incoming, Access.MIGRATE)) as guard:
                guard.own("pragma synchronous = off")
                guard.own("pragma journal_mode = delete")
                guard.begin()
                has_changed = migrations.run_missing(guard, self._steps)
                if then:
                    then(guard)
                    guard.close_cursors()
                if has_changed or is_new:
                    migrations.finish(guard.own, {})
                guard.commit(mark)
                guard.own("pragma journal_mode = wal")
            self._sync(incoming)
            incoming.rename(self._path(self._number + 1))
            self._number += 1
            self._sync(self._directory)
            self._close_database()
            self._open_newest()
        finally:
            self._remove_others()

    def _path(self, number: int) -> Path:
        return self._directory / f"state-{number}.db"

    def _open_newest(self) -> None:
        self.database = Database(self._path(self._number), self._guard, self._is_durable)
        self._is_open = True

    def _close_database(self) -> None:
        if self._is_open:
            self._is_open = False
            self.database.close()

    def _remove_others(self) -> None:
        for name in os.listdir(self._directory):
            if (ours := _OURS.fullmatch(name)) and ours[1] != str(self._number):
                (self._directory / name).unlink(missing_ok=True)

    def _sync(self, path: Path) -> None:
        if self._is_durable:
            file = os.open(path, os.O_RDONLY)
            try:
                durable.sync(file)
            finally:
                os.close(file)

    def snapshot(self, *, pages: bool) -> Iterator[bytes]:
        """Captures the state now. Its parts are made while later commands run."""

        def parts() -> Iterator[bytes]:
            with contextlib.closing(connect(self.database.path, read_only=True)) as db:
                db.execute("begin")
                db.execute("select 1 from diarchy_size").fetchall()  # it keeps seeing the last batch that is committed now
                yield b""
                yield from self._pages(db) if pages else rows.dump(db)

        next(captured := parts())
        return captured

    def _pages(self, db: sqlite3.Connection) -> Iterator[bytes]:
        """The newest pages are in the WAL, so only SQLite can put the file together."""
        descriptor, name = tempfile.mkstemp(".db", "pages-", self._directory)
        with open(descriptor, "rb") as file:
            try:
                with _unjournaled(Path(name)) as copy:
                    db.backup(copy)
            finally:
                Path(name).unlink(missing_ok=True)
            db.execute("commit")  # the WAL may start anew
            head = file.read(20)
            yield head[:18] + b"\1\1"  # the header's mark of a file without a WAL
            yield from iter(lambda: file.read(_CHUNK_BYTES), b"")

    def close(self) -> None:
        self._end_takeover()
        self._close_database()
        if not self._is_durable:
            shutil.rmtree(self._directory, ignore_errors=True)


def _newest(directory: Path) -> int:
    """The highest number of a state, or 0."""
    names = [_OURS.fullmatch(name) for name in os.listdir(directory)]
    return max((int(name[1]) for name in names if name and name[1] and not name[2]), default=0)


def _keep_temporary_files_in(directory: Path) -> None:
    with contextlib.closing(sqlite3.connect(":memory:")) as db:  # the setting is the process's
        db.execute("pragma temp_store_directory = '{}'".format(str(directory).replace("'", "''")))


@contextlib.contextmanager
def _unjournaled(path: Path) -> Iterator[sqlite3.Connection]:
    """For a file that is thrown away after any error."""
    with contextlib.closing(connect(path, cache_kib=16_000)) as db:
        db.execute("pragma journal_mode = off").close()
        db.execute("pragma synchronous = off")
        yield db


def _create(path: Path) -> None:
    with _unjournaled(path) as db:
        db.executescript(";".join(["begin", schema.HOST, *schema.LIBRARY, "commit"]))
