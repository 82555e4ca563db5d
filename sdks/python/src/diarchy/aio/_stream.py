"""Sends the commands and queries that wait in one message, on the gRPC method Stream."""

import asyncio
import math
from collections.abc import AsyncGenerator
from dataclasses import dataclass
from typing import Any

from .._errors import Error, Happened
from .._pb import diarchy_pb2 as pb
from .._tracing import current_traceparent
from .._values import Token
from ._cluster import Cluster
from ._link import Link, NodeError

_STREAMS_MAX = 32  # on a link. Each keeps a place for a request, and some proxies have only 100
_CALL_BYTES_MAX = 64 << 10  # others would wait behind a longer one, and one that is too long would end the stream
_BYTES_MAX = 1 << 20  # of all unanswered calls. Every node takes that in one message
_CALL_BYTES = 128  # what a call counts besides its request. So they are fewer than those after which a node stops reading
_DEADLINE_STEP = 0.01  # a message has one timeout, so only calls whose deadlines are this close share one
_QUIET = 5.0  # a stream ends after this long without an answer, or at most twice that
_SILENT_MAX = 3  # times dead_after
_CATCH_UP = 0.05  # for reading the answers that have come while the loop was blocked


@dataclass(slots=True)
class Answer:
    """The fields of a ProposeResponse or QueryResponse that the client uses."""

    value: bytes
    token: Token
    error: str
    duplicate: bool


@dataclass(slots=True)
class _Call:
    request: Any  # None once it is sent
    size: int
    deadline: float  # by the loop's clock
    answer: asyncio.Future[Answer]
    traceparent: str


class Stream:
    """The calls of one group on one link. A node reads a stream in order, so a slow group would hold up others on it.

    A call never waits for a stream: what it does not take is a gRPC call of its own. It takes none before the node has
    answered an empty message, since the error that ends a stream does not say which of its calls have happened.

    `_bytes` is the size of `_calls`. A call stays there until the node has answered it, even if its caller has left.
    """

    def __init__(self, cluster: Cluster, link: Link, group: str) -> None:
        self._link, self._group, self._loop = link, group, asyncio.get_running_loop()
        self.call: Any = None  # of gRPC
        self._late = Error(f"no answer from {link.address} by the deadline", "deadline")
        self._calls: dict[int, _Call] = {}  # by id
        self._unsent: dict[int, list[int]] = {}  # ids, by the step of their deadlines
        self._wake = asyncio.Event()
        self._last_id = self._bytes = 0
        self._open = self._heard = self._abandoned = False
        self._has_cancelled = False  # the node has yet to hear of it
        self._dead_after = cluster.dead_after
        self._silent = 0  # calls of _check_node since the last message
        self._ping_is_due = False
        self._timer: asyncio.TimerHandle | None = None
        self._due = math.inf  # of the timer
        self._task = cluster.spawn(self._run())

    @property
    def has_callers(self) -> bool:
        return not all(call.answer.done() for call in self._calls.values())

    def take(self, request: Any, timeout: float) -> asyncio.Future[Answer] | None:
        """Queues a ProposeRequest or QueryRequest, or returns None. Cancelling the future concerns only this call."""
        if not self._open or self.call.done():
            return None
        size = request.ByteSize() + _CALL_BYTES
        if size > _CALL_BYTES_MAX or self._bytes + size > _BYTES_MAX:
            return None
        self._last_id += 1
        self._bytes += size
        deadline, answer = self._loop.time() + timeout, self._loop.create_future()
        if deadline < self._due:
            self._expire_at(deadline)
        self._calls[self._last_id] = _Call(request, size, deadline, answer, current_traceparent())
        self._unsent.setdefault(int(deadline / _DEADLINE_STEP), []).append(self._last_id)
        self._wake.set()
        return answer

    def abandon(self, *, is_query: bool) -> None:
        """Tells the node that a caller has left, so that it does not start the call.

        The node drops a query that shares its run only with the stream. So that ends as soon as the other calls are over.
        """
        self._has_cancelled = True
        self._wake.set()
        if is_query:
            self._abandoned = True
            self._retire()
            self._end_if_abandoned()

    def _end_if_abandoned(self) -> None:
        if self._abandoned and not self.has_callers:
            self._watching.cancel()
            self._task.cancel()

    async def _run(self) -> None:
        """Returns when the stream has ended, and each of its calls has."""
        why = f"the stream to {self._link.address} was given up"
        self._watching = self._loop.call_later(_QUIET, self._watch)
        self._checking = self._loop.call_later(self._dead_after, self._check_node)
        try:
            with self._link.call("Stream", self._messages()) as self.call:
                await self._link.receive(self.call.read())
                self._open = True
                while True:
                    self._deliver(await self._link.receive(self.call.read()))
        except Error as error:
            why = error.message
        finally:
            self._checking.cancel()
            if self._open or self._link.failure:  # a refused one keeps its place until _watch: the next may be refused too
                self._retire()
                self._watching.cancel()
            if self._timer:
                self._timer.cancel()
            self.call = None  # gRPC runs until it is freed: see _forks
            self._wake.set()
            for id in list(self._calls):
                self._fail(self._remove(id), Error(why, "unavailable"))

    async def _messages(self) -> AsyncGenerator[Any, None]:
        """A message goes out as soon as the loop gets to it, with the calls that have come by then."""
        yield pb.StreamRequest()
        while self.call and not self.call.done():
            if self._has_cancelled:
                self._has_cancelled = False
                if ids := [id for id, call in self._calls.items() if call.request is None and call.answer.cancelled()]:
                    yield pb.StreamRequest(abandoned=ids)
            elif self._ping_is_due:
                self._ping_is_due = False
                yield pb.StreamRequest()
            elif not self._unsent:
                self._wake.clear()
                await self._wake.wait()
            elif (message := self._encode(self._unsent.pop(next(iter(self._unsent))))).runs:
                yield message

    def _encode(self, ids: list[int]) -> Any:
        message, now = pb.StreamRequest(), self._loop.time()
        deadline = now
        runs: dict[tuple[bytes, bool], Any] = {}
        for id in ids:
            call = self._calls[id]
            if call.answer.done() or call.deadline <= now:
                self._fail(self._remove(id), self._late)
                continue
            request, call.request, deadline = call.request, None, max(deadline, call.deadline)
            writes = type(request) is pb.ProposeRequest
            key = (request.session if writes else b"", request.no_forward)
            if (run := runs.get(key)) is None:
                run = runs[key] = message.runs.add(group=self._group, session=key[0], no_forward=key[1])
            add_call(run, id, request, call.traceparent)
        message.timeout_ms = max(1, int((deadline - now) * 1000))
        return message

    def _deliver(self, message: Any) -> None:
        self._silent = 0
        for run in message.runs:
            self._heard, history = True, run.history
            for outcome in run.outcomes:
                answer = self._remove(outcome.id).answer
                if answer.done():
                    continue
                if outcome.HasField("failure"):
                    answer.set_exception(NodeError(outcome.failure))
                else:
                    answer.set_result(Answer(outcome.value, Token(history, outcome.number), outcome.error, outcome.duplicate))
        self._end_if_abandoned()

    def _remove(self, id: int) -> _Call:
        if (call := self._calls.pop(id, None)) is None:
            raise Error(f"{self._link.address} has answered a call that nobody made")
        self._bytes -= call.size
        return call

    def _expire_at(self, due: float, catching_up: bool = False) -> None:
        """One timer serves all calls, because most of them end long before their deadlines."""
        if self._timer:
            self._timer.cancel()
        self._due, self._timer = due, self._loop.call_at(due, self._expire, catching_up)

    def _expire(self, caught_up: bool) -> None:
        now = self._loop.time()
        if now > self._due + _CATCH_UP and not caught_up:
            self._expire_at(now + _CATCH_UP, catching_up=True)
            return
        self._due = math.inf
        for call in self._calls.values():
            if call.deadline <= now:
                self._fail(call, self._late)
        if later := [call.deadline for call in self._calls.values() if not call.answer.done()]:
            self._expire_at(max(min(later), now + _DEADLINE_STEP))

    def _fail(self, call: _Call, why: Error) -> None:
        """Only a call that was not sent has certainly not happened."""
        if not call.answer.done():
            fate = (why.code, Happened.NO) if call.request is not None else ("outcome_unknown", Happened.MAYBE)
            call.answer.set_exception(Error(why.message, *fate))

    def _check_node(self) -> None:
        """Pings on the stream, because an HTTP proxy may pass the link's pings to other nodes."""
        self._silent = self._silent + 1 if self.has_callers else 0
        if self._silent > _SILENT_MAX:
            self._task.cancel()
        elif self._silent:
            self._ping_is_due = True
            self._wake.set()
        self._checking = self._loop.call_later(self._dead_after, self._check_node)

    def _watch(self) -> None:
        """A quiet stream is idle, or hangs in a proxy. It takes no more calls, and ends when no caller is left."""
        if not self._heard:
            self._retire()
        self._heard = False
        if self._open or self.has_callers:
            self._watching = self._loop.call_later(_QUIET, self._watch)
        else:
            self._task.cancel()

    def _retire(self) -> None:
        self._open = False
        if self._link.streams.get(self._group) is self:
            del self._link.streams[self._group]


def add_call(run: Any, id: int, request: Any, traceparent: str) -> None:
    """Adds a ProposeRequest or QueryRequest to the Run of its group and session."""
    if type(request) is pb.ProposeRequest:
        run.acked_below = request.acked_below  # later calls never have a lower one
        call = run.proposals.add(id=id, seq=request.seq, data=request.data, idempotency_key=request.idempotency_key or None)
    else:
        after = request.after if request.HasField("after") else None
        call = run.reads.add(id=id, consistency=request.consistency, data=request.data, after=after)
    if traceparent:
        call.traceparent = traceparent


def lone_message(request: Any, timeout: float) -> Any:
    """A StreamRequest with one ProposeRequest or QueryRequest, or None if that is too long for a stream."""
    if request.ByteSize() + _CALL_BYTES > _CALL_BYTES_MAX:
        return None
    message = pb.StreamRequest(timeout_ms=max(1, int(timeout * 1000)))
    session = request.session if type(request) is pb.ProposeRequest else None
    add_call(
        message.runs.add(group=request.group, session=session, no_forward=request.no_forward), 1, request, current_traceparent()
    )
    return message


def lone_outcome(response: Any) -> Answer | NodeError:
    """Reads the response to a lone_message."""
    run = response.runs[0]
    outcome = run.outcomes[0]
    if outcome.HasField("failure"):
        return NodeError(outcome.failure)
    return Answer(outcome.value, Token(run.history, outcome.number), outcome.error, outcome.duplicate)


def offer_stream(cluster: Cluster, link: Link, group: str) -> None:
    """Opens a stream for the next calls of a group that has answered on this link, unless it has one."""
    if group not in link.streams and len(link.streams) < _STREAMS_MAX:
        link.streams[group] = Stream(cluster, link, group)
