"""Keeps the WAL short, out of the commands' way.

SQLite would checkpoint in a commit, which takes seconds after a long read. Here a thread copies and syncs, until little is
left. The writer does that rest between two batches, because the WAL starts anew only if a write finds all of it copied.

A writer that outruns the thread, as in a replay, would fill the disk. So it waits once the WAL has passed a bound. It never
waits for a reader: one that holds up the checkpoint raises the bound, until the WAL starts anew.

Before 3.51.3, SQLite loses commits if the WAL starts anew while a checkpoint begins: the checkpoint then counts frames of the
new WAL as copied ("the WAL-reset bug" in its wal.html). So the thread checkpoints only while it has a read open on another
connection. If that read uses the WAL, the WAL cannot start anew. If it does not, the checkpoint may copy nothing. No write
waits for a read, and the writer's own checkpoint has no commit beside it.
"""

import contextlib
import os
import sqlite3
import threading
from pathlib import Path

from . import durable, schema
from .connection import connect

_WAL_BYTES = 32 << 20  # a longer WAL is checkpointed
_BOUND_BYTES = 48 << 20  # beside a longer WAL, the writer waits for the checkpoint
_SHRINK_BYTES = 64 << 20  # at a time, since a commit truncates the file, and gigabytes would take long
_REST_PAGES = 500
_ROUNDS_MAX = 8  # if writes are faster than the disk, the writer has to wait at some point
_READER_WAIT = 0.1
_LOOK_EVERY = 0.005  # while the writer waits


class Checkpoints:
    def __init__(self, path: Path, writer: schema.Run) -> None:
        self._path, self._wal, self._writer = path, f"{path}-wal", writer
        self._file = os.open(path, os.O_RDONLY)  # closing it drops the process's locks on the file, so it stays open
        self._thread: threading.Thread | None = None
        self._error: Exception | None = None
        self._stopped = threading.Event()
        self._held_up = threading.Event()  # by a reader
        self._bound = _BOUND_BYTES
        self._old_salt: bytes | None = None  # of the WAL that was last copied
        self._raise_bound()  # a migration may have left a long WAL
        writer("pragma wal_autocheckpoint = 0")

    def after_commit(self) -> None:
        if self._stopped.is_set():
            return
        if self._thread is None:
            if self._size() <= _WAL_BYTES:
                return
            if self._salt() == self._old_salt:  # a reader has kept it from starting anew
                self._raise_bound()
            self._thread = threading.Thread(target=self._catch_up, daemon=True)
            self._thread.start()
        while self._thread.is_alive():
            if self._held_up.is_set():
                self._held_up.clear()
                self._raise_bound()
            if self._size() <= self._bound:
                return
            self._thread.join(_LOOK_EVERY)
        self._thread = None
        if self._error:
            raise self._error
        self._restart()

    def _restart(self) -> None:
        """Copies the rest, so that the next batch writes at the WAL's beginning."""
        kept = max(_WAL_BYTES, self._size() - _SHRINK_BYTES)
        self._bound, self._old_salt = max(_BOUND_BYTES, kept), self._salt()
        self._held_up.clear()
        self._writer(f"pragma journal_size_limit = {kept}")
        self._writer("pragma wal_checkpoint(passive)")

    def _raise_bound(self) -> None:
        """Lets the WAL grow by half, so that commands go on while it is copied."""
        self._bound = max(self._bound, self._size() * 3 // 2)

    def _size(self) -> int:
        try:
            return os.stat(self._wal).st_size
        except FileNotFoundError:
            return 0

    def _salt(self) -> bytes:
        """It changes when the WAL starts anew."""
        with open(self._wal, "rb") as wal:
            return wal.read(24)[16:]

    def _catch_up(self) -> None:
        try:
            with (
                contextlib.closing(connect(self._path)) as db,
                contextlib.closing(connect(self._path, read_only=True)) as reader,
            ):
                rounds = before = 0
                while rounds < _ROUNDS_MAX and not self._stopped.is_set():
                    busy, pages, copied = _checkpoint(db, reader)
                    durable.sync(self._file)  # SQLite leaves that to the checkpoint that reaches the end
                    if copied - before > _REST_PAGES:
                        rounds += 1
                    elif not busy and pages - copied <= _REST_PAGES:
                        return
                    else:  # a reader needs the old pages
                        self._held_up.set()
                        self._stopped.wait(_READER_WAIT)
                    before = max(before, copied)
        except Exception as error:
            self._error = error

    def pause(self) -> None:
        """It does not wait for a round that is under way, which is safe beside any writer."""
        self._stopped.set()

    def resume(self) -> None:
        self.stop()
        self._thread = None
        self._stopped.clear()
        self._raise_bound()  # much may have been written since

    def stop(self) -> None:
        self.pause()
        if self._thread:
            self._thread.join()

    def close(self) -> None:
        """After the connections."""
        os.close(self._file)


def _checkpoint(db: sqlite3.Connection, reader: sqlite3.Connection) -> tuple[int, int, int]:
    """Returns whether it has met a lock, how many pages the WAL has, and how many of them are copied."""
    reader.execute("begin")
    reader.execute("select 1 from diarchy_size").fetchall()
    busy, pages, copied = db.execute("pragma wal_checkpoint(passive)").fetchone()
    reader.execute("commit")
    return busy, pages, copied
