"""Named timers in the group's time."""

import heapq
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Generic, TypeVar

from .._values import EPOCH
from ._entry import current, executing

T = TypeVar("T")

_MICROSECOND = timedelta(microseconds=1)
TIME_MAX = (1 << 63) - 1


def time_of(when: timedelta | datetime) -> int:
    """A timer's time in Unix nanoseconds."""
    if not isinstance(when, timedelta | datetime):
        raise TypeError(f"a timer needs a timedelta or a datetime, not {when!r:.40}: write timedelta(seconds=1) or the like")
    start, span = (0, when - EPOCH) if isinstance(when, datetime) else (current().time, when)
    return min(max(start + span // _MICROSECOND * 1000, 1), TIME_MAX)


def note_set(key: str, at: int) -> None:
    if (entry := executing.get()) is not None and at <= entry.time:
        entry._overdue.add(key)


@dataclass
class Late:
    """What the node says of timers that can be late. Unless they `wait`, they are ordinary ones."""

    wait: bool = False
    fire: int = 0  # so many may still fire in this tick


class Timers(Generic[T]):
    """One field of a machine may have this type. Machine.on_timer gets them by time, and then by key."""

    def __init__(self, timers: Iterable[tuple[int, str, T]] = ()) -> None:
        self._set = {key: (at, value) for at, key, value in timers}
        self._compact()
        for at, key in self._heap:
            note_set(key, at)

    def set(self, key: str, when: timedelta | datetime, value: T) -> None:
        """Sets or replaces a timer. A timedelta counts from the entry's time."""
        at = time_of(when)
        note_set(key, at)
        self._set[key] = at, value
        heapq.heappush(self._heap, (at, key))
        if len(self._heap) > 2 * len(self._set) + 64:
            self._compact()

    def cancel(self, key: str) -> bool:
        """Removes a timer, and says whether it was set."""
        return self._set.pop(key, None) is not None

    def __contains__(self, key: str) -> bool:
        return key in self._set

    def __len__(self) -> int:
        return len(self._set)

    def __iter__(self) -> Iterator[tuple[int, str, T]]:
        """The time in Unix nanoseconds, the key and the value of each timer, in the order in which they fire."""
        return iter(sorted((at, key, value) for key, (at, value) in self._set.items()))

    def _compact(self) -> None:
        """The heap keeps cancelled and replaced timers until now, or until they are its first."""
        self._heap = sorted((at, key) for key, (at, _) in self._set.items())

    def _due(self) -> int:
        while self._heap:
            at, key = self._heap[0]
            if key in self._set and self._set[key][0] == at:
                return at
            heapq.heappop(self._heap)
        return 0

    def _pop(self) -> tuple[int, str, T]:
        """Removes the timer that _due has just found."""
        at, key = heapq.heappop(self._heap)
        return at, key, self._set.pop(key)[1]
