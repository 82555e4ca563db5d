"""What durable consumers deliver, in both clients."""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from ._errors import Error


@dataclass(frozen=True)
class ConsumedEvent:
    """An event, with an id that no other has. The ids of a group sort like its events."""

    id: str
    topic: str
    data: bytes
    time: datetime
    oversized: bool = False  # there is no data, because it was over the group's limits.result_bytes

    def json(self) -> Any:
        if self.oversized:
            raise Error(f"event {self.id} has no data: it was over the group's limits.result_bytes", "too_large")
        return json.loads(self.data)


@dataclass(frozen=True)
class Consumer:
    """A durable consumer. Its backlog has the events after `position`, through `newest`."""

    name: str
    topic: str
    prefix: bool
    events: int
    bytes: int
    age: float  # of the oldest event, in seconds
    position: str
    newest: str
    process: str  # the active one, or ""
    rewound: bool  # a restore, revert or recovery has stopped it
    survived: str  # its last event that the latest of these has kept
    needs_rebuild: bool  # it is rewound, and its destination lacks events that cannot be delivered again
    oldest: str = ""  # the id of the backlog's first event; "" if it has none, or if a node's release does not report it


class Events:
    """One or more successive events of a consumer.

    `previous` is the position that the sink's store should have ("" at first), and `last` is the one after these events.
    To fence a replaced process, commit only if the stored position equals `previous`.
    """

    def __init__(self, events: tuple[ConsumedEvent, ...], previous: str) -> None:
        self.events = events
        self.previous = previous
        self.last = events[-1].id

    def __iter__(self) -> Iterator[ConsumedEvent]:
        return iter(self.events)

    def __len__(self) -> int:
        return len(self.events)

    def __getitem__(self, index: int) -> ConsumedEvent:
        return self.events[index]
