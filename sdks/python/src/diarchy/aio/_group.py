"""Commands, queries and events of any machine."""

from collections.abc import AsyncGenerator, Callable, Coroutine
from typing import Any, Concatenate, ParamSpec, TypeVar

from .._errors import Error, Happened, query_refusal
from .._pb import diarchy_pb2 as pb
from .._values import Consistency, Event, Result, Token, to_bytes, to_datetime, to_text
from ._link import Link
from ._retry import Attempts, Route
from ._session import Session

P = ParamSpec("P")
T = TypeVar("T")


class Group:
    """One replicated machine. Commands and queries are bytes, text, or anything else as JSON. Times are in seconds."""

    def __init__(self, route: Route, unclosed: set[Session]) -> None:
        self._route, self._unclosed = route, unclosed
        self._session = self.session()

    def session(self, ttl: float | None = None) -> Session:
        """A caller of its own. With `ttl` the client keeps it alive, and the group ends it that long after the client's death."""
        return Session(self._route, ttl, self._unclosed)

    async def propose(self, command: object, *, timeout: float | None = None, wait: float | None = None) -> Result:
        """Executes a command exactly once, or raises an Error that says whether it has happened.

        `timeout` limits the time until it is executed. If the machine answers later, the call is given up after `wait`.
        """
        limit = Attempts(self._route, timeout)
        while True:
            if not self._session.alive:
                self._session = self.session()
            try:
                return await self._session.propose(command, timeout=limit.left, wait=wait)
            except Error as error:
                if error.code != "session_expired" or error.happened is not Happened.NO:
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
        level = pb.Consistency.Value(f"CONSISTENCY_{consistency.upper()}")
        request = pb.QueryRequest(group=self._route.group, data=to_bytes(query), consistency=level, after=_token(after))
        try:
            answer = await Attempts(self._route, timeout).ask("Query", request)
        except Error as error:
            if refusal := query_refusal(error):
                raise refusal from None
            raise
        return Result(answer.value, Token(answer.token.history, answer.token.number))

    def typed(
        self,
        method: Callable[Concatenate[Any, P], T],
        *,
        session: Session | None = None,
        timeout: float | None = None,
        wait: float | None = None,
        consistency: Consistency = "linearizable",
        after: Token | None = None,
    ) -> Callable[P, Coroutine[Any, Any, T]]:
        """A function that calls a method of the machine's own class, such as Store.add, and has its arguments and its answer.

        A command is sent as by `propose`, in the given session if there is one, and a query as by `query`.
        """
        from ..plugin._signature import signature_of  # the class has imported that package, which other clients do without

        signature = signature_of(method)
        if session and session._route is not self._route:
            raise ValueError("the session belongs to another group or client")

        async def call(*args: P.args, **kwargs: P.kwargs) -> T:
            data = signature.write(args, kwargs)
            if signature.kind == "query":
                result = await self.query(data, consistency=consistency, after=after, timeout=timeout)
            else:
                result = await (session or self).propose(data, timeout=timeout, wait=wait)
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
        start = {"after": after} if isinstance(after, str) else {"after_command": _token(after)}
        request = pb.EventsRequest(group=self._route.group, topic=to_bytes(topic), prefix=prefix, **start)

        async def read(link: Link) -> AsyncGenerator[list[Event], None]:
            with link.call("Events", request) as call:
                while True:
                    page = await link.receive(call.read())
                    request.after = page.position
                    request.ClearField("after_command")
                    events = [Event(e.position, to_text(e.topic), e.data, to_datetime(e.time), e.error) for e in page.events]
                    yield [Event(page.position, progress=True)] if progress and not events else events

        return Attempts(self._route, None).follow(read)


def _token(token: Token | None) -> Any:
    return token and pb.Token(history=token.history, number=token.number)
