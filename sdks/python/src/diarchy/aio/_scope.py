"""Keeps a client's connections and sessions within the process and the event loop that have opened them."""

import asyncio
import contextlib
import functools
import weakref
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterator
from typing import Any, TypeVar

from .. import _background
from .._errors import Error
from .._forks import Process, check_grpc, this_process
from ._cluster import Cluster
from ._retry import Route
from ._session import Session
from ._settings import Settings

T = TypeVar("T")

_STREAM_HAS_MOVED = "this stream was started in another process or event loop: start a new one"


class Scope:
    """A client's state in one process and event loop."""

    def __init__(self, settings: Settings) -> None:
        self.process, self.loop = this_process(), asyncio.get_running_loop()
        self.is_background = _background.is_current()
        self.cluster = Cluster(settings, on_silence=self._retire_sessions)
        self.unclosed: set[Session] = set()
        self.streams: weakref.WeakSet[AsyncGenerator[Any, None]] = weakref.WeakSet()  # those that nobody awaits
        self._routes: dict[str, Route] = {}
        self._implicit: dict[str, Session] = {}

    def route(self, group: str) -> Route:
        return self._routes.get(group) or self._routes.setdefault(group, Route(self.cluster, group))

    def implicit_session(self, group: str) -> Session:
        """The session for a new command of Group.propose."""
        self.cluster.note_activity()
        session = self._implicit.get(group)
        if session is None or session._is_retired or not session.alive:
            session = self._implicit[group] = Session(group, None, None)
            session._bind(self)
        return session

    def last_implicit_session(self, group: str) -> Session | None:
        """For any thread. It may have ended."""
        return self._implicit.get(group)

    def _retire_sessions(self) -> None:
        for session in self._implicit.values():
            session._retire()

    async def close(self) -> None:
        try:
            await asyncio.gather(*(session._close() for session in self.unclosed))
        finally:
            for session in list(self.unclosed):  # opened meanwhile
                session._end("the client has been closed")
            await self.cluster.close()
            # Nothing may keep gRPC's calls, since a fork can follow at once. The loop's current step has the cancelled ones.
            while self.streams:
                await self.streams.pop().aclose()
            await asyncio.sleep(0)


class Scopes:
    """The scopes of one client. In each process it has at most two: for the first event loop, and for the background loop.

    Requests from all other loops run in the background. Those loops are often short-lived, and grpcio copes badly with many.
    The client and its handles refer to this object, but background work does not. So it is freed when the program drops them.
    """

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self._is_closed = False
        self._scopes: dict[tuple[Process, bool], Scope] = {}  # by process and is_background

    def __del__(self) -> None:
        for scope in self._own():
            with contextlib.suppress(RuntimeError):  # the loop is closed
                scope.loop.call_soon_threadsafe(scope.cluster.disconnect)

    def current(self) -> Scope | None:
        """The scope of the running loop, or None if its requests run in the background."""
        process, loop = this_process(), asyncio.get_running_loop()
        if (scope := self._scopes.get((process, False))) and scope.loop is loop:
            return scope
        key = process, _background.is_current()
        if (scope := self._scopes.get(key)) is None:
            check_grpc()
            _background.check_threads()
            scope = self._scopes.setdefault(key, Scope(self.settings))
            scope.cluster.closed |= self._is_closed
        return scope if scope.loop is loop else None

    def background(self) -> Scope | None:
        """For any thread: the scope of this process's background loop, if that has run a request."""
        return self._scopes.get((this_process(), True))

    def run(self, work: Callable[[Scope], Coroutine[Any, Any, T]]) -> Coroutine[Any, Any, T]:
        """Runs a request in the right loop."""
        if scope := self.current():
            return work(scope)

        async def in_background() -> T:
            return await self.run(work)

        return _background.run(in_background)

    async def iterate(self, start: Callable[[Scope], AsyncGenerator[T, None]]) -> AsyncGenerator[T, None]:
        """Runs a stream in the right loop."""
        if scope := self.current():
            async with contextlib.aclosing(start(scope)) as values:
                async for value in values:
                    scope.streams.add(values)
                    try:
                        yield value
                    finally:
                        scope.streams.discard(values)
                    scope.cluster.check_open()
                    if self.current() is not scope:
                        raise RuntimeError(_STREAM_HAS_MOVED)
            return
        values = self.iterate(start)  # the background loop closes it once this generator has let go of it

        async def step() -> T | None:
            return await anext(values, None)

        while (following := await _background.run(step)) is not None:
            yield following

    async def flatten(self, pages: AsyncGenerator[list[T], None]) -> AsyncGenerator[T, None]:
        """Streams pass whole pages between layers and threads, because each step costs more than decoding a value."""
        async with contextlib.aclosing(pages):
            async for page in pages:
                for value in self.values_of(page):
                    yield value

    def values_of(self, page: list[T]) -> Iterator[T]:
        """For any thread. It raises as soon as the client is closed, or in a forked process."""
        process = this_process()
        for value in page:
            yield value
            if self._is_closed:
                raise Error("the client has been closed", "closed")
            if this_process() != process:
                check_grpc()  # its error says more
                raise RuntimeError(_STREAM_HAS_MOVED)

    async def close(self) -> None:
        for scope in self._own():
            if not scope.loop.is_running() and scope.unclosed:
                await _background.run(functools.partial(self._adopt, scope))
        self._is_closed = True
        for scope in self._own():
            if scope.loop is asyncio.get_running_loop():
                await scope.close()
            elif scope.is_background:
                await _background.run(scope.close)
            elif not scope.loop.is_closed():  # it may be blocked or stopped, so nothing waits for it
                asyncio.run_coroutine_threadsafe(scope.close(), scope.loop)

    async def _adopt(self, ended: Scope) -> None:
        """Takes over the sessions of a loop that has stopped, so that they can be closed."""
        scope = self.current()
        assert scope
        for session in list(ended.unclosed):
            session._bind(scope)

    def _own(self) -> list[Scope]:
        return [scope for scope in list(self._scopes.values()) if scope.process == this_process()]
