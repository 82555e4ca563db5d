"""Executes each command, timer and notice as a savepoint in the batch's transaction."""

import dataclasses
import sqlite3
from collections.abc import Callable, Iterable

from ..._errors import LATER, Refused
from .._calls import Calls, Notice, waiting_call
from .._crash import is_ordinary
from .._entry import Entry
from .._guard import NotDeterministic
from .._machine import Machine, Step, methods, outcome
from .._runner import Runner
from .._service import described, log
from .._timers import Timers
from .machine import SqlMachine
from .waiting import Later, Row, add_call, drop_calls, first_punctual_timer, first_timer

_PROVIDED = ("on_open", "on_commit", "on_close", "state_bytes", "snapshot", "restore", "migrate")


class SqlRunner(Runner):
    machine: SqlMachine

    def __init__(self, machine: SqlMachine) -> None:
        _check_class(machine)
        super().__init__(machine)
        self._thrown: list[Exception] | None = None  # in a test, they are collected in place of being printed
        self._timer_failure = ""  # the newest

    def _check_timers(self) -> None:
        """They are rows, and need no field."""

    def due(self) -> int:
        return self.machine.timers._due(self.machine._store.database.writer)

    def failing(self) -> tuple[int, str]:
        count = self.machine.timers._failing if self.due() else 0
        return count, self._timer_failure if count else ""

    def _is_due(self, entry: Entry) -> bool:
        if not super()._is_due(entry):
            return False
        return not self.late.wait or self.late.fire > 0 or self._first_punctual(entry) is not None

    def _first_punctual(self, entry: Entry) -> Row | None:
        return first_punctual_timer(self.machine._store.database.writer, entry.time) if self.late.wait else None

    def execute(self, entry: Entry, notices: tuple[Notice, ...] = ()) -> Step:
        """For tests: a batch of one step. It raises what the step has thrown, after the rollback."""
        thrown = self._thrown = []
        step = super().execute(entry, notices)
        self.machine.on_commit(b"")
        if thrown:
            raise thrown[0]
        return step

    def _on_timer(self, step: Step) -> None:
        timers = self.machine.timers
        if (row := self._first_punctual(step.entry)) is None:
            row = first_timer(self.machine._store.database.writer)
            self.late.fire -= 1
        key, at, text, failures = row
        step.entry._enter_timer(key, at)
        self.fired += key not in step.entry._overdue

        def fire() -> None:
            timers.cancel(key)
            self.machine.on_timer(key, timers._value(text))

        if error := self._attempt(step, fire):
            seconds = timers._put_off(key, failures, step.entry.time)
            self._timer_failure = f"the timer {key!r:.200}: {described(error):.1000}"
            self._report(error, f"the timer {key!r:.200} has failed and had no effect; attempt {failures + 2} is in {seconds} s")

    def _on_entry(self, step: Step) -> None:
        for notice in step.notices:
            self._on_notice(step, notice)
        if step.entry.index and (error := self._attempt(step, lambda: self._on_command(step))):
            step.value, step.error = outcome(self._refusal(error, step.entry))

    def _on_notice(self, step: Step, notice: Notice) -> None:
        writer = self.machine._store.database.writer
        writer.begin()
        notice = dataclasses.replace(notice, withdrawn=drop_calls(writer, notice))
        if error := self._attempt(step, lambda: self.machine.on_notice(notice)):
            self.notice_failure = f"caller {notice.caller}: {described(error):.1000}"
            self._report(
                error, f"the notice about caller {notice.caller} has failed and had no effect, but its calls are dropped"
            )

    def _on_command(self, step: Step) -> None:
        entry, database = step.entry, self.machine._store.database
        before = database.size() if entry.quota else 0
        try:
            if isinstance(answer := self.machine.on_command(entry.data), Refused):
                raise answer
            step.value, step.error = outcome(answer)
        except Refused as refusal:
            if refusal.message != LATER:
                raise
            add_call(database.writer, waiting_call(), refusal.queue if isinstance(refusal, Later) else None)
            step.error = LATER
        if entry.quota:
            entry.check_quota(before, database.size())

    def _attempt(self, step: Step, work: Callable[[], None]) -> Exception | None:
        """Returns what the work has raised, and then has undone it. It raises if the machine is lost."""
        writer, outputs = self.machine._store.database.writer, len(step.outputs)
        wanted_index = self.machine.timers._wants_index
        writer.begin()
        writer.forget()
        writer.own("savepoint step")
        writer.outputs = step.outputs
        try:
            work()
        except Exception as error:
            if writer.fault is None and not is_ordinary(error):
                raise
            writer.close_cursors()
            writer.own("rollback to step")  # like any statement, it raises a fault that the work has caught
            writer.own("release step")
            del step.outputs[outputs:]
            self.machine.timers._wants_index = wanted_index
            return error
        writer.close_cursors()
        writer.own("release step")
        return None

    def _refusal(self, error: Exception, entry: Entry) -> Refused:
        """Replicas compare results, and the texts of other exceptions differ with versions and addresses."""
        if isinstance(error, Refused):
            return error
        if getattr(error, "sqlite_errorcode", 0) & 0xFF == sqlite3.SQLITE_CONSTRAINT:
            return Refused(str(error))
        self._report(error, f"command {entry.index} has failed and had no effect")
        if isinstance(error, NotDeterministic):
            return Refused(str(error))
        return Refused(f"the command has failed and had no effect: {type(error).__name__}; the node's log has the details")

    def _report(self, error: Exception, what: str) -> None:
        if isinstance(error, sqlite3.Error) and str(error) in (
            "too many levels of trigger recursion",
            "triggers nested too deep",
        ):
            what += " (recursive triggers are on: limit one that updates its own table with UPDATE OF)"
        if self._thrown is None:
            log(what, error)
        else:
            error.add_note(f"on a node: {what}")
            self._thrown.append(error)

    def query(self, entry: Entry) -> bytes:
        """A fault fails the query even if that catches it, but does not lose the machine."""
        reader = self.machine._store.database.reader
        reader.fault = None
        try:
            reader.own("begin")  # all its statements see one batch, also in another process than the writer's
            return super().query(entry)
        finally:
            fault = reader.end_reading()
            if fault:
                raise fault

    def snapshot(self, *, pages: bool = False) -> Iterable[bytes]:
        return self.machine._store.snapshot(pages=pages)


def _check_class(machine: SqlMachine) -> None:
    kind: type = type(machine)
    for name in _PROVIDED:
        if getattr(kind, name) is not getattr(SqlMachine, name):
            raise TypeError(f"{kind.__name__} must not have {name}: a SqlMachine has migrations, and does the rest itself")
    for name in [*methods(kind, "command"), *methods(kind, "query")]:
        if hasattr(SqlMachine, name) and not hasattr(Machine, name):
            raise TypeError(f"{kind.__name__}.{name} hides a part of SqlMachine: choose another name")
    fields = [field.name for field in dataclasses.fields(kind)] if dataclasses.is_dataclass(kind) else []
    fields += [name for name, value in {**vars(kind), **vars(machine)}.items() if isinstance(value, Timers | Calls)]
    if fields:
        raise TypeError(
            f"{kind.__name__}.{fields[0]} would be neither rolled back nor saved: use a table, self.timers or self.calls"
        )
