"""The client without asyncio. It runs `diarchy.aio` in one thread, which keeps sessions alive while the program works."""

import asyncio
import functools
import os
import threading
from collections.abc import AsyncGenerator, Callable, Coroutine, Generator
from typing import Any, Concatenate, ParamSpec, Self, TypeVar

from . import aio
from ._kv import If, Outcome
from ._values import TLS

P = ParamSpec("P")
T = TypeVar("T")

_starting = threading.Lock()


@functools.cache
def _start() -> tuple[asyncio.AbstractEventLoop, int]:
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, name="diarchy", daemon=True).start()
    return loop, os.getpid()


def _run(work: Coroutine[Any, Any, T]) -> T:
    with _starting:
        loop, process = _start()
    if process != os.getpid():
        work.close()
        raise RuntimeError("gRPC does not survive a fork: send the first request after it, or use the start method 'spawn'")
    future = asyncio.run_coroutine_threadsafe(work, loop)
    try:
        return future.result()
    finally:
        future.cancel()  # after Ctrl-C


def _blocking(method: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]]) -> Callable[Concatenate[Any, P], T]:
    @functools.wraps(method)
    def call(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return _run(method(self._aio, *args, **kwargs))

    return call


def _iterating(
    method: Callable[Concatenate[Any, P], AsyncGenerator[T, None]],
) -> Callable[Concatenate[Any, P], Generator[T, None, None]]:
    @functools.wraps(method)
    def iterate(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> Generator[T, None, None]:
        values = method(self._aio, *args, **kwargs)  # its loop closes it once this generator has let go of it

        async def step() -> T | None:
            return await anext(values, None)

        while (value := _run(step())) is not None:
            yield value

    return iterate


def _wrapping(method: Callable[Concatenate[Any, P], Any], wrapper: Callable[[Any], T]) -> Callable[Concatenate[Any, P], T]:
    @functools.wraps(method)
    def make(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return wrapper(method(self._aio, *args, **kwargs))

    return make


class _Context:
    _aio: Any

    def __enter__(self) -> Self:
        _run(self._aio.__aenter__())
        return self

    def __exit__(self, *exception: object) -> None:
        _run(self._aio.__aexit__(*exception))


class Session(_Context):
    __doc__ = aio.Session.__doc__

    def __init__(self, session: aio.Session) -> None:
        self._aio: aio.Session = session

    @property
    def alive(self) -> bool:
        """False once the session has ended, or may have."""
        return self._aio.alive

    propose = _blocking(aio.Session.propose)
    wait_ended = _blocking(aio.Session.wait_ended)
    close = _blocking(aio.Session.close)


class Group:
    __doc__ = aio.Group.__doc__

    def __init__(self, group: aio.Group) -> None:
        self._aio = group

    propose = _blocking(aio.Group.propose)
    query = _blocking(aio.Group.query)
    events = _iterating(aio.Group.events)
    session = _wrapping(aio.Group.session, Session)


class Lock(_Context):
    __doc__ = aio.Lock.__doc__

    def __init__(self, lock: aio.Lock) -> None:
        self._aio: aio.Lock = lock

    @property
    def token(self) -> int:
        """The fencing token, which is higher than that of every earlier grant."""
        return self._aio.token

    @property
    def condition(self) -> If:
        """For a transaction in the same group: this grant still holds the lock."""
        return self._aio.condition

    @property
    def held(self) -> bool:
        """False before the session can have timed out, and soon after somebody has deleted the key."""
        return self._aio.held

    acquire = _blocking(aio.Lock.acquire)
    release = _blocking(aio.Lock.release)
    wait_lost = _blocking(aio.Lock.wait_lost)


class KV:
    __doc__ = aio.KV.__doc__

    def __init__(self, kv: aio.KV) -> None:
        self._aio = kv

    get = _blocking(aio.KV.get)
    items = _iterating(aio.KV.items)
    put = _blocking(aio.KV.put)
    delete = _blocking(aio.KV.delete)
    add = _blocking(aio.KV.add)
    append = _blocking(aio.KV.append)
    transact = _blocking(aio.KV.transact)
    watch = _iterating(aio.KV.watch)
    lock = _wrapping(aio.KV.lock, Lock)

    def put_in_session(self, session: Session, key: str, value: str | bytes, *, timeout: float | None = None) -> Outcome:
        """Sets a key that is deleted when the session ends."""
        return _run(self._aio.put_in_session(session._aio, key, value, timeout=timeout))


class Client(_Context):
    """A client of one cluster, for any number of threads. The arguments are those of `diarchy.aio.Client`."""

    def __init__(
        self, *addresses: str, token: str | None = None, tls: TLS | None = None, timeout: float = 10, dead_after: float = 1
    ) -> None:
        self._aio = aio.Client(*addresses, token=token, tls=tls, timeout=timeout, dead_after=dead_after)

    group = _wrapping(aio.Client.group, Group)
    kv = _wrapping(aio.Client.kv, KV)
    close = _blocking(aio.Client.close)
