"""Repeats a request until a node answers it. All requests are safe to repeat, since every command has a session."""

import asyncio
import contextlib
import math
import random
import time
from collections.abc import AsyncGenerator, Callable
from dataclasses import dataclass, field
from typing import Any, TypeVar

from .._errors import LATER, Error, Happened
from .._pb import diarchy_pb2 as pb
from ._cluster import Cluster
from ._link import Link, NodeError
from ._stream import Answer, lone_message, lone_outcome, offer_stream
from ._zone import NearReads

T = TypeVar("T")

# The rules of docs/reference/errors.md. A test compares them with the node's table.
ELSEWHERE = {"machine_down", "no_quorum", "not_leader", "not_ready", "other_cluster", "stopped", "superseded", "unavailable"}
AFTER_PAUSE = {"busy", "rate_limited", "session_order", "session_window"}
BRIEFLY = {"no_room", "too_many_keys"}
OUTLASTED = {"group_down", "machine_halted", *BRIEFLY}  # these end a program's request, but not a session

_LEAVES_ZONE = {"deadline", *ELSEWHERE, *AFTER_PAUSE, *BRIEFLY}
_AT_GREETING = {"other_cluster", "superseded"}  # a node has said these, although they are no NodeError
_UNREACHED = {"other_cluster", "superseded", "unavailable"}
_UNREACHED_MAX = 20  # attempts in a row, before a watch is reported
_BRIEFLY_FOR = 2.0
_RETRY_RESERVE_MAX = 2.0  # with much less left, a retry could turn a rejection into an unknown outcome
_REDIRECTS_MAX = 3  # without a pause
_ATTEMPT_MAX = 600.0
_DIRECT_TIMEOUT_MIN = 0.01  # a direct request that times out costs its connection
_FORWARD_FOR = 5.0  # before the client asks again who leads
_HEARTBEAT_MAX = 20.0  # a node sends a page every 15 s, for which it may have to read
_NOTHING_SENT = Error("nothing was sent", "deadline")  # only copies are raised
_COLLIDED = (
    "the session already had a command with this number: a clone of this process has used the session, "
    "or a proxy has repeated the request; check the state before you send the command again"
)


def tells_more(error: Error, earlier: Error) -> bool:
    """What a node has said tells more than that another is away. A deadline tells more only than a redirect."""
    if not isinstance(error, NodeError):
        return error.code in _AT_GREETING and not isinstance(earlier, NodeError)
    if error.code == "deadline":
        return _is_redirect(earlier)
    return not (_is_redirect(error) and isinstance(earlier, NodeError) and earlier.code == "deadline")


def _is_redirect(error: Error) -> bool:
    return error.code == "not_leader" and isinstance(error, NodeError) and error.has_leader


async def _outcome_of(link: Link, method: str, request: Any, timeout: float) -> Any:
    """The answer or the Error, for a task that nobody may await."""
    try:
        return await link.ask(method, request, timeout)
    except Error as error:
        return error


@dataclass
class Route:
    """The way to a group: its requests begin at the node that has answered last."""

    cluster: Cluster
    group: str
    address: str = ""
    leader: str = ""  # an address that did not work when a node named it
    forward_until: float = 0
    near: dict[int, NearReads] = field(default_factory=dict)  # by consistency

    def forwards(self) -> bool:
        """Whether nodes should forward the next request. That ends as soon as the leader's own address works."""
        return time.monotonic() < self.forward_until and not self.cluster.works(self.leader)


class Attempts:
    """One request with its retries. `writes`: a lost answer leaves doubt. `upkeep`: it is a session's own.

    `keyed`: it has an idempotency key, so the group itself tells a repeat from a collision.
    """

    def __init__(
        self, route: Route, timeout: float | None, *, writes: bool = False, upkeep: bool = False, keyed: bool = False
    ) -> None:
        self.maybe = False  # an attempt may have taken effect
        self.collided = False  # the session had a command with this number already, which may be another process's
        self.sent = time.monotonic()  # the start of the last attempt
        self._route, self._cluster = route, route.cluster
        self._writes, self._upkeep, self._keyed = writes, upkeep, keyed
        self._timeout = route.cluster.timeout if timeout is None else timeout
        self._deadline = self.sent + self._timeout
        self._address = route.address
        self._forward = False  # the client does not reach the leader, but another node may
        self._failures = 0
        self._brief_until = math.inf
        self._cause = _NOTHING_SENT
        self._is_first = False  # see begin_after_opening
        self._unsettled: tuple[Link, Answer | Error, str] | None = None  # by ask_directly, with the node's incarnation
        self._near: NearReads | None = None  # during the attempt in the client's zone
        self._answered_near = 0  # its count when that attempt began

    @property
    def left(self) -> float:
        return self._deadline - time.monotonic()

    def begin_after_opening(self) -> None:
        """For a command that has waited for its session. If it is the group's first, the same node may forward it.

        That node has just reached the leader, and a redirect would cost a round trip or a new connection.
        """
        self._is_first, self._address = not self._address, self._route.address

    def begin_further(self, nodes: int) -> None:
        """For a request that overlaps earlier ones: it begins that many nodes after the route's."""
        for _ in range(nodes):
            self._address = self._cluster.after(self._address)

    def _candidates(self, request: Any) -> list[str]:
        """The nodes in the client's zone that may get a query first."""
        route, zone = self._route, self._cluster.zone
        if not zone or request.consistency == pb.CONSISTENCY_LEADER:
            return []
        return zone.candidates(route.group, route.address, route.near.setdefault(request.consistency, NearReads()))

    def _begin_near(self, request: Any, address: str) -> None:
        self._address, self._near = address, self._route.near[request.consistency]
        self._answered_near = self._near.answered

    def direct_link_for_query(self, request: Any) -> Link | None:
        """For any thread: the link for ask_directly, if one is ready."""
        if not (candidates := self._candidates(request)):
            return self._cluster.direct_link(self._route.address)
        if link := self._cluster.direct_link(next(filter(self._cluster.works, candidates), "")):
            self._begin_near(request, link.address)
        return link

    async def query(self, request: Any) -> Any:
        """Like ask. The first attempt is in the client's zone, if that has a replica."""
        cluster = self._cluster
        if cluster.zone and not self._near and not self._unsettled:
            if not cluster.zone.is_listed:
                with contextlib.suppress(Error):  # the usual path meets it again
                    await self._connect()
            candidates = self._candidates(request)
            for address in candidates:
                cluster.learn(address)
            if address := next(filter(cluster.usable, candidates), ""):
                self._begin_near(request, address)
            elif candidates:
                self._route.near[request.consistency].avoid()
        return await self.ask("Query", request)

    def _leave_zone(self, near: NearReads, error: Error) -> None:
        """Prepares the usual path after the attempt in the client's zone, or raises an error that any node would give."""
        self._near, self._cause = None, error
        if error.happened is not Happened.MAYBE and error.code not in _LEAVES_ZONE:
            raise self._final(error) from None
        if near.answered == self._answered_near:  # one slow read among quick ones does not count
            near.avoid()
        self._address, self._forward = self._route.address, self._route.forwards()

    def ask_directly(self, link: Link, method: str, request: Any) -> Answer | None:
        """Makes the first attempt at a command or query in any thread, and blocks.

        It changes nothing that requests share. If more is to be done, it returns None, and `ask` goes on from there.
        """
        self._address, self._forward = link.address, self._route.forwards()
        timeout = min(self._set_forwarding(method, request, self._cluster.dead_after), self.left)
        if timeout < _DIRECT_TIMEOUT_MIN or (message := lone_message(request, timeout)) is None:
            return None
        try:
            response = link.exchange(message, time.monotonic() + timeout)
        except Error as error:
            self._unsettled = link, error, ""
            return None
        if response is None:
            return None
        outcome = lone_outcome(response)
        if (
            isinstance(outcome, Answer)
            and not outcome.duplicate
            and outcome.error != LATER
            and response.incarnation <= link.incarnation
        ):
            if self._near:
                self._near.answered += 1
            return outcome
        self._unsettled = link, outcome, response.incarnation
        return None

    async def _settle(self, link: Link, outcome: Answer | Error, incarnation: str) -> Answer | None:
        """Ends the attempt of ask_directly. Returns None if another must follow."""
        self._unsettled = None
        link.note_incarnation(incarnation)
        if isinstance(outcome, Answer):
            if outcome.duplicate:
                self._check_duplicate()
            return outcome
        if link.direct and outcome.code in ELSEWHERE and not _is_redirect(outcome):
            link.direct.disconnect()  # behind a load balancer, the link's other connection may have a better node
        await self._after(outcome)
        return None

    async def ask_ahead(self, method: str, request: Any) -> Any:
        """Makes a new client's first attempt together with the greeting. If it returns None, `ask` goes on from there.

        This is not for commands: the answer counts only if the greeting succeeds.
        """
        if self.left <= 0 or (link := self._cluster.first_link()) is None:
            return None
        self._address = link.address
        asking = asyncio.create_task(_outcome_of(link, method, request, min(2 * self._cluster.dead_after, self.left)))
        try:
            await self._cluster.connect(link.address, self.left)
            outcome = Error(link.failure.message, link.failure.code) if link.failure else await asking
        except Error as error:
            outcome = error
        finally:
            asking.cancel()
            del asking  # a cancelled task keeps gRPC's objects: see _forks
        if isinstance(outcome, Error):
            await self._after(outcome)
            return None
        self._route.address = link.address
        return outcome

    def _set_forwarding(self, method: str, request: Any, patience: float) -> float:
        """Says in a command or query whether the node may forward it. Returns the attempt's time limit.

        A node may forward to a leader that hangs, and still answer pings. So such attempts have a limit of their own.
        A query has none, since each attempt would run it again. The node repeats it when another node leads.
        The exception is the attempt in the client's zone.
        """
        if self._near:
            request.no_forward = False
            return self._cluster.dead_after
        request.no_forward = not self._forward and not (self._is_first and not self._failures)
        return patience if self._forward and method == "Propose" else _ATTEMPT_MAX

    async def ask(self, method: str, request: Any, *, waits: float = 0, before: Callable[[], None] = lambda: None) -> Any:
        """Returns the answer, for which the node may wait `waits` seconds. `before` may change or end each attempt."""
        patience = self._cluster.dead_after
        route, batched = self._route, method in ("Propose", "Query")
        if not self._unsettled:
            self._forward = batched and route.forwards()
        elif settled := await self._settle(*self._unsettled):
            return settled
        while True:
            limit = math.inf
            try:
                link = await self._connect()
                before()
                limit = waits + patience
                if batched:
                    limit = self._set_forwarding(method, request, limit)
                self.sent = time.monotonic()
                timeout = min(limit, self._deadline - self.sent)
                stream = link.streams.get(route.group) if batched else None
                queued = stream.take(request, timeout) if stream else None
                try:
                    answer = await (queued or link.ask(method, request, timeout))
                except asyncio.CancelledError:
                    self.maybe = self._writes
                    if stream and queued:
                        stream.abandon(is_query=method == "Query")
                    raise
            except Error as error:
                if time.monotonic() - self.sent > limit / 2:
                    patience = min(patience * 1.5, _ATTEMPT_MAX)
                await self._after(error)
            else:
                if self._near:
                    self._near.answered += 1
                else:
                    route.address = self._address
                if batched and not queued:
                    offer_stream(self._cluster, link, route.group)
                if batched and link.direct:
                    link.direct.note_request()
                if method == "Propose" and answer.duplicate:
                    self._check_duplicate()
                return answer

    def _check_duplicate(self) -> None:
        """A duplicate is this command only if an earlier attempt may have arrived. It must not be sent again either way."""
        if self._writes and not self._keyed and not self.maybe:
            self.maybe = self.collided = True
            raise Error(_COLLIDED, "outcome_unknown", Happened.MAYBE) from None

    async def follow(self, read: Callable[[Link], AsyncGenerator[list[T], None]]) -> AsyncGenerator[list[T], None]:
        """Yields pages from one node after another. `read` goes on where it has stopped, and ends only by an error."""
        self._deadline = time.monotonic() + self._cluster.timeout  # from the start of the iteration, until the first page
        unreached = 0
        while True:
            self.sent = time.monotonic()
            try:
                async with contextlib.aclosing(read(await self._connect())) as pages:
                    while True:
                        page = await self._next_page(pages)
                        self._deadline = math.inf
                        if page:
                            yield page
            except Error as error:
                if time.monotonic() - self.sent > self._cluster.dead_after:
                    self._failures = 0
                unreached = unreached + 1 if error.code in _UNREACHED else 0
                if unreached >= _UNREACHED_MAX:
                    self._cluster.report_outage(error)
                await self._after(error)

    async def _next_page(self, pages: AsyncGenerator[list[T], None]) -> list[T]:
        """An HTTP proxy may pass the link's pings to another node than this call, so only its own pages count."""
        try:
            async with asyncio.timeout(_HEARTBEAT_MAX + 5 * self._cluster.dead_after):
                return await anext(pages)
        except TimeoutError:
            raise Error(f"the node at {self._address} has missed its heartbeat", "unavailable") from None

    async def _connect(self) -> Link:
        if self.left <= 0:
            raise Error(self._cause.message, self._cause.code)
        if not self._cluster.usable(self._address):
            self._address = self._cluster.after(self._address)
        return await self._cluster.connect(self._address, self.left)

    async def _after(self, error: Error) -> None:
        """Prepares the next attempt, or raises the error for the caller."""
        error.__traceback__ = error.__context__ = None  # a caller that keeps its error must not keep gRPC running: see _forks
        if self._near:
            self._leave_zone(self._near, error)
            return
        self._failures += 1
        if isinstance(error, NodeError) and error.duplicate:
            self._check_duplicate()
        # An expired session has refused this attempt, and says nothing about earlier ones.
        lost = error.happened is Happened.MAYBE and error.code != "session_expired"
        self.maybe |= lost and self._writes
        if self._failures == 1 or tells_more(error, self._cause):
            self._cause = error
        if error.code == "not_leader" and isinstance(error, NodeError) and error.has_leader and not self._forward:
            self._cluster.learn(error.leader)
            if error.leader != self._address and self._cluster.works(error.leader):
                self._address = error.leader
            else:
                self._cluster.probe_seldom(error.leader)
                self._forward = True
                self._route.leader, self._route.forward_until = error.leader, time.monotonic() + _FORWARD_FOR
            if self._failures <= _REDIRECTS_MAX:
                return
        elif lost or error.code in ELSEWHERE or error.code == "deadline" or (self._upkeep and error.code in OUTLASTED):
            if isinstance(error, NodeError) and error.code in ELSEWHERE:
                self._cluster.redial(self._address)
            self._address, self._forward = self._cluster.after(self._address), False
            self._route.forward_until = 0
        elif error.code in BRIEFLY:
            self._brief_until = min(self._brief_until, time.monotonic() + _BRIEFLY_FOR)
            if time.monotonic() > self._brief_until and not self.maybe:
                raise self._final(error) from None
        elif error.code not in AFTER_PAUSE:
            raise self._final(error) from None
        pause = min(0.005 * 2 ** min(self._failures, 7), 0.5) * random.uniform(0.5, 1)
        if isinstance(error, NodeError) and error.retry_after:
            pause = error.retry_after * random.uniform(1, 1.5)
            reserve = min(self._timeout / 4, _RETRY_RESERVE_MAX)
            if self.left <= pause + max(pause, reserve):  # too little would be left for the group's queue
                raise self._final(error) from None
        await asyncio.sleep(min(pause, self.left))
        if self.left <= 0:
            raise self._final(self._cause, "the time ran out: ") from None

    def _final(self, error: Error, prefix: str = "") -> Error:
        happened = Happened.YES if error.happened is Happened.YES else Happened.MAYBE if self.maybe else Happened.NO
        return Error(prefix + error.message, error.code, happened, error.index)._marked(error.duplicate, error.last_event)
