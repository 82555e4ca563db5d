"""The service Machine of docs/reference/plugin-protocol.md: messages in, messages out. Its methods have the protocol's names."""

import json
import platform
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Iterable, Iterator
from pathlib import Path
from random import Random
from typing import Any

from .._errors import FAILED, Refused
from .._pb import fsm_pb2 as pb
from .._values import to_bytes, to_text
from . import _handover, _memory
from ._calls import Notice
from ._codec import Misfit
from ._crash import crash, is_damage
from ._entry import Entry
from ._machine import Machine, Output, Step, open_machine, reason
from ._runner import Runner
from ._timers import Late

_CHUNK_BYTES = 1 << 20
_RESULT_BYTES_MAX = 4 << 20
_TOPIC_BYTES_MAX = 4096
_FIELD_BYTES = 64  # more than what surrounds a result or output in its message
_SPOOL_BYTES = 64 << 20
_PROGRESS_SECONDS = 0.05  # how often the node hears of the timers that fire in a long batch

# A field of ApplyReply, and the size and content of one of its elements. Without a field, the content is a message of its own.
_Part = tuple[str, int, dict[str, Any]]


class Service:
    def __init__(self, machine: Machine, runner: Runner | None = None) -> None:
        self._machine, self._runner = machine, runner or Runner(machine)
        self._lock = threading.Lock()  # around every call of the machine
        self._lost = False  # the state may be half changed, so no query may see it
        self._directory: str | None = None
        self._crash: Any = None  # what has thrown, if it was a command, a timer or a notice
        self._told_at = 0.0  # when the batch began, or the node last heard of its progress

    def Open(self, request: Any) -> Any:
        machine, has = self._machine, self._runner.has
        self._directory = request.dir or None
        host = open_machine(machine, Path(request.dir) if request.dir else None, request.command_bytes, request.result_bytes)
        capabilities = pb.Capabilities(
            digest=has("digest"),
            durable=has("on_commit"),
            ticks=has("on_timer"),
            commands=has("example_command"),
            queries=has("example_query"),
            next=has("next_command"),
            invariant=has("invariant"),
            quota=has("state_bytes"),
            queries_ignore_time=machine.queries_ignore_time,
            rejections_change_state=machine.rejections_change_state,
            events=True,
            callers=True,
            seeded=True,
            batched_notices=not has("on_notice"),
            typed_calls=not (has("on_command") or has("on_query")),
            # The fields are written by their types, and an object that is there twice is refused. So no restore shows.
            canonical_snapshots=not (has("snapshot") or has("restore") or has("on_commit")),
        )
        return pb.OpenReply(
            name=machine.name, version=machine.version, capabilities=capabilities, host=host,
            lane=True, lane_queries=True, state_bytes=machine.state_bytes(),
            interpreter=f"{platform.python_implementation()} {platform.python_version()}",
            snapshot_copies=0 if has("snapshot") or has("on_commit") else _memory.SNAPSHOT_COPIES,
        )  # fmt: skip

    def Apply(self, requests: Iterable[Any]) -> Iterator[Any]:
        entries: list[Entry] = []
        for request in requests:
            entries += map(_entry, request.entries)
            if request.last:
                try:
                    replies = self._batch(request, entries or [Entry(time=request.time)])
                    yield from _when_stored(replies) if self._runner.has("on_commit") else replies
                except Exception as error:
                    yield pb.ApplyReply(batch=request.batch, last=True, failure=failure(error, self._crash))
                    return
                entries = []

    def _batch(self, request: Any, entries: list[Entry]) -> Iterator[Any]:
        """Sends results as they are made, because thousands of them can be large."""
        reply, size, notices = pb.ApplyReply(batch=request.batch), 0, _notices(request)
        self._runner.late, self._runner.fired = Late(request.late_wait, request.late_fire), 0
        self._runner.notice_failure = ""
        self._told_at = time.monotonic()
        seed = request.seed
        for place, entry in enumerate(entries):
            entry._seed = seed
            for field, length, part in self._parts(place, Step(entry, notices)):
                if not field:
                    yield pb.ApplyReply(batch=request.batch, **part)
                    continue
                if size and size + length + _FIELD_BYTES > _CHUNK_BYTES:
                    yield reply
                    reply, size = pb.ApplyReply(batch=request.batch), 0
                getattr(reply, field).add(**part)
                size += length + _FIELD_BYTES
        with self._lock:
            self._machine.on_commit(request.host)
            reply.last, reply.results[-1].due, reply.state_bytes = True, self._runner.due(), self._machine.state_bytes()
            reply.timers_failing, newest = self._runner.failing()
            reply.timer_failure = newest.encode(errors="replace")
            reply.notice_failure = self._runner.notice_failure.encode(errors="replace")
        yield reply

    def _parts(self, place: int, step: Step) -> Iterator[_Part]:
        """Executes a step. Any number of timers may be due before it, so their outputs leave as they are made."""
        with self._lock:
            self._lost = True
            source = pb.Crash.TIMER
            try:
                while (outputs := self._runner.fire(step.entry)) is not None:
                    yield from _output_parts(place, outputs)
                    if self._runner.fired and time.monotonic() - self._told_at >= _PROGRESS_SECONDS:
                        yield "", 0, {"timers_fired": self._runner.fired}
                        self._runner.fired, self._told_at = 0, time.monotonic()
                source = pb.Crash.COMMAND if step.entry.index else pb.Crash.NOTICE
                self._runner.finish(step)
            except Exception as error:
                self._crash = crash(error, source, step.entry.index)
                raise
            self._lost = False
        if step.outputs:
            yield from _output_parts(place, step.outputs)
        yield _result_part(step)

    def Query(self, request: Any) -> Any:
        try:
            with self._lock:
                if self._lost:
                    raise Refused(f"{FAILED}, and is about to be replaced")
                value = self._runner.query(Entry(request.index, request.time, request.data))
            if len(value) > _RESULT_BYTES_MAX:
                raise Refused(f"answer too large ({len(value)} > {_RESULT_BYTES_MAX})")
        except (Exception, SystemExit) as error:  # libraries such as argparse exit on bad input
            why = pb.Failure(message=described(error), damaged=is_damage(error))
            if not isinstance(error, Refused):  # or clients would take it for one
                log("a query has failed", error)
                why.message = f"{FAILED} in this query: {why.message}"
            return pb.QueryReply(id=request.id, failure=why)
        return pb.QueryReply(id=request.id, value=value)

    def Snapshot(self, request: Any) -> Iterator[Any]:
        try:
            with self._lock, _handover.during(request.handover):
                parts = self._runner.snapshot(pages=request.pages)
        except Exception as error:
            yield pb.SnapshotReply(failure=failure(error), intact=True)
            return
        yield pb.SnapshotReply(captured=True)
        size = 0
        try:
            for part in parts:
                size += len(part)
                for start in range(0, len(part), _CHUNK_BYTES):
                    yield pb.SnapshotReply(chunk=part[start : start + _CHUNK_BYTES])
        except Misfit as misfit:  # in a collection that the capture has only copied
            yield pb.SnapshotReply(failure=failure(misfit), intact=True)
            return
        yield pb.SnapshotReply(end=True, size=size)

    def Restore(self, requests: Iterable[Any]) -> Any:
        """The machine sees a snapshot only when it is whole."""
        with tempfile.SpooledTemporaryFile(_SPOOL_BYTES, dir=self._directory) as file:
            info = pb.SnapshotInfo()
            for chunk in whole_snapshot(requests, info):
                file.write(chunk)
            file.seek(0)
            with self._lock, _handover.during(bool(info.drop_fields), info.drop_fields):
                self._lost = True
                self._machine.restore(file, info.version)
                self._machine.on_commit(info.host)
                self._lost = False
                return pb.RestoreReply(state_bytes=self._machine.state_bytes())

    def Digest(self, _: Any) -> Any:
        with self._lock:
            return pb.DigestReply(digest=self._machine.digest())

    def FreesRoom(self, request: Any) -> Any:
        with self._lock:
            return pb.FreesRoomReply(frees=self._machine.frees_room(request.command))

    def CollectGarbage(self, _: Any) -> Any:
        _memory.collect_garbage()
        return pb.CollectGarbageReply()

    def Examples(self, request: Any) -> Iterator[Any]:
        machine, random = self._machine, Random(request.seed)
        draw = machine.next_command if request.next else machine.example_query if request.queries else machine.example_command
        reply, size = pb.ExamplesReply(), 0
        for _ in range(request.count):
            with self._lock:
                example = to_bytes(draw(random))
            if size and size + len(example) > _CHUNK_BYTES:
                yield reply
                reply, size = pb.ExamplesReply(), 0
            reply.examples.append(example)
            size += len(example) + _FIELD_BYTES
        yield reply

    def Invariant(self, request: Any) -> Any:
        outputs = [Output(to_text(o.topic), o.data, o.call, to_text(o.err)) for o in request.outputs]
        last = Step(_entry(request.entry), _notices(request), request.result.value, to_text(request.result.err), outputs)
        try:
            with self._lock:
                self._machine.invariant(last if last.entry != Entry() else None)
        except Exception as error:
            return pb.InvariantReply(broken=pb.Failure(message=described(error)))
        return pb.InvariantReply()

    def Close(self, _: Any) -> Any:
        if self._runner.has("on_close"):  # else a command that hangs need not hold this up
            with self._lock:
                self._machine.on_close()
        return pb.CloseReply()


def whole_snapshot(requests: Iterable[Any], info: Any) -> Iterator[bytes]:
    """Yields the chunks and fills in the info. It ends without an exception only if the snapshot is whole."""
    size, whole = 0, False
    for request in requests:
        if request.abort:
            raise Refused(request.abort)
        info.MergeFrom(request.info)
        size += len(request.chunk)
        whole = request.end and request.size == size
        yield request.chunk
    if not whole:
        raise Refused("the snapshot was cut short")


def _entry(e: Any) -> Entry:
    return Entry(e.index, e.time, e.data, e.quota, e.caller, to_text(e.caller_name))


def _notices(request: Any) -> tuple[Notice, ...]:
    return tuple(Notice(n.kind, n.caller, n.call) for n in request.notices)


def _when_stored(replies: Iterator[Any]) -> Iterator[Any]:
    """Holds the results back until the batch has ended. Outputs may go ahead: the node passes none on without its result."""
    held: list[Any] = []
    for reply in replies:
        if reply.results or (held and not reply.timers_fired):
            held.append(reply)
        else:
            yield reply
    yield from held


def _output_parts(place: int, outputs: list[Output]) -> Iterator[_Part]:
    for output in outputs:
        topic, error = to_bytes(output.topic)[:_TOPIC_BYTES_MAX], to_bytes(output.error)
        for start in range(0, max(len(output.data), len(error), 1), _CHUNK_BYTES):
            data, err = output.data[start : start + _CHUNK_BYTES], error[start : start + _CHUNK_BYTES]
            head = {"continues": True} if start else {"call": output.call, "topic": topic}
            yield "outputs", len(topic) + len(data) + len(err), {"result": place, "data": data, "err": err, **head}


def _result_part(step: Step) -> _Part:
    value, err = step.value, to_bytes(step.error) if step.error else b""
    if len(value) + len(err) > _RESULT_BYTES_MAX:
        value, err = b"", b"result too large (%d > %d)" % (len(value) + len(err), _RESULT_BYTES_MAX)
    return "results", len(value) + len(err), {"value": value, "err": err}


def failure(error: Exception, thrown: Any = None) -> Any:
    if not isinstance(error, Refused):
        traceback.print_exception(error)  # into the node's log
    return pb.Failure(message=described(error), crash=thrown, damaged=is_damage(error))


def log(message: str, error: BaseException) -> None:
    """Writes one record into the node's log, which would join plain tracebacks. It splits lines at 64 KiB."""
    stack = "".join(_shortened(part, 1000) for part in traceback.format_exception(error))
    record = {"level": "error", "msg": _shortened(f"{message}: {described(error)}", 1000), "stack": _shortened(stack, 4000)}
    sys.stderr.write(json.dumps(record) + "\n")
    sys.stderr.flush()


def _shortened(text: str, length: int) -> str:
    return text if len(text) <= length else f"{text[: length // 2]} […] {text[-length // 2 :]}"


def described(error: BaseException) -> str:
    """The error's text, with the author's line that it came from."""
    if isinstance(error, Refused):
        text = reason(error)
    else:
        lines = traceback.format_exception_only(error)  # a syntax error's place is indented before it, and notes follow
        text = _shortened(next((line for line in lines if not line.startswith(" ")), lines[-1]).strip(), 60000)
        libraries = str(Path(__file__).parent), str(Path(traceback.__file__).parent)
        if own := [f for f in traceback.extract_tb(error.__traceback__) if not f.filename.startswith(libraries)]:
            text += f" ({Path(own[-1].filename).name}:{own[-1].lineno}: {own[-1].line})"
    return text[:65536].encode(errors="replace").decode()
