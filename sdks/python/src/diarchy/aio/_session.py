"""Sessions: commands that are executed once, answers that come later, and keep-alives."""

import asyncio
import contextlib
import math
import os
import time
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from typing import Any, Protocol, Self, TypeVar

from .. import _background
from .._errors import LATER, Error, Happened, Refused
from .._forks import Process, this_process
from .._pb import diarchy_pb2 as pb
from .._values import Result, Token, to_bytes
from ._idempotency import check_key, require_keys
from ._retry import Attempts, Route
from ._window import SIZE, Window

T = TypeVar("T")

_POLL_SECONDS = 20


class Scope(Protocol):
    """What a session needs of _scope.Scope."""

    process: Process
    loop: asyncio.AbstractEventLoop
    is_background: bool
    unclosed: set["Session"]

    def route(self, group: str) -> Route: ...


class Scopes(Protocol):
    def current(self) -> Scope | None: ...


@dataclass(slots=True)
class LoneCommand:
    """A command that its caller's thread has begun: see diarchy._lone."""

    session: "Session"
    attempts: Attempts
    request: Any
    is_resumed: bool = False  # the event loop has taken it over


class Session:
    """One caller, as a machine sees it. It opens with its first command, or in a `with` statement.

    From then on it belongs to that process. In a forked child it has ended, and closing it there does nothing.
    """

    def __init__(self, group: str, ttl: float | None, scopes: Scopes | None) -> None:
        if ttl is not None and not 1 <= ttl <= 86400:
            raise ValueError(f"ttl is {ttl}: expected 1 to 86400 seconds")
        self.ttl = ttl
        self._group = group
        self._scopes = scopes  # None in an implicit session, which must not keep a dropped client connected
        self._scope: Scope | None = None  # until the first request
        self._is_retired = False
        self._commands = 0  # in flight
        self._window = Window()
        self._opening = asyncio.Lock()
        self._opened = self._closed = False
        self._first_sent = math.inf
        self._good_until = math.inf
        self._why = "the session may have timed out"
        self._ended = asyncio.Event()
        self._tasks: set[asyncio.Task[Any]] = set()

    async def __aenter__(self) -> Self:
        await self._run(lambda: self._open(None), self._abandon)
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    @property
    def alive(self) -> bool:
        """False once the session has ended, or may have. It reads the clock, so it is right even if the loop was blocked."""
        return not self._ended.is_set() and time.monotonic() < self._good_until and not self._is_inherited()

    async def wait_ended(self) -> None:
        """Returns when `alive` has become False."""
        if self.alive:
            await self._run(self._ended.wait)

    async def propose(
        self, command: object, *, timeout: float | None = None, wait: float | None = None, idempotency_key: str | None = None
    ) -> Result:
        """Like Group.propose, but fails with session_expired once this session has ended."""
        return await self._command(to_bytes(command), check_key(idempotency_key), timeout, wait)

    def _command(self, data: bytes, key: str, timeout: float | None, wait: float | None) -> Coroutine[Any, Any, Result]:
        return self._run(lambda: self._propose(data, key, timeout, wait))

    async def close(self) -> None:
        """Ends the session. If the group cannot be told within seconds, the session times out there, or is evicted."""
        if not self._is_inherited():
            await self._run(self._close, self._abandon)

    def _is_inherited(self) -> bool:
        """An implicit session never is, because only the scope of its own process leads to it."""
        return self._scopes is not None and self._scope is not None and self._scope.process != this_process()

    async def _run(self, work: Callable[[], Coroutine[Any, Any, T]], undo: Callable[[], object] = lambda: None) -> T:
        """Runs work in the session's event loop. For `undo`, see _background.run."""
        assert self._scopes
        if self._is_inherited():
            raise Error("the session belongs to the process that has forked this one: open another", "session_expired")
        scope = self._scope
        if scope is None or scope.loop.is_closed():
            scope = self._scopes.current()
            if scope:
                self._bind(scope)
        if scope and scope.loop is asyncio.get_running_loop():
            return await work()
        if scope and not scope.is_background:
            raise RuntimeError("nothing was sent: this session or lock belongs to another event loop; open one in each loop")
        return await _background.run(lambda: self._run(work), undo)

    def _bind(self, scope: Scope) -> None:
        """The id is drawn only now, so that processes which were forked before do not share it."""
        if self._scope is None:
            self._names = {"group": self._group, "session": os.urandom(16)}
        elif self in self._scope.unclosed:
            self._scope.unclosed.remove(self)
            scope.unclosed.add(self)
        self._tasks.clear()  # they have ended with their loop
        self._scope, self._route, self._unclosed = scope, scope.route(self._group), scope.unclosed
        if self._opened and self.ttl:
            self._spawn(self._keep_alive(self.ttl, self._good_until - 0.9 * self.ttl))

    def _retire(self) -> None:
        """An implicit session takes no new commands. A clone may still use it, so it is left to the group's eviction."""
        self._is_retired = True
        if not self._commands:
            self._unclosed.discard(self)

    async def _propose(
        self, command: bytes, key: str, timeout: float | None, wait: float | None, begun: LoneCommand | None = None
    ) -> Result:
        attempts = begun.attempts if begun else Attempts(self._route, timeout, writes=True, keyed=bool(key))
        self._commands += 1
        try:
            if begun:
                begun.is_resumed = True
            request = begun.request if begun else await self._enter(command, key, attempts)
            receipt = await self._send(request, attempts)
            return result_of(receipt, await self._deferred(receipt.token, wait) if receipt.error == LATER else receipt)
        finally:
            self._commands -= 1
            if self._is_retired or (attempts.collided and not self._scopes):
                self._retire()

    async def _deferred(self, call: Any, wait: float | None) -> Any:
        try:
            return await self._await(call, wait)
        except Error as error:
            message = f"command {call.number} was executed and had to wait; {error.message}"
            raise Error(message, error.code, Happened.YES, call.number) from None

    async def _close(self) -> None:
        self._closed = True
        self._end("the session has been closed")
        if self._first_sent < math.inf:
            self._unclosed.add(self)  # so that a client that closes meanwhile tells the group itself
            try:
                with contextlib.suppress(Error):
                    attempts = Attempts(self._route, 3 * self._route.cluster.dead_after)
                    await attempts.ask("CloseSession", pb.CloseSessionRequest(**self._names))
                    self._first_sent = math.inf
            finally:
                self._unclosed.discard(self)

    def _abandon(self) -> None:
        """Closes the session without waiting, if this loop has used it."""
        if self._scope and self._scope.loop is asyncio.get_running_loop():
            self._start_closing()

    def _start_closing(self) -> asyncio.Task[None]:
        """Closes the session in a task that no caller's cancellation ends."""
        return self._route.cluster.spawn(self._close())

    def _end(self, why: str) -> None:
        if not self._ended.is_set():
            self._why = why
            self._ended.set()
            self._unclosed.discard(self)
            for task in self._tasks:
                task.cancel()

    def _check(self) -> None:
        self._route.cluster.check_open()
        if not self.alive:
            raise Error(self._why, "session_expired")

    def _spawn(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        """Runs work that ends with the session."""
        task = self._route.cluster.spawn(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        if self._ended.is_set():
            task.cancel()
        return task

    async def _open(self, timeout: float | None) -> None:
        self._check()
        attempts = Attempts(self._route, timeout)
        await _within(attempts.left, self._opening.acquire(), "the session was being opened")
        try:
            if self._opened:
                return
            self._first_sent = sent = min(self._first_sent, time.monotonic())
            request = pb.OpenSessionRequest(**self._names, timeout_ms=math.ceil((self.ttl or 0) * 1000))
            if await attempts.ask_ahead("OpenSession", request) is None:
                await attempts.ask("OpenSession", request, before=self._check)
            if self.ttl:
                if time.monotonic() - sent > self.ttl / 3:  # the first attempt may be the one that counts
                    sent = await self._renew(attempts.left)
                self._good_until = sent + 0.9 * self.ttl
                self._spawn(self._keep_alive(self.ttl, sent))
            self._check()
            self._opened = True
            self._unclosed.add(self)
        finally:
            self._opening.release()

    async def _renew(self, timeout: float, earlier: int = 0) -> float:
        """Returns when the confirmed keep-alive was sent. `earlier` ones are still in flight, each at another node."""
        attempts = Attempts(self._route, timeout, upkeep=True)
        attempts.begin_further(earlier)
        await attempts.ask("KeepAlive", pb.KeepAliveRequest(**self._names))
        return attempts.sent

    async def _renew_overlapping(self, every: float) -> float:
        """Sends further keep-alives until one has a response, because one node may hang, and all may be slow."""
        tasks: list[asyncio.Task[float]] = []
        try:
            while True:
                tasks.append(self._spawn(self._renew(self._good_until - time.monotonic(), len(tasks))))
                done, _ = await asyncio.wait(tasks, timeout=every, return_when=asyncio.FIRST_COMPLETED)
                if done:
                    return done.pop().result()
        finally:
            for task in tasks:
                task.cancel()  # of a task that has failed too, or asyncio would log its error

    async def _keep_alive(self, ttl: float, sent: float) -> None:
        """The group counts from some moment after the sending. So this counts from the sending, and ends a tenth early."""
        try:
            while True:
                await asyncio.sleep(sent + ttl / 3 - time.monotonic())
                sent = await self._renew_overlapping(ttl / 6)
                self._check()
                self._good_until = sent + 0.9 * ttl
        except Error as error:
            self._end(f"the group has not confirmed the session within its ttl of {ttl} s: {error.message}")

    async def _enter(self, command: bytes, key: str, attempts: Attempts) -> Any:
        """Returns a request whose number must leave the window."""
        self._check()
        if not self._opened:
            await self._open(attempts.left)
            attempts.begin_after_opening()
        if key:
            await require_keys(self._route, attempts.left)
        places = self._window.places
        if places.locked():
            reserve = min(attempts.left / 4, 0.5)  # or a long queue would send only commands that are about to expire
            await _within(attempts.left - reserve, places.acquire(), f"{SIZE} earlier commands were under way")
        else:
            await places.acquire()  # at once, and a timer costs more than all else here
        return self._request(self._window.enter(), command, key)

    def _request(self, seq: int, command: bytes, key: str) -> Any:
        return pb.ProposeRequest(**self._names, seq=seq, data=command, idempotency_key=key or None)

    async def _send(self, request: Any, attempts: Attempts) -> Any:
        in_doubt = False
        try:
            return await self._deliver(request, attempts)
        except BaseException:
            in_doubt = attempts.maybe
            raise
        finally:
            self._leave(request, in_doubt)

    def _leave(self, request: Any, in_doubt: bool) -> None:
        if in_doubt and self.ttl is not None:
            self._spawn(self._recall(request)).add_done_callback(lambda _: self._window.leave(request.seq))
        else:
            self._window.leave(request.seq)

    def _recover(self, command: LoneCommand) -> None:
        """Cleans up after an exception in the command's thread."""
        if not command.is_resumed and self._window.recover(command.request.seq, command):
            self._leave(command.request, in_doubt=True)

    async def _deliver(self, request: Any, attempts: Attempts) -> Any:
        def prepare() -> None:
            self._check()
            request.acked_below = self._window.oldest

        try:
            return await attempts.ask("Propose", request, before=prepare)
        except Error as error:
            if error.code == "session_expired":
                self._end(error.message)
            raise

    async def _recall(self, request: Any) -> None:
        """An abandoned command may have become a call, which would wait for as long as the session is kept alive."""
        try:
            receipt = await self._deliver(request, Attempts(self._route, math.inf, upkeep=True))
            if receipt.error == LATER:
                await self._give_up(receipt.token)
        except Error as error:
            if error.code == "result_gone":
                await self._give_up(pb.Token(number=error.index))
            elif error.code not in ("key_reused", "waiting", "given_up"):  # a call with this key is an earlier command's
                self._end(f"the outcome of an abandoned command cannot be learned: {error.message}")

    async def _await(self, call: Any, wait: float | None) -> Any:
        """Returns a call's answer. In every other case the machine is told that nobody waits."""
        polling = self._spawn(self._poll(call))
        end = None
        try:
            end = await self._outcome(polling, wait)
        finally:
            polling.cancel()
            if end is None or isinstance(end, Error) or end.how == pb.CALL_ENDING_UNKNOWN:
                giving_up = self._spawn(self._give_up(call))
        if end is None:
            end = await self._outcome(giving_up, self._route.cluster.timeout)  # the answer may have come first
        if end is None:
            raise Error("the machine may have answered it: the group has not confirmed that it was given up", "result_gone")
        if isinstance(end, Error):
            raise Error(f"the machine may have answered it: {end.message}", end.code)
        if end.how == pb.CALL_ENDING_ANSWERED:
            return end
        if end.how == pb.CALL_ENDING_GIVEN_UP:
            raise Error("it was given up before the machine answered", "given_up")
        if end.how == pb.CALL_ENDING_SESSION_ENDED:
            self._end("the group has ended the session")
            raise Error("its session ended before the machine answered", "session_expired")
        raise Error("the group no longer has its answer", "result_gone")

    async def _outcome(self, task: asyncio.Task[Any], timeout: float | None) -> Any:
        """How a call has ended, an Error if that cannot be learned, or None after the timeout."""
        await asyncio.wait([task], timeout=timeout)
        if task.cancelled():
            return Error(self._why, "session_expired")
        return task.result() if task.done() else None

    async def _poll(self, call: Any) -> Any:
        request = pb.AwaitCallsRequest(
            **self._names, history=call.history, numbers=[call.number], timeout_ms=_POLL_SECONDS * 1000
        )
        try:
            while True:
                if ends := (
                    await Attempts(self._route, math.inf, upkeep=True).ask("AwaitCalls", request, waits=_POLL_SECONDS)
                ).ends:
                    return ends[0]
        except Error as error:
            return error

    async def _give_up(self, call: Any) -> Any:
        request = pb.GiveUpRequest(**self._names, history=call.history, number=call.number)
        try:
            return await Attempts(self._route, math.inf, upkeep=True).ask("GiveUp", request)
        except Error as error:
            return error


def result_of(receipt: Any, answer: Any) -> Result:
    """The two are the same, unless the machine has answered later."""
    if answer.error:
        raise Refused(answer.error, receipt.token.number, answer.value)._marked(receipt.duplicate)
    return Result(answer.value, token_of(answer), receipt.duplicate)


def token_of(answer: Any) -> Token:
    """A stream has converted it already."""
    token = answer.token
    return token if type(token) is Token else Token(token.history, token.number)


async def _within(timeout: float, step: Coroutine[Any, Any, object], during: str) -> None:
    try:
        async with asyncio.timeout(timeout):
            await step
    except TimeoutError:
        raise Error(f"the time ran out while {during}", "deadline") from None
