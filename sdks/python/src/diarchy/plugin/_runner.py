"""Executes entries on a machine, for a node and for tests alike."""

import dataclasses
from collections.abc import Callable, Iterable
from typing import Any

from .._errors import Refused
from . import _codec, _guard
from ._calls import Calls, Notice
from ._entry import Entry, executing
from ._machine import Machine, Output, Step, capture, methods, outcome, state_of
from ._timers import Late, Timers


class Runner:
    """It finds what is wrong with a machine's class at the start, and not at the first snapshot."""

    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self.late = Late()  # of the present batch
        self.notice_failure = ""  # likewise
        self.fired = 0  # timers that were set before the step in which they fired
        kind: type = type(machine)
        if not machine.name:
            raise TypeError(f'{kind.__name__} needs a name for its snapshots: name = "{kind.__name__.lower()}"')
        methods(kind, "command")
        methods(kind, "query")
        if not self.has("snapshot"):
            state_of(kind)
        fields = [field.name for field in dataclasses.fields(kind)] if dataclasses.is_dataclass(kind) else []
        if taken := [name for name in fields if hasattr(Machine, name)]:
            raise TypeError(f"the field {kind.__name__}.{taken[0]} hides a part of Machine: rename it, or remove its type")
        names = dict.fromkeys([*fields, *vars(machine)])
        self._calls = [name for name in names if isinstance(getattr(machine, name), Calls)]
        self._timers = [name for name in names if isinstance(getattr(machine, name), Timers)]
        self._has_timers = self.has("on_timer")
        self._check_timers()
        _guard.rebind(kind.__module__)

    def _check_timers(self) -> None:
        if len(self._timers) != self._has_timers:
            raise TypeError(f"for timers, {type(self.machine).__name__} needs both on_timer and exactly one field of type Timers")

    def has(self, method: str) -> bool:
        return getattr(type(self.machine), method) is not getattr(Machine, method)

    def due(self) -> int:
        return self._the_timers()._due() if self._timers else 0

    def failing(self) -> tuple[int, str]:
        """How many timers have failed at their last attempt, and the newest failure."""
        return 0, ""

    def _the_timers(self) -> Timers[Any]:
        timers: Timers[Any] = getattr(self.machine, self._timers[0])
        return timers

    def execute(self, entry: Entry, notices: tuple[Notice, ...] = ()) -> Step:
        """An entry without an index is a tick. After an exception the machine is lost."""
        step = Step(entry, notices)
        while (outputs := self.fire(entry)) is not None:
            step.outputs += outputs
        return self.finish(step)

    def fire(self, entry: Entry) -> list[Output] | None:
        """Fires the next timer and returns its outputs, or None if no timer is due at the entry's time."""
        return self._run(Step(entry), self._on_timer).outputs if self._has_timers and self._is_due(entry) else None

    def _is_due(self, entry: Entry) -> bool:
        return 0 < self.due() <= entry.time

    def finish(self, step: Step) -> Step:
        """Executes what follows the timers: the notices, or the command."""
        return self._run(step, self._on_entry)

    def _run(self, step: Step, part: Callable[[Step], None]) -> Step:
        self.machine._outputs = step.outputs
        outside = executing.set(step.entry)
        try:
            part(step)
        finally:
            executing.reset(outside)
            self.machine._outputs = None
        return step

    def _on_timer(self, step: Step) -> None:
        at, key, value = self._the_timers()._pop()
        step.entry._enter_timer(key, at)
        self.fired += key not in step.entry._overdue
        self.machine.on_timer(key, value)

    def _on_entry(self, step: Step) -> None:
        machine = self.machine
        for notice in step.notices:
            withdrawn = tuple(call for name in self._calls for call in getattr(machine, name).drop(notice))
            machine.on_notice(dataclasses.replace(notice, withdrawn=withdrawn))
        if step.entry.index:
            try:
                step.value, step.error = outcome(machine.on_command(step.entry.data))
            except Refused as refusal:
                step.value, step.error = outcome(refusal)

    def query(self, entry: Entry) -> bytes:
        outside = executing.set(entry)
        try:
            return _codec.dump(self.machine.on_query(entry.data))
        finally:
            executing.reset(outside)

    def snapshot(self, *, pages: bool = False) -> Iterable[bytes]:
        """Only a machine on SQLite has pages."""
        state = self.machine.snapshot() if self.has("snapshot") else capture(self.machine)
        return [state] if isinstance(state, bytes) else state
