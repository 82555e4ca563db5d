"""Keeps a lone request of the blocking client in its caller's thread. Crossing threads would cost more than all the rest.

That thread makes only the first attempt, and only if a connection and the session are ready. For anything but a final result
the event loop takes over, so retries and sessions have one implementation.

Outside that loop, `propose` and `query` of these classes block, and never suspend. So they need no loop, and neither do the
coroutines that await only them.
"""

from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from . import _background, aio
from ._job import Job, check_thread
from ._values import Result
from .aio._idempotency import KEYS_FEATURE
from .aio._link import Link
from .aio._retry import Attempts
from .aio._session import LoneCommand, result_of

T = TypeVar("T")


def run(work: Callable[..., Coroutine[Any, Any, T]], /, *args: Any, **kwargs: Any) -> T:
    """Runs such a coroutine in this thread."""
    check_thread()
    try:
        work(*args, **kwargs).send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise AssertionError(f"{work} needs an event loop")


class Session(aio.Session):
    async def _command(self, data: bytes, key: str, timeout: float | None, wait: float | None) -> Result:
        async def in_loop(begun: LoneCommand | None) -> Result:
            return await self._run(lambda: self._propose(data, key, timeout, wait, begun))

        return await in_loop(None) if _background.is_current() else _propose(self, data, key, timeout, in_loop)


class Group(aio.Group):
    _session_class = Session

    async def _command(self, data: bytes, key: str, timeout: float | None, wait: float | None) -> Result:
        async def in_loop(begun: LoneCommand | None) -> Result:
            return await self._scopes.run(lambda scope: self._propose(scope, data, key, timeout, wait, begun))

        if _background.is_current():
            return await in_loop(None)
        scope = self._scopes.background()
        return _propose(scope.last_implicit_session(self._name) if scope else None, data, key, timeout, in_loop)

    async def _query(self, request: Any, timeout: float | None) -> Any:
        if _background.is_current():
            return await super()._query(request, timeout)
        if (scope := self._scopes.background()) is None:
            return Job(lambda: self._query(request, timeout)).result()
        attempts = Attempts(scope.route(self._name), timeout)
        link = attempts.direct_link_for_query(request)
        answer = attempts.ask_directly(link, "Query", request) if link else None
        return answer or Job(lambda: attempts.query(request)).result()


class Client(aio.Client):
    _group_class = Group

    def __init__(self, *addresses: Any, **options: Any) -> None:
        super().__init__(*addresses, **options)
        self._scopes.settings.is_blocking = True


def _propose(
    session: aio.Session | None,
    data: bytes,
    key: str,
    timeout: float | None,
    in_loop: Callable[[LoneCommand | None], Coroutine[Any, Any, Result]],
) -> Result:
    link = _link_for(session, key) if session else None
    if not session or not link:
        return Job(lambda: in_loop(None)).result()
    window = session._window
    seq = window.oldest
    request = session._request(seq, data, key)
    request.acked_below = seq
    command = LoneCommand(session, Attempts(session._route, timeout, writes=True, keyed=bool(key)), request)
    try:
        if not window.claim(seq, command):
            return Job(lambda: in_loop(None)).result()
        if (answer := command.attempts.ask_directly(link, "Propose", request)) is None:
            return Job(lambda: in_loop(command)).result()
        if window.leave_alone(seq):
            _background.loop().call_soon_threadsafe(window.advance)
    except BaseException:
        _background.loop().call_soon_threadsafe(session._recover, command)
        raise
    return result_of(answer, answer)


def _link_for(session: aio.Session, key: str) -> Link | None:
    """The link on which the session can send a command right now."""
    if not session._window.is_empty or not session._opened or not session.alive:
        return None
    cluster = session._route.cluster
    link = cluster.direct_link(session._route.address)
    return None if session._is_retired or (key and KEYS_FEATURE not in cluster.features) else link
