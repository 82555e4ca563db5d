"""Timers and waiting calls, as rows. Their methods are those of Timers and Calls."""

import json
from collections.abc import Callable, Iterator
from datetime import datetime, timedelta
from typing import Any, NoReturn

from ..._errors import LATER, Refused
from .._calls import ALL_CALLERS_ENDED, CALL_GIVEN_UP, CALLER_ENDED, Call, Notice, waiting_call
from .._codec import Converter
from .._timers import TIME_MAX, note_set, time_of
from . import rules
from .connection import Guard

_RETRY_SECONDS_MAX = 3600

# A timer that can be late is a row like any other, whose value begins with a space. So a library that knows no late timers
# fires it as an ordinary one. The index finds an ordinary timer behind any number of late ones.
_LATE_MARK = " "
_IS_PUNCTUAL = "substr(value, 1, 1) <> ' '"
_INDEX_PUNCTUAL = f"create index if not exists diarchy_timers_punctual on diarchy_timers (at, key) where {_IS_PUNCTUAL};"

# The number of failing timers is in a table of the connection, where it is rolled back with the rows.
_WATCH_FAILING = (
    "create temp table if not exists diarchy_failing as select count(*) timers from main.diarchy_timers where failures > 0",
    "create temp trigger if not exists diarchy_fails after update of failures on main.diarchy_timers when old.failures = 0"
    " begin update diarchy_failing set timers = timers + 1; end",
    "create temp trigger if not exists diarchy_mends after delete on main.diarchy_timers when old.failures > 0"
    " begin update diarchy_failing set timers = timers - 1; end",
)

Row = tuple[str, int, str, int]  # a timer's key, its time, its value's JSON, and its failures

_json = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False, allow_nan=False).encode


def writable(guard: Guard) -> Guard:
    if guard.access is rules.Access.READ:
        raise rules.Forbidden(rules.READ_ONLY)
    return guard


class SqlTimers:
    """Machine.on_timer gets them by time, and then by key. A value has the type of that method's parameter."""

    def __init__(self, guard: Callable[[], Guard], convert: Converter | None) -> None:
        self._guard, self._convert = guard, convert
        self._next: int | None = None  # what _due has found. Only asked between steps, so no rollback can outdate it
        self._failing = 0  # found with it
        self._watched: Guard | None = None  # the connection that counts failing timers
        # The batch has set a late timer. The index is made only at its end, because after a change of the schema a rollback
        # ends all open statements, and that would show how commands are divided into batches.
        self._wants_index = False

    def set(self, key: str, when: timedelta | datetime, value: Any = None, *, late: bool = False) -> None:
        """Sets or replaces a timer. A timedelta counts from the entry's time.

        With `late`, commands of a later time may come before it, so they need not wait when many are due at once.
        """
        if self._convert is None:
            raise TypeError("for timers, the machine needs on_timer")
        if not isinstance(key, str):
            raise TypeError(f"a timer's key is a string, not {key!r:.40}")
        at, text = time_of(when), (_LATE_MARK if late else "") + _json(self._convert(value, set()))
        self._next = None
        guard = writable(self._guard())
        guard.own("replace into diarchy_timers values (?, ?, ?, 0)", (key, at, text))
        note_set(key, at)
        if late and guard.access is rules.Access.MIGRATE:  # an import is in no batch
            guard.own(_INDEX_PUNCTUAL)
        elif late:
            self._wants_index = True

    def cancel(self, key: str) -> bool:
        """Removes a timer, and says whether it was set."""
        self._next = None
        return bool(writable(self._guard()).own("delete from diarchy_timers where key = ? returning 1", (key,)))

    def __contains__(self, key: str) -> bool:
        return bool(self._guard().own("select 1 from diarchy_timers where key = ?", (key,)))

    def __len__(self) -> int:
        return int(self._guard().own("select count(*) from diarchy_timers")[0][0])

    def __iter__(self) -> Iterator[tuple[int, str, Any]]:
        """The time in Unix nanoseconds, the key and the value of each timer, in the order in which they fire."""
        rows = self._guard().own("select at, key, value from diarchy_timers order by at, key")
        return ((at, key, self._value(text)) for at, key, text in rows)

    def _value(self, text: str) -> Any:
        return self._convert(json.loads(text), None) if self._convert else json.loads(text)

    def _due(self, writer: Guard) -> int:
        """It is asked before a batch's first step, so a new connection is in no transaction yet."""
        if self._convert is None:
            return 0
        if writer is not self._watched:
            for statement in _WATCH_FAILING:
                writer.own(statement)
            self._watched, self._next = writer, None
        if self._next is None:
            both = "select (select coalesce(min(at), 0) from diarchy_timers), timers from diarchy_failing"
            self._next, self._failing = writer.own(both)[0]
        return self._next

    def _index(self, writer: Guard) -> None:
        """Ends a batch."""
        if self._wants_index:
            self._wants_index = False
            writer.own(_INDEX_PUNCTUAL)

    def _put_off(self, key: str, failures: int, now: int) -> int:
        """Counts one more failure, and returns the seconds until the next attempt."""
        seconds = min(1 << min(failures, 12), _RETRY_SECONDS_MAX)
        self._next = None
        row = min(now + seconds * 10**9, TIME_MAX), failures + 1, key
        self._guard().own("update diarchy_timers set at = ?, failures = ? where key = ?", row)
        return seconds


def first_timer(writer: Guard) -> Row:
    row: Row = writer.own("select key, at, value, failures from diarchy_timers order by at, key limit 1")[0]
    return row


def first_punctual_timer(writer: Guard, now: int) -> Row | None:
    """The first that is due, and cannot be late."""
    sql = f"select key, at, value, failures from diarchy_timers where at <= ? and {_IS_PUNCTUAL} order by at, key limit 1"
    return next(iter(writer.own(sql, (now,))), None)


class Later(Refused):
    """Ends a command that waits in a queue."""

    def __init__(self, queue: str) -> None:
        super().__init__(LATER)
        self.queue = queue


class SqlCalls:
    """A queue of waiting commands. It loses by itself those for which nobody waits, and those that are answered."""

    def __init__(self, guard: Callable[[], Guard], name: str) -> None:
        self._guard, self._name = guard, name

    def wait(self) -> NoReturn:
        """Ends the present command without an answer, and adds it to the queue. What it has changed stays."""
        writable(self._guard())
        waiting_call()
        raise Later(self._name)

    def pop(self) -> Call:
        """Removes the oldest call, for Machine.answer."""
        oldest = "select min(call) from diarchy_calls where queue = ?"
        pop = f"update diarchy_calls set queue = null where call = ({oldest}) returning call, caller"
        if not (rows := writable(self._guard()).own(pop, (self._name,))):
            raise IndexError("no call waits in this queue")
        return Call(*rows[0])

    def add(self, call: Call) -> None:
        """Puts a call that waits into this queue, by its age: one that was popped, or one of the state in `import_state`."""
        add_call(writable(self._guard()), call, self._name)

    def __bool__(self) -> bool:
        return bool(self._guard().own("select 1 from diarchy_calls where queue = ? limit 1", (self._name,)))

    def __len__(self) -> int:
        return int(self._guard().own("select count(*) from diarchy_calls where queue = ?", (self._name,))[0][0])

    def __iter__(self) -> Iterator[Call]:
        rows = self._guard().own("select call, caller from diarchy_calls where queue = ? order by call", (self._name,))
        return (Call(*row) for row in rows)


def add_call(writer: Guard, call: Call, queue: str | None) -> None:
    writer.own("replace into diarchy_calls values (?, ?, ?)", (call.index, call.caller, queue))


def remove_call(writer: Guard, call: Call) -> None:
    writer.own("delete from diarchy_calls where call = ?", (call.index,))


def drop_calls(writer: Guard, notice: Notice) -> tuple[Call, ...]:
    """Removes the calls that a notice ends, and returns those of them that were in a queue."""
    ended: dict[int, tuple[str, tuple[int, ...]]] = {
        ALL_CALLERS_ENDED: ("1", ()),
        CALLER_ENDED: ("caller = ?", (notice.caller,)),
        CALL_GIVEN_UP: ("caller = ? and call = ?", (notice.caller, notice.call)),
    }
    where, numbers = ended.get(notice.kind, ("0", ()))
    if any(number >> 63 for number in numbers):  # a client chooses the call, and SQLite has no such integer
        return ()
    rows = writer.own(f"delete from diarchy_calls where {where} returning call, caller, queue", numbers)
    return tuple(Call(call, caller) for call, caller, queue in sorted(rows) if queue is not None)


def waiting_calls(guard: Guard) -> list[int]:
    """The newest that fit into a message, ascending."""
    return [call for (call,) in reversed(guard.own("select call from diarchy_calls order by call desc limit 500000"))]
