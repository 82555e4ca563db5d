"""What a machine gets in place of a clock, unique ids and random numbers."""

import functools
import hashlib
import struct
from contextvars import ContextVar
from dataclasses import dataclass
from datetime import datetime
from random import Random
from uuid import UUID

from .._errors import OVER_QUOTA, Refused
from .._values import to_datetime
from ._random import SeededRandom


@dataclass
class _Ids:
    """How many ids a step has made, and its latest timer, which tells apart ticks that have the same time."""

    count: int = 0
    timer_key: str = ""
    timer_at: int = 0


@dataclass
class Entry:
    """The command, tick or query that is being executed. A tick has only a time, in Unix nanoseconds.

    `caller` identifies the client's session, and is 0 without one. `caller_name` is from the access rules.
    """

    index: int = 0
    time: int = 0
    data: bytes = b""
    quota: int = 0
    caller: int = 0
    caller_name: str = ""
    _seed = b""  # the group's secret, if it has one. It is no field, so it is never printed or stored

    @property
    def when(self) -> datetime:
        """The time, in UTC."""
        return to_datetime(self.time)

    def new_id(self) -> UUID:
        """A new UUID of version 7 at each call, the same as in Go. It has the group's time, and 62 random bits."""
        ids = self._ids
        ids.count += 1
        seed = self._seed + struct.pack(">QqQq", self.index, self.time, ids.count, ids.timer_at)
        digest = hashlib.sha256(seed + ids.timer_key.encode(errors="surrogatepass")).digest()
        return self._uuid(int.from_bytes(digest[:8]) % (1 << 62))

    @property
    def id(self) -> UUID:
        """Deprecated: it is the same at each use in a command or tick. Use `new_id`, in a new version of the machine."""
        return self._uuid(self.index)

    def _uuid(self, bits: int) -> UUID:
        milliseconds, rest = divmod(self.time, 10**6)
        return UUID(int=(milliseconds << 16 | 7 << 12 | (rest << 12) // 10**6) << 64 | 2 << 62 | bits)

    @functools.cached_property
    def _ids(self) -> _Ids:
        return _Ids()

    def _enter_timer(self, key: str, at: int) -> None:
        self._ids.timer_key, self._ids.timer_at = key, at

    @functools.cached_property
    def random(self) -> Random:
        """Numbers that follow from the index, the time and the group's secret seed. A query has no seed."""
        if self._seed:
            return SeededRandom(self._seed + struct.pack(">Qq", self.index, self.time))
        return Random(self.index << 64 | self.time)

    @functools.cached_property
    def _seeds(self) -> Random:
        """For Random() without a seed. Libraries make one at their first use in a process, which must not advance `random`."""
        if self._seed:
            return SeededRandom(self._seed + struct.pack(">Qq", self.index, self.time) + b"seeds")
        return Random(1 << 128 | self.index << 64 | self.time)

    @functools.cached_property
    def _overdue(self) -> set[str]:
        """The keys of the timers that this step has set for its own time, or earlier. To fire them is no progress."""
        return set()

    def check_quota(self, size: int, after: int) -> None:
        """Raises Refused if the state may not grow from one size to the other. Call it before you change anything."""
        if self.quota and after > max(self.quota, size):
            raise Refused(
                f"{OVER_QUOTA} the state would grow from {size} to {after} bytes, and the quota is {self.quota}; "
                "nothing was changed: delete data, or raise the quota with 'diarchy group quota'"
            )


executing = ContextVar[Entry | None]("executing", default=None)


def current() -> Entry:
    if (entry := executing.get()) is None:
        raise RuntimeError("there is an entry only in a command, query, timer or notice; in a test, use Replica.propose")
    return entry
