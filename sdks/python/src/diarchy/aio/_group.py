"""Commands, queries and events of any machine."""

import functools
import time
from collections.abc import AsyncGenerator, Callable, Coroutine
from typing import Any, Concatenate, ParamSpec, TypeVar

from .._errors import Error, Happened, Refused, query_refusal
from .._pb import diarchy_pb2 as pb
from .._values import Consistency, Event, Result, Token, to_bytes, to_datetime, to_text
from ._consumers import Consumers
from ._idempotency import check_key
from ._link import Link
from ._retry import Attempts
from ._scope import Scope, Scopes
from ._session import LoneCommand, Session, token_of

P = ParamSpec("P")
T = TypeVar("T")


class Group(Consumers):
    """One replicated machine. Commands and queries are bytes, text, or anything else as JSON. Times are in seconds."""

    _session_class = Session

    def __init__(self, name: str, scopes: Scopes) -> None:
        self._name, self._scopes = name, scopes

    def session(self, ttl: float | None = None) -> Session:
        """A caller of its own. With `ttl` the client keeps it alive, and the group ends it that long after the client's death."""
        return self._session_class(self._name, ttl, self._scopes)

    def _owns(self, session: Session) -> bool:
        return session._group == self._name and session._scopes is self._scopes

    def _follow(self, read: Callable[[Link], AsyncGenerator[list[T], None]]) -> AsyncGenerator[list[T], None]:
        return self._scopes.iterate(lambda scope: Attempts(scope.route(self._name), None).follow(read))

    async def propose(
        self, command: object, *, timeout: float | None = None, wait: float | None = None, idempotency_key: str | None = None
    ) -> Result:
        """Executes a command exactly once, or raises an Error that says whether it has happened.

        `timeout` limits the time until it is executed. If the machine answers later, the call is given up after `wait`.
        With `idempotency_key`, any process can repeat the same command, and gets the first result or refusal.
        """
        return await self._command(to_bytes(command), check_key(idempotency_key), timeout, wait)

    def _command(self, data: bytes, key: str, timeout: float | None, wait: float | None) -> Coroutine[Any, Any, Result]:
        return self._scopes.run(lambda scope: self._propose(scope, data, key, timeout, wait))

    async def _propose(
        self, scope: Scope, command: bytes, key: str, timeout: float | None, wait: float | None, begun: LoneCommand | None = None
    ) -> Result:
        if begun:
            timeout = begun.attempts.left
        deadline = time.monotonic() + (scope.cluster.timeout if timeout is None else timeout)
        in_doubt = False  # an attempt in an earlier session may have executed the command
        while True:
            try:
                session = begun.session if begun else scope.implicit_session(self._name)
                return await session._propose(command, key, deadline - time.monotonic(), wait, begun)
            except Error as error:
                begun = None
                is_safe = error.happened is Happened.NO or (key and error.happened is Happened.MAYBE)
                if error.code == "session_expired" and is_safe:
                    in_doubt |= error.happened is Happened.MAYBE
                elif in_doubt and error.happened is Happened.NO and not isinstance(error, Refused):
                    raise Error(error.message, error.code, Happened.MAYBE, error.index) from None
                else:
                    raise

    async def query(
        self,
        query: object = b"",
        *,
        consistency: Consistency = "linearizable",
        after: Token | None = None,
        timeout: float | None = None,
    ) -> Result:
        """Reads the state, which is at least as new as `after`. Raises Refused if the machine refuses the query."""
        request = pb.QueryRequest(group=self._name, data=to_bytes(query), consistency=_level(consistency), after=_token(after))
        try:
            answer = await self._query(request, timeout)
        except Error as error:
            if refusal := query_refusal(error):
                raise refusal from None
            raise
        return Result(answer.value, token_of(answer))

    def _query(self, request: Any, timeout: float | None) -> Coroutine[Any, Any, Any]:
        return self._scopes.run(lambda scope: Attempts(scope.route(self._name), timeout).query(request))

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
    ) -> Callable[P, Coroutine[Any, Any, T]]:
        """A function that calls a method of the machine's own class, such as Store.add, and has its arguments and its answer.

        A command is sent as by `propose`, in the given session if there is one, and a query as by `query`.
        An `idempotency_key` is for one command, so make a function for each.
        """
        from ..plugin._signature import signature_of  # the class has imported that package, which other clients do without

        signature = signature_of(method)
        if session and not self._owns(session):
            raise ValueError("the session belongs to another group or client")

        async def call(*args: P.args, **kwargs: P.kwargs) -> T:
            data = signature.write(args, kwargs)
            if signature.kind == "query":
                result = await self.query(data, consistency=consistency, after=after, timeout=timeout)
            else:
                result = await (session or self).propose(data, timeout=timeout, wait=wait, idempotency_key=idempotency_key)
            try:
                answer: T = signature.read(result.value)
            except ValueError as misfit:
                message = f"the answer to {signature.name} is not of the type that this class declares: {misfit}"
                happened = Happened.NO if signature.kind == "query" else Happened.YES
                raise Error(message, "invalid", happened, result.token.number) from None
            return answer

        return call

    def events(
        self, topic: str, *, prefix: bool = False, after: str | Token | None = None, progress: bool = False
    ) -> AsyncGenerator[Event, None]:
        """Yields a topic's events in order, without gaps or repeats when nodes fail.

        They begin after an event's position, after a result's token, or else with the iteration. If you store
        positions, ask for `progress`, or that of a quiet topic becomes too old.
        """
        return self._scopes.flatten(self._event_pages(topic, prefix=prefix, after=after, progress=progress))

    def _event_pages(
        self, topic: str, *, prefix: bool = False, after: str | Token | None = None, progress: bool = False
    ) -> AsyncGenerator[list[Event], None]:
        start = {"after": after} if isinstance(after, str) else {"after_command": _token(after)}
        request = pb.EventsRequest(group=self._name, topic=to_bytes(topic), prefix=prefix, **start)

        async def read(link: Link) -> AsyncGenerator[list[Event], None]:
            with link.call("Events", request) as call:
                while True:
                    page = await link.receive(call.read())
                    request.after = page.position
                    request.ClearField("after_command")
                    events = [Event(e.position, to_text(e.topic), e.data, to_datetime(e.time), e.error) for e in page.events]
                    yield [Event(page.position, progress=True)] if progress and not events else events

        return self._follow(read)


@functools.cache
def _level(consistency: Consistency) -> Any:
    return pb.Consistency.Value(f"CONSISTENCY_{consistency.upper()}")


def _token(token: Token | None) -> Any:
    return token and pb.Token(history=token.history, number=token.number)
