"""What the protocol has only for a machine on SQLite."""

import io
import sqlite3
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

from ..._pb import fsm_pb2 as pb
from .._crash import crash, is_ordinary
from .._entry import Entry
from .._service import Service, whole_snapshot
from .check import check_file
from .machine import SqlMachine
from .reader import open_reader
from .runner import SqlRunner
from .scratch import select_in_scratch
from .select import Selects
from .waiting import waiting_calls

_BUFFER_BYTES = 1 << 20


class SqlService(Service):
    _machine: SqlMachine

    def __init__(self, machine: SqlMachine) -> None:
        super().__init__(machine, SqlRunner(machine))
        self._selects = Selects()

    def Open(self, request: Any) -> Any:
        if request.reader:
            open_reader(self._machine, Path(request.dir))
            return pb.OpenReply(lane=True, lane_queries=True)
        reply = super().Open(request)
        reply.readers = True
        reply.capabilities.sql = reply.capabilities.waiting = True
        reply.capabilities.canonical_snapshots = reply.capabilities.check_file = True
        reply.capabilities.take_over = bool(request.dir)
        reply.capabilities.late_timers = reply.capabilities.ticks
        reply.capabilities.keeps_values = True
        reply.waiting.extend(waiting_calls(self._machine._store.database.writer))
        reply.interpreter += f", SQLite {sqlite3.sqlite_version}"
        return reply

    def _batch(self, request: Any, entries: list[Entry]) -> Iterator[Any]:
        """A full disk mostly shows at the commit, which belongs to no command."""
        try:
            yield from super()._batch(request, entries)
        except Exception as error:
            self._lost = True
            if self._crash is None and not is_ordinary(error):
                self._crash = crash(error, pb.Crash.SOURCE_UNSPECIFIED, 0)
            raise

    def Restore(self, requests: Iterable[Any]) -> Any:
        """The snapshot streams into a new file, which counts only when it is whole."""
        info = pb.SnapshotInfo()
        snapshot = io.BufferedReader(_Stream(whole_snapshot(requests, info)), _BUFFER_BYTES)
        snapshot.peek()  # the first message has the info
        with self._lock:
            self._lost = True
            self._machine.restore(snapshot, info.version, info.host)
            self._lost = False
            return pb.RestoreReply(state_bytes=self._machine.state_bytes())

    def TakeOver(self, request: Any) -> Any:
        store, steps, reply = self._machine._store, pb.TakeOverRequest, pb.TakeOverReply()
        with self._lock:
            if request.step == steps.OFFER:
                store.database.offer()
            elif request.step == steps.KEEP:
                store.database.keep()
            elif request.step == steps.SURVEY:
                store.survey(Path(request.dir))
            elif request.step == steps.PREPARE and store.takeover:
                reply.migrated = store.takeover.prepare()
            elif request.step == steps.COMMIT and store.takeover:
                store.takeover.commit(request.host)
            elif request.step == steps.MOVE_IN and store.takeover:
                store.move_in(Path(request.dir))
                reply.state_bytes = self._machine.state_bytes()
            else:
                raise ValueError(f"a takeover has no step {request.step} now")
        return reply

    def Select(self, request: Any, is_wanted: Callable[[], bool]) -> Any:
        if request.scratch_file:
            return select_in_scratch(request)
        path = self._machine._store.database.path
        columns, rows, more = self._selects.run(path, request.statement, request.rows_max, request.bytes_max, is_wanted)
        return pb.SelectReply(columns=columns, rows=rows, more=more)

    def CheckFile(self, _: Any, is_wanted: Callable[[], bool]) -> Any:
        return pb.CheckFileReply(findings=check_file(lambda: self._machine._store.database.path, self._lock, is_wanted))


class _Stream(io.RawIOBase):
    def __init__(self, chunks: Iterator[bytes]) -> None:
        self._chunks, self._rest = filter(None, chunks), memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        self._rest = self._rest or memoryview(next(self._chunks, b""))
        size = min(len(buffer), len(self._rest))
        buffer[:size], self._rest = self._rest[:size], self._rest[size:]
        return size
