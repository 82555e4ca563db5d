"""Tests of a machine without a cluster, for pytest or unittest."""

import io
import json
from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import timedelta
from random import Random
from typing import Any, Generic, TypeVar, cast

from .._errors import LATER, Refused
from .._values import to_bytes
from . import _guard
from ._calls import CALL_GIVEN_UP, CALLER_ENDED, Notice
from ._entry import Entry
from ._kinds import runner_of
from ._machine import Machine, Output, Step, open_machine
from ._rebind import rebind_project
from ._runner import Runner
from ._timers import Late

__all__ = ["Replica", "Sent"]

M = TypeVar("M", bound=Machine)

_NEVER_SENT = 1 << 52  # the index of no command
_LATE_COUNT = 100  # late timers in one tick

_guard.install()


@dataclass
class Sent:
    """A command, and its answer so far."""

    entry: Entry
    value: bytes = b""
    error: str = LATER

    @property
    def waiting(self) -> bool:
        return self.error == LATER

    def result(self) -> Any:
        """Returns the answer's JSON, or raises Refused."""
        if self.waiting:
            raise AssertionError(f"command {self.entry.index} still waits for its answer")
        if self.error:
            raise Refused(self.error, self.entry.index, self.value)
        return json.loads(self.value)


class Replica(Generic[M]):
    """Plays the node, its callers and its clock.

    After every step it checks the invariant. It also gives each step to a new machine that has restored the
    last snapshot, and expects the same result and state. So every test tests determinism and snapshots too.
    After each later answer, such a machine gets a give-up that has crossed the answer, and must not react to it.

    The twin of a SqlMachine runs unordered queries backwards. What a step throws is rolled back, and then raised.
    """

    def __init__(self, machine: Callable[[], M], *, quota: int = 0) -> None:
        rebind_project(getattr(machine, "__module__", ""))
        self._make = machine
        self._runner = self._open()
        self.machine = cast(M, self._runner.machine)
        self.quota = quota
        self.time = 1_700_000_000 * 10**9
        self.events: list[Output] = []
        self._index = 0
        self._callers: dict[str, int] = {}
        self._waiting: dict[int, Sent] = {}
        self.machine.invariant(None)

    def _open(self, *, is_twin: bool = False) -> Runner:
        machine = self._make()
        if machine._is_sql:
            vars(machine)["_reverse"] = is_twin
        open_machine(machine, None, 0, 0)
        return runner_of(machine)

    def send(self, command: object, caller: str = "") -> Sent:
        """Executes a command, whose answer may come later. Each name of a caller has a session."""
        self._index += 1
        entry = Entry(
            self._index, self.time, to_bytes(command), self.quota, self._callers.setdefault(caller, self._index), caller
        )
        sent = self._waiting[entry.index] = Sent(entry)
        step = self._step(entry)
        if step.error != LATER:
            self._settle(entry.index, step.value, step.error)
        return sent

    def propose(self, command: object, caller: str = "") -> Any:
        """Returns the answer's JSON, or raises Refused."""
        return self.send(command, caller).result()

    def query(self, query: object = b"") -> Any:
        """Returns the answer's JSON, or raises Refused."""
        before = _state(self._runner)
        answer = self._runner.query(Entry(self._index, self.time, to_bytes(query)))
        _same("the query has changed the state", before, _state(self._runner))
        return json.loads(answer)

    def advance(self, span: timedelta) -> None:
        """Lets time pass, with a tick for each timer. To let a command come before late timers, raise `time` instead."""
        if span < timedelta():
            raise ValueError("the time of a group never decreases")
        end = self.time + span // timedelta(microseconds=1) * 1000
        while 0 < (due := self._runner.due()) <= end:
            self.time = max(self.time, due)
            self._step(Entry(time=self.time))
        self.time = end

    def end(self, caller: str = "") -> None:
        """Ends a caller's session."""
        self._step(Entry(time=self.time), Notice(CALLER_ENDED, self._callers.pop(caller)))

    def give_up(self, sent: Sent) -> None:
        """Tells the machine that nobody waits for a command any more. After the answer, that must change nothing."""
        self._step(Entry(time=self.time), Notice(CALL_GIVEN_UP, sent.entry.caller, sent.entry.index))

    def run_examples(self, count: int = 200, seed: int = 1) -> None:
        """Sends the machine's examples, while time passes and callers end. `diarchy plugin verify` tries much more."""
        random = Random(seed)
        for _ in range(count):
            suited = self._runner.has("next_command") and random.random() < 0.5
            caller = random.choice("abc")
            self.send((self.machine.next_command if suited else self.machine.example_command)(random), caller)
            self.advance(timedelta(milliseconds=10 ** random.randrange(5)))
            if random.random() < 0.1:
                self.end(caller)

    def _step(self, entry: Entry, *notices: Notice) -> Step:
        twin = self._open(is_twin=True)
        try:
            twin.machine.restore(io.BytesIO(_state(self._runner)), self.machine.version)
            for runner in (self._runner, twin):
                runner.late = Late(wait=True, fire=0 if entry.index or notices else _LATE_COUNT)
            step = self._runner.execute(entry, notices)
            _same("a restored replica answers differently", step, twin.execute(replace(entry), notices))
            _same("a restored replica gets another state", _state(self._runner), _state(twin))
            self.machine.invariant(step)
        except Exception as error:
            error.add_note(f"in command {entry.index}: {entry.data!r:.200}" if entry.index else f"in a tick {notices or ''}")
            raise
        finally:
            twin.machine.on_close()
        for output in step.outputs:
            if output.call:
                self._give_up_late(self._settle(output.call, output.data, output.error).entry)
            else:
                self.events.append(output)
        return step

    def _give_up_late(self, call: Entry) -> None:
        """Compares the give-up with a stranger's, for a command that was never sent.

        A machine that tells two of those apart records their numbers, so a difference proves nothing. Then they come
        from the same caller, which still shows a reaction to the call.
        """
        state = _state(self._runner)

        def reaction(caller: int, index: int) -> tuple[list[Output], bytes]:
            twin = self._open()
            try:
                twin.machine.restore(io.BytesIO(state), self.machine.version)
                twin.late = Late(wait=True)
                return twin.execute(Entry(time=self.time), (Notice(CALL_GIVEN_UP, caller, index),)).outputs, _state(twin)
            finally:
                twin.machine.on_close()

        advice = "take back what an answer has given only on Notice.ends_caller"
        what = f"command {call.index} was answered, but the machine reacts to a give-up that crosses the answer; {advice}"
        late = reaction(call.caller, call.index)
        for one, other in ((_NEVER_SENT, _NEVER_SENT + 1), (call.caller, call.caller)):
            idle = reaction(one, _NEVER_SENT)
            if late == idle or idle == reaction(other, _NEVER_SENT + 1):
                _same(what, late, idle)
                return

    def _settle(self, index: int, value: bytes, error: str) -> Sent:
        if (sent := self._waiting.pop(index, None)) is None:
            raise AssertionError(f"the machine has answered command {index}, which does not wait")
        sent.value, sent.error = value, error
        return sent


def _state(runner: Runner) -> bytes:
    return b"".join(runner.snapshot())


def _same(what: str, one: object, other: object) -> None:
    if one != other:
        raise AssertionError(f"{what}:\n  {one!r:.1000}\n  {other!r:.1000}")
