"""Keeps the WAL short, out of the commands' way.

SQLite would checkpoint in a commit, which takes seconds after a long read. Here a thread copies and syncs, until little is
left. The writer does that rest between two batches, because the WAL starts anew only if a write finds all of it copied.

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
_SHRINK_BYTES = 64 << 20  # at a time, since a commit truncates the file, and gigabytes would take long
_REST_PAGES = 500
_ROUNDS_MAX = 8  # if writes are faster than the disk, the writer has to wait at some point
_READER_WAIT = 0.1


class Checkpoints:
    def __init__(self, path: Path, writer: schema.Run) -> None:
        self._path, self._wal, self._writer = path, f"{path}-wal", writer
        self._file = os.open(path, os.O_RDONLY)  # closing it drops the process's locks on the file, so it stays open
        self._thread: threading.Thread | None = None
        self._error: Exception | None = None
        self._stopped = threading.Event()
        writer("pragma wal_autocheckpoint = 0")

    def after_commit(self) -> None:
        if self._stopped.is_set():
            return
        if self._thread is None:
            if os.stat(self._wal).st_size > _WAL_BYTES:
                self._thread = threading.Thread(target=self._catch_up, daemon=True)
                self._thread.start()
        elif not self._thread.is_alive():
            self._thread = None
            if self._error:
                raise self._error
            self._writer(f"pragma journal_size_limit = {max(_WAL_BYTES, os.stat(self._wal).st_size - _SHRINK_BYTES)}")
            self._writer("pragma wal_checkpoint(passive)")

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
