"""The methods of a group for its durable consumers."""

import inspect
from collections.abc import AsyncGenerator, Awaitable, Callable
from typing import Any

from .._consumed import Consumer
from .._errors import Error, Happened
from .._pb import diarchy_pb2 as pb
from ._consuming import Batch, Run, typed_error
from ._retry import Attempts
from ._scope import Scopes


class Consumers:
    """A base of Group."""

    _name: str
    _scopes: Scopes

    async def consume(
        self,
        consumer: str,
        *,
        position: Callable[[], Awaitable[str | None] | str | None] | None = None,
        undo: Callable[[str, str], object] | None = None,
        max_events: int = 0,
        max_bytes: int = 0,
        lease: float = 10,
    ) -> AsyncGenerator[Batch, None]:
        """Yields a consumer's events, in order and at least once. A batch that is not acknowledged comes again, in halves.

        Of all loops over one consumer, one is active. Another takes over when it ends, or `lease` seconds after its death.
        `position` returns the id of the last event in the sink's own store, if that has one. It is called whenever this
        process has become active, and after each batch that was not acknowledged.

        It outlasts outages, and raises ConsumerRewound after a restore, revert or recovery. With `undo(previous, last)`, it
        continues instead. In one transaction, that must change the stored position from `previous` back to `last`, and undo the
        events after `last`. As with a batch, it must do nothing if the position is not `previous`.
        """
        run = Run(self._scopes, self._name, consumer, max_events, max_bytes, lease)
        if undo:
            run.handle_rewinds(position is not None)
        try:
            while True:
                if batch := await run.next():
                    yield batch
                else:
                    stored = position() if position else None
                    back = await run.start_after(await stored if inspect.isawaitable(stored) else stored)
                    if back and undo and inspect.isawaitable(undoing := undo(*back)):
                        await undoing
        finally:
            if not run.is_inherited:
                await run.close()

    async def create_consumer(self, name: str, *, topic: str = "", prefix: bool = False, timeout: float | None = None) -> None:
        """Makes the group keep the topic's events, or all, until they are acknowledged. This may be repeated.

        When the group's backlog is full, commands fail with the code "no_room".
        """
        await self._change_consumer(
            "CreateConsumer", pb.CreateConsumerRequest(consumer=name, topic=topic, prefix=prefix), timeout
        )

    async def consumers(self, *, timeout: float | None = None) -> list[Consumer]:
        """The group's consumers and their backlogs, sorted by name."""
        request = pb.ListConsumersRequest(group=self._name)
        answer = await self._scopes.run(lambda scope: Attempts(scope.route(self._name), timeout).ask("ListConsumers", request))
        return [
            Consumer(
                name=c.name,
                topic=c.topic,
                prefix=c.prefix,
                events=c.events,
                bytes=c.bytes,
                age=c.age / 1e9,
                position=c.position,
                newest=c.newest,
                process=c.process,
                rewound=c.rewound,
                survived=c.survived,
                needs_rebuild=c.needs_rebuild,
                oldest=c.oldest,
            )
            for c in answer.consumers
        ]

    async def delete_consumer(self, name: str, *, timeout: float | None = None) -> None:
        """Deletes a consumer and its backlog."""
        try:
            await self._change_consumer("DeleteConsumer", pb.DeleteConsumerRequest(consumer=name), timeout)
        except Error as error:
            if error.code != "no_such_consumer" or error.happened is Happened.NO:  # else an earlier attempt's response was lost
                raise

    async def skip_events(self, consumer: str, through: str, *, timeout: float | None = None) -> None:
        """Drops a consumer's events without delivering them, up to and including the one with this id."""
        await self._change_consumer("SkipEvents", pb.SkipEventsRequest(consumer=consumer, through=through), timeout)

    async def resume_consumer(self, name: str, last_event: str = "", *, timeout: float | None = None) -> None:
        """Lets a consumer continue after ConsumerRewound. With its `last_event`, a further restore cannot go unnoticed."""
        await self._change_consumer("ResumeConsumer", pb.ResumeConsumerRequest(consumer=name, last_event=last_event), timeout)

    async def _change_consumer(self, method: str, request: Any, timeout: float | None) -> None:
        request.group = self._name
        try:
            await self._scopes.run(lambda scope: Attempts(scope.route(self._name), timeout, writes=True).ask(method, request))
        except Error as error:
            raise typed_error(error) from None
