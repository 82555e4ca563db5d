"""The loop of a durable consumer's process: it waits for its turn, renews the lease, and repeats what was not acknowledged."""

import asyncio
import contextlib
import logging
import os
import random
import socket
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from .._consumed import ConsumedEvent, Events
from .._errors import ConsumerRewound, Error
from .._forks import this_process
from .._pb import diarchy_pb2 as pb
from .._values import to_datetime, to_text
from ._retry import AFTER_PAUSE, ELSEWHERE, OUTLASTED, Attempts
from ._scope import Scope, Scopes

_log = logging.getLogger("diarchy")

_OUTAGES = {"deadline", "internal", "outcome_unknown", *ELSEWHERE, *AFTER_PAUSE, *OUTLASTED}
_REPORT_EVERY = 30.0  # during an outage
_POLL_FOR = 10.0  # below the idle timeouts of proxies
_RELEASE_WITHIN = 1.0  # or else the lease expires
_PAUSE_MIN, _PAUSE_MAX = 0.02, 2.0


def typed_error(error: Error) -> Error:
    return ConsumerRewound(error.message, error.last_event) if error.code == "consumer_rewound" else error


@dataclass
class _Turn:
    """The time for which this process is the active one."""

    id: int = 0
    is_active: bool = False


class Batch(Events):
    __doc__ = Events.__doc__

    def __init__(self, events: tuple[ConsumedEvent, ...], previous: str, run: "Run") -> None:
        super().__init__(events, previous)
        self._run, self._turn = run, run.turn
        self._is_acked = False

    @property
    def active(self) -> bool:
        """False after the loop, and once this process has learned that it is no longer the active one."""
        return self._turn.is_active

    async def ack(self, through: str | None = None) -> None:
        """Acknowledges all events, or those through this id. Call it within the loop's body. It outlasts outages.

        It is no error if another process has taken over. That one may get the events again, and `active` is then False.
        """
        through = self.last if through is None else through
        if through > self.last:
            raise Error(f"{through!r} is no event of this batch", "invalid")
        if self._is_acked:
            return
        if self._run.batch is not self:
            raise Error("acknowledge a batch before the loop continues or ends; its events will be delivered again", "invalid")
        if await self._run.ack(self._turn, through) and through == self.last:
            self._is_acked = True


class Run:
    """One loop over a consumer. Its owner asks the sink for the position, since that may need the owner's thread."""

    def __init__(self, scopes: Scopes, group: str, consumer: str, max_events: int, max_bytes: int, lease: float) -> None:
        if not 1 <= lease <= 3600:
            raise ValueError(f"lease is {lease}: expected 1 to 3600 seconds")
        if max_events < 0 or max_bytes < 0:
            raise ValueError("the limits of a batch cannot be negative")
        self.turn = _Turn()
        self.batch: Batch | None = None  # the one that the sink has
        self._scopes, self._group, self._consumer, self._lease = scopes, group, consumer, lease
        self._limits = {"max_events": max_events, "max_bytes": max_bytes}
        self._process = this_process()
        self._name = f"{socket.gethostname()[:50]}/{os.getpid()}/{os.urandom(6).hex()}"
        self._renewal: asyncio.Task[None] | None = None
        self._position = ""
        self._undoes = self._is_rewound = False
        self._undone = ""  # the position that the owner was last told to undo
        self._first, self._pause = "", _PAUSE_MIN  # the backoff grows while batches begin with the same event

    @property
    def is_inherited(self) -> bool:
        """A forked child must not release its parent's turn."""
        return self._process != this_process()

    def handle_rewinds(self, has_position: bool) -> None:
        if not has_position:
            raise ValueError("a consumer's undo needs a position")
        self._undoes = True

    @contextlib.contextmanager
    def _noting_rewind(self) -> Iterator[None]:
        try:
            yield
        except ConsumerRewound:
            if not self._undoes:
                raise
            self._is_rewound, self.turn.is_active = True, False

    async def next(self) -> Batch | None:
        """Returns the next batch, or None if the owner must call start_after first."""
        with self._noting_rewind():
            return await self._next()
        return None

    async def _next(self) -> Batch | None:
        batch, self.batch = self.batch, None
        if batch and batch._is_acked:
            self._position = batch.last
        elif batch and self.turn.is_active:
            self._pause = min(2 * self._pause, _PAUSE_MAX) if self._first == batch[0].id else _PAUSE_MIN
            self._first = batch[0].id
            await asyncio.sleep(self._pause * random.uniform(0.5, 1))
            return None
        while self.turn.is_active:
            page = await self._fetch(self.turn, _POLL_FOR, after=self._position, **self._limits)
            if page is not None and page.events:
                events = (ConsumedEvent(e.id, to_text(e.topic), e.data, to_datetime(e.time), e.oversized) for e in page.events)
                self.batch = Batch(tuple(events), self._position, self)
                return self.batch
        if not self._is_rewound:
            await self._scopes.run(self._await_turn)
        return None

    async def start_after(self, position: str | None) -> tuple[str, str] | None:
        """Acknowledges what the sink has, if that fits the group's past. Returns the arguments for `undo`, if that is due."""
        if not isinstance(position, str | None):
            raise TypeError(f"position has returned {position!r}: expected an event's id, or '' or None")
        self._position = position or ""
        if self._is_rewound:
            self._is_rewound = False
            return await self._rewind(self._position)
        with self._noting_rewind():
            if position and await self._fetch(self.turn, 0, after=position, max_events=1) is not None:
                await self.ack(self.turn, position)
        return None

    async def _rewind(self, stored: str) -> tuple[str, str] | None:
        """Takes one step after a restore. An error from before `stored` was read could undo what another process has stored."""
        try:
            await self._fetch(_Turn(), 0, after=stored, max_events=1)
        except ConsumerRewound as error:
            if stored > error.last_event:
                if stored == self._undone:  # `undo` had no effect
                    raise
                self._undone = stored
                return stored, error.last_event
            request = pb.ResumeConsumerRequest(group=self._group, consumer=self._consumer, last_event=error.last_event)
            with self._noting_rewind():
                await self._ask(_Turn(), "ResumeConsumer", request, 0)
        except Error:
            pass  # the next turn gets any error that lasts
        return None

    async def ack(self, turn: _Turn, through: str) -> bool:
        request = pb.AckEventsRequest(group=self._group, consumer=self._consumer, turn=turn.id, through=through)
        with self._noting_rewind():
            return await self._ask(turn, "AckEvents", request, 0) is not None
        return False

    def abandon(self) -> None:
        """Stops renewing the lease. Any thread may call it."""
        self.turn.is_active, self.batch = False, None
        renewal, self._renewal = self._renewal, None
        if renewal:
            with contextlib.suppress(RuntimeError):  # its loop is closed
                renewal.get_loop().call_soon_threadsafe(renewal.cancel)

    async def close(self) -> None:
        self.abandon()
        if self.turn.id:
            request = pb.ReleaseConsumerRequest(group=self._group, consumer=self._consumer, turn=self.turn.id)
            with contextlib.suppress(Error):
                await self._scopes.run(lambda s: Attempts(s.route(self._group), _RELEASE_WITHIN).ask("ReleaseConsumer", request))

    async def _await_turn(self, scope: Scope) -> None:
        self.abandon()
        turn = _Turn(is_active=True)
        while not turn.id:
            turn.id = (await self._fetch(turn, _POLL_FOR, lease_only=True)).turn
        self.turn, self._renewal = turn, scope.cluster.spawn(self._renew(turn))

    async def _renew(self, turn: _Turn) -> None:
        try:
            with contextlib.suppress(Error):  # the loop's next fetch gets it too
                while turn.is_active:
                    await asyncio.sleep(self._lease / 3)
                    await self._fetch(turn, 0, lease_only=True)
        finally:
            turn.is_active = False

    async def _fetch(self, turn: _Turn, wait: float, **fields: object) -> Any:
        wait = min(wait, self._lease / 2)
        request = pb.FetchEventsRequest(group=self._group, consumer=self._consumer, process=self._name, turn=turn.id, **fields)
        request.lease_ms, request.wait_ms = int(self._lease * 1000), int(wait * 1000)
        return await self._ask(turn, "FetchEvents", request, wait)

    async def _ask(self, turn: _Turn, method: str, request: Any, waits: float) -> Any:
        """Outlasts outages. Returns None if the turn has ended."""

        async def ask(scope: Scope) -> Any:
            attempts = Attempts(scope.route(self._group), _REPORT_EVERY, writes=method != "FetchEvents", upkeep=True)
            return await attempts.ask(method, request, waits=waits)

        while True:
            try:
                return await self._scopes.run(ask)
            except Error as error:
                if error.code == "consumer_replaced":
                    turn.is_active = False
                    return None
                if error.code not in _OUTAGES:
                    raise typed_error(error) from None
                _log.warning("consumer %s of group %s keeps trying: %s", self._consumer, self._group, error.message)
            await asyncio.sleep(_PAUSE_MIN)
