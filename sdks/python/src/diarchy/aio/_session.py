"""Sessions: commands that are executed once, answers that come later, and keep-alives."""

import asyncio
import contextlib
import math
import os
import time
from collections.abc import Callable, Coroutine
from typing import Any, Protocol, Self, TypeVar

from .. import _background
from .._errors import LATER, Error, Happened, Refused
from .._forks import Process, this_process
from .._pb import diarchy_pb2 as pb
from .._values import Result, Token, to_bytes
from ._idempotency import check_key, require_keys
from ._retry import Attempts, Route

T = TypeVar("T")

_WINDOW = 256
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


class Window:
    """Numbers commands. A place is free again when its command and all earlier ones have left."""

    def __init__(self) -> None:
        self.oldest = self._next = 1
        self._left: set[int] = set()
        self._places = asyncio.Semaphore(_WINDOW)

    async def enter(self, timeout: float) -> int:
        if self._places.locked():
            reserve = min(timeout / 4, 0.5)  # or a long queue would send only commands that are about to expire
            await _within(timeout - reserve, self._places.acquire(), f"{_WINDOW} earlier commands were under way")
        else:
            await self._places.acquire()  # at once, and a timer costs more than all else here
        self._next += 1
        return self._next - 1

    def leave(self, seq: int) -> None:
        self._left.add(seq)
        while self.oldest in self._left:
            self._left.remove(self.oldest)
            self.oldest += 1
            self._places.release()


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
        data, key = to_bytes(command), check_key(idempotency_key)
        return await self._run(lambda: self._propose(data, key, timeout, wait))

    async def close(self) -> None:
        """Ends the session. If the group cannot be told within seconds, the session times out there, or is evicted."""
        if not self._is_inherited():
            await self._run(self._close, self._abandon)

    def _is_inherited(self) -> bool:
        return self._scope is not None and self._scope.process != this_process()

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

    async def _propose(self, command: bytes, key: str, timeout: float | None, wait: float | None) -> Result:
        attempts = Attempts(self._route, timeout, writes=True, keyed=bool(key))
        self._commands += 1
        try:
            return await self._execute(command, key, attempts, wait)
        finally:
            self._commands -= 1
            if self._is_retired or (attempts.collided and not self._scopes):
                self._retire()

    async def _execute(self, command: bytes, key: str, attempts: Attempts, wait: float | None) -> Result:
        answer = await self._send(command, key, attempts)
        number, duplicate = answer.token.number, answer.duplicate
        if answer.error == LATER:
            try:
                answer = await self._await(answer.token, wait)
            except Error as error:
                message = f"command {number} was executed and had to wait; {error.message}"
                raise Error(message, error.code, Happened.YES, number) from None
        if answer.error:
            raise Refused(answer.error, number, answer.value)._marked(duplicate)
        return Result(answer.value, Token(answer.token.history, answer.token.number), duplicate)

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
            if (await attempts.ask("OpenSession", request, before=self._check)).timeout_ms != request.timeout_ms:
                self._end("the node runs a release without sessions that time out: upgrade all nodes")
                raise Error(self._why, "unsupported")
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

    async def _renew(self, timeout: float) -> float:
        attempts = Attempts(self._route, timeout, upkeep=True)
        await attempts.ask("KeepAlive", pb.KeepAliveRequest(**self._names))
        return attempts.sent

    async def _keep_alive(self, ttl: float, sent: float) -> None:
        """The group counts from some moment after the sending. So this counts from the sending, and ends a tenth early."""
        try:
            while True:
                await asyncio.sleep(sent + ttl / 3 - time.monotonic())
                sent = await self._renew(self._good_until - time.monotonic())
                self._check()
                self._good_until = sent + 0.9 * ttl
        except Error as error:
            self._end(f"the group has not confirmed the session within its ttl of {ttl} s: {error.message}")

    async def _send(self, command: bytes, key: str, attempts: Attempts) -> Any:
        self._check()
        if not self._opened:
            await self._open(attempts.left)
        if key:  # only now, because opening may have led to another cluster
            await require_keys(self._route, attempts.left)
        seq = await self._window.enter(attempts.left)
        request = pb.ProposeRequest(**self._names, seq=seq, data=command, idempotency_key=key or None)
        recall = False
        try:
            return await self._deliver(request, attempts)
        except BaseException:
            recall = attempts.maybe and self.ttl is not None
            raise
        finally:
            if recall:
                self._spawn(self._recall(request)).add_done_callback(lambda _: self._window.leave(seq))
            else:
                self._window.leave(seq)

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


async def _within(timeout: float, step: Coroutine[Any, Any, object], during: str) -> None:
    try:
        async with asyncio.timeout(timeout):
            await step
    except TimeoutError:
        raise Error(f"the time ran out while {during}", "deadline") from None
