"""The client without asyncio. It runs `diarchy.aio` in one thread, which keeps sessions alive while the program works."""

import functools
import sys
from collections.abc import AsyncGenerator, Callable, Coroutine, Generator, Iterable
from typing import Any, Concatenate, ParamSpec, Self, TypeVar

from . import _forks, _lone, aio
from ._consumed import Events
from ._environment import read_environment
from ._job import Job
from ._kv import If, Outcome
from ._values import TLS, Consistency, Token
from .aio._consuming import Run

P = ParamSpec("P")
T = TypeVar("T")


def _blocking(method: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]]) -> Callable[Concatenate[Any, P], T]:
    @functools.wraps(method)
    def call(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return Job(lambda: method(self._aio, *args, **kwargs)).result()

    return call


def _request(method: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]]) -> Callable[Concatenate[Any, P], T]:
    """For a method that awaits nothing but commands and queries: see _lone."""

    @functools.wraps(method)
    def call(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return _lone.run(method, self._aio, *args, **kwargs)

    return call


def _closing(method: Callable[[Any], Coroutine[Any, Any, None]]) -> Callable[[Any], None]:
    """For what gives up a session or a lock. If that is interrupted, nothing stays that is kept alive."""

    @functools.wraps(method)
    def call(self: Any, /) -> None:
        Job(lambda: method(self._aio), self._aio._abandon).clean_up()

    return call


def _iterating(
    method: Callable[Concatenate[Any, P], AsyncGenerator[T, None]],
    in_pages: Callable[Concatenate[Any, P], AsyncGenerator[list[T], None]],
) -> Callable[Concatenate[Any, P], Generator[T, None, None]]:
    """Takes the name and the documentation of `method`, and the values from `in_pages`."""

    @functools.wraps(method)
    def iterate(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> Generator[T, None, None]:
        pages = in_pages(self._aio, *args, **kwargs)  # its loop closes it once this generator has let go of it

        async def step() -> list[T] | None:
            return await anext(pages, None)

        while (page := Job(step).result()) is not None:
            yield from self._aio._scopes.values_of(page)

    return iterate


def _wrapping(method: Callable[Concatenate[Any, P], Any], wrapper: Callable[[Any], T]) -> Callable[Concatenate[Any, P], T]:
    @functools.wraps(method)
    def make(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return wrapper(method(self._aio, *args, **kwargs))

    return make


class _Context:
    """A session or a lock in a `with` statement: see _closing."""

    _aio: Any

    def __enter__(self) -> Self:
        Job(self._aio.__aenter__, self._aio._abandon).result()
        return self

    def __exit__(self, *exception: object) -> None:
        Job(lambda: self._aio.__aexit__(*exception), self._aio._abandon).clean_up()


class Session(_Context):
    __doc__ = aio.Session.__doc__

    def __init__(self, session: aio.Session) -> None:
        self._aio: aio.Session = session

    @property
    def alive(self) -> bool:
        """False once the session has ended, or may have."""
        return self._aio.alive

    propose = _request(aio.Session.propose)
    wait_ended = _blocking(aio.Session.wait_ended)
    close = _closing(aio.Session.close)


class Batch(Events):
    __doc__ = Events.__doc__

    def __init__(self, batch: aio.Batch) -> None:
        super().__init__(batch.events, batch.previous)
        self._aio = batch

    @property
    def active(self) -> bool:
        """False after the loop, and once this process has learned that it is no longer the active one."""
        return self._aio.active

    ack = _blocking(aio.Batch.ack)


class Group:
    __doc__ = aio.Group.__doc__

    def __init__(self, group: aio.Group) -> None:
        self._aio = group

    propose = _request(aio.Group.propose)
    query = _request(aio.Group.query)
    events = _iterating(aio.Group.events, aio.Group._event_pages)
    session = _wrapping(aio.Group.session, Session)
    create_consumer = _blocking(aio.Group.create_consumer)
    consumers = _blocking(aio.Group.consumers)
    delete_consumer = _blocking(aio.Group.delete_consumer)
    skip_events = _blocking(aio.Group.skip_events)
    resume_consumer = _blocking(aio.Group.resume_consumer)

    def consume(
        self,
        consumer: str,
        *,
        position: Callable[[], str | None] | None = None,
        undo: Callable[[str, str], object] | None = None,
        max_events: int = 0,
        max_bytes: int = 0,
        lease: float = 10,
    ) -> Generator[Batch, None, None]:
        """Yields a consumer's events, like `diarchy.aio.Group.consume`. `position` and `undo` run in the caller's thread."""
        run = Run(self._aio._scopes, self._aio._name, consumer, max_events, max_bytes, lease)
        if undo:
            run.handle_rewinds(position is not None)
        try:
            while True:
                if batch := Job(run.next).result():
                    yield Batch(batch)
                else:
                    back = Job(functools.partial(run.start_after, position() if position else None)).result()
                    if back and undo:
                        undo(*back)
        finally:
            if not run.is_inherited:
                Job(run.close, run.abandon).clean_up()

    def typed(
        self,
        method: Callable[Concatenate[Any, P], T],
        *,
        session: Session | None = None,
        timeout: float | None = None,
        wait: float | None = None,
        consistency: Consistency = "linearizable",
        after: Token | None = None,
        idempotency_key: str | None = None,
    ) -> Callable[P, T]:
        """A function that calls a method of the machine's own class, such as Store.add. See `diarchy.aio.Group.typed`."""
        in_session = session._aio if session else None
        call = self._aio.typed(
            method,
            session=in_session,
            timeout=timeout,
            wait=wait,
            consistency=consistency,
            after=after,
            idempotency_key=idempotency_key,
        )
        return lambda *args, **kwargs: _lone.run(call, *args, **kwargs)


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

    def acquire(self) -> None:
        """Waits for the lock, and asks again if its session ends meanwhile. After an exception nothing is held or asked for."""
        self.__enter__()

    release = _closing(aio.Lock.release)
    wait_lost = _blocking(aio.Lock.wait_lost)


class KV:
    __doc__ = aio.KV.__doc__

    def __init__(self, kv: aio.KV) -> None:
        self._aio = kv

    get = _request(aio.KV.get)
    items = _iterating(aio.KV.items, aio.KV._item_pages)
    put = _request(aio.KV.put)
    delete = _request(aio.KV.delete)
    add = _request(aio.KV.add)
    append = _request(aio.KV.append)
    transact = _request(aio.KV.transact)
    watch = _iterating(aio.KV.watch, aio.KV._change_pages)
    lock = _wrapping(aio.KV.lock, Lock)

    def put_in_session(self, session: Session, key: str, value: str | bytes, *, timeout: float | None = None) -> Outcome:
        """Sets a key that is deleted when the session ends."""
        return _lone.run(self._aio.put_in_session, session._aio, key, value, timeout=timeout)


class Client:
    """A client of one cluster, for any number of threads. The arguments are those of `diarchy.aio.Client`."""

    def __init__(
        self,
        *addresses: str | Iterable[str],
        token: str | None = None,
        tls: TLS | None = None,
        timeout: float = 10,
        dead_after: float = 1,
        zone: str | None = None,
    ) -> None:
        self._aio = _lone.Client(*addresses, token=token, tls=tls, timeout=timeout, dead_after=dead_after, zone=zone)

    @classmethod
    def from_env(
        cls,
        *,
        token: str | None = None,
        tls: TLS | None = None,
        timeout: float = 10,
        dead_after: float = 1,
        zone: str | None = None,
    ) -> Self:
        """A client with the command line's variables, such as DIARCHY_ADDR. The arguments that are given come first."""
        addresses, token, tls = read_environment(token, tls)
        return cls(addresses, token=token, tls=tls, timeout=timeout, dead_after=dead_after, zone=zone)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    group = _wrapping(aio.Client.group, Group)
    kv = _wrapping(aio.Client.kv, KV)
    create_group_from = _blocking(aio.Client.create_group_from)

    def close(self) -> None:
        """Closes all sessions, and so releases all locks. Requests that are under way fail."""
        Job(self._aio.close).clean_up()
        if not sys.is_finalizing():
            _forks.prepare_unannounced_fork()
