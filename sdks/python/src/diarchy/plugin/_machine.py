"""The class that an author writes. fsm/fsm.go has the contract behind it."""

import dataclasses
import functools
import inspect
import json
import typing
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from random import Random
from typing import IO, Any, ClassVar, TypeVar

from .._errors import Refused
from . import _codec, _handover, _memory
from ._calls import Call, Notice
from ._capture import State
from ._entry import Entry, current

F = TypeVar("F", bound=Callable[..., Any])


def command(method: F) -> F:
    """Clients call the method with {"NAME": {"ARGUMENT": …}}, or with {"NAME": …} if its one argument is positional-only."""
    vars(method)["diarchy"] = "command"
    return method


def query(method: F) -> F:
    """Like command, for a method that changes nothing."""
    vars(method)["diarchy"] = "query"
    return method


@dataclasses.dataclass(frozen=True)
class Output:
    """An event, or the answer to the command with the index `call`."""

    topic: str = ""
    data: bytes = b""
    call: int = 0
    error: str = ""


@dataclasses.dataclass
class Step:
    """A command or tick with all that came of it."""

    entry: Entry
    notices: tuple[Notice, ...] = ()
    value: bytes = b""
    error: str = ""
    outputs: list[Output] = dataclasses.field(default_factory=list)


class Machine:
    """One replica of the state. Make the subclass a dataclass: its fields are the state.

    No two methods run at once. Refused is a command's answer, and undoes nothing. Any other exception in a
    command ends the process, on every replica. Overriding a method below turns its feature on.
    """

    name: ClassVar[str] = ""
    version: ClassVar[str] = "1"
    queries_ignore_time: ClassVar[bool] = False
    rejections_change_state: ClassVar[bool] = False  # on purpose, as to count failed logins

    _is_sql: ClassVar[bool] = False
    _outputs: list[Output] | None = None  # of the command or tick that is being executed
    _names_at_open: frozenset[str] = frozenset()  # of attributes; later ones were made from a state, and end with it

    @property
    def entry(self) -> Entry:
        """What is being executed."""
        return current()

    def emit(self, topic: str, value: object) -> None:
        """Announces an event. NaN and Infinity become null in it."""
        self._send(Output(topic, _codec.dump(value, nan_as_null=True)))

    def answer(self, call: Call, value: object) -> None:
        """Answers a command that waits. The value may be a Refused."""
        data, error = outcome(value)
        self._send(Output(call=call.index, data=data, error=error))

    def _send(self, output: Output) -> None:
        if self._outputs is None:
            raise RuntimeError("only a command, a timer or a notice can emit and answer")
        self._outputs.append(output)

    def on_command(self, data: bytes) -> object:
        """Calls a method with @command. Override it for another format."""
        return _dispatch(self, "command", data)

    def on_query(self, data: bytes) -> object:
        """Calls a method with @query. Override it for another format."""
        return _dispatch(self, "query", data)

    def on_timer(self, key: str, value: Any) -> None:
        """Gets each timer that is due, before any command of that time."""

    def on_notice(self, notice: Notice) -> None:
        """Releases what a caller held."""

    def invariant(self, last: Step | None) -> None:
        """Asserts what must always hold. Tests call it after every step, and nodes before an upgrade."""

    def example_command(self, random: Random) -> object:
        """A command as a client would send it, for tests. It must not depend on the state."""
        raise NotImplementedError

    def example_query(self, random: Random) -> object:
        """The same for a query."""
        raise NotImplementedError

    def next_command(self, random: Random) -> object:
        """Like example_command, but suits the state, so that tests get further."""
        raise NotImplementedError

    def state_bytes(self) -> int:
        """The size for the group's quota. It must be cheap, and commands must call Entry.check_quota."""
        return 0

    def frees_room(self, data: bytes) -> bool:
        """Whether a command helps to delete data, and so may run while memory, disk or the consumers' backlog is full.

        It may add a little state and emit events, if the existing data bounds their total.
        """
        return False

    def digest(self) -> bytes:
        """A cheap hash of the state, by which replicas find out that they differ before their answers do."""
        raise NotImplementedError

    def migrate(self, state: dict[str, Any], version: str) -> None:
        """Changes the JSON of another version's snapshot, so that it fits this version's fields."""

    def snapshot(self) -> bytes | Iterable[bytes]:
        """The whole state. An iterable is read while later commands run, so it must have its own view by now."""
        return b"".join(capture(self))

    def restore(self, snapshot: IO[bytes], version: str) -> None:
        """Replaces the whole state by the one that a version of this machine has written."""
        with _memory.without_collections():
            state = json.load(snapshot)
        if version != self.version:
            self.migrate(state, version)
        try:
            with _memory.without_collections():
                fields = state_of(type(self)).read(state, None)
        except _codec.Misfit as misfit:
            other_way = ", or upgrade with --drop-field" if isinstance(misfit, _codec.UnknownField) else ""
            raise ValueError(f"the snapshot does not fit: {misfit}; raise version and convert it in migrate{other_way}") from None
        for name in vars(self).keys() - self._names_at_open:
            delattr(self, name)
        type(self).__init__(self, **fields)  # on this object, because __post_init__ may keep references to it

    def on_open(self, directory: Path | None, command_bytes: int, result_bytes: int) -> bytes | None:
        """Gets the machine's own directory and the group's limits. A machine with on_commit returns its newest mark."""
        return None

    def on_commit(self, mark: bytes) -> None:
        """For a state on disk: stores the mark in one transaction with the batch or restore that has just run."""

    def on_close(self) -> None:
        """The last call, unless the process is killed."""


def open_machine(machine: Machine, directory: Path | None, command_bytes: int, result_bytes: int) -> bytes | None:
    mark = machine.on_open(directory, command_bytes, result_bytes)
    machine._names_at_open = frozenset([*vars(machine), "_names_at_open"])
    return mark


def capture(machine: Machine) -> Iterator[bytes]:
    """The default snapshot. In an upgrade it keeps values that are not of their types, which the next version can mend."""
    return state_of(type(machine)).capture(machine, lenient=_handover.is_under_way())


def _cached(function: F) -> F:
    return typing.cast(F, functools.cache(function))  # keeps the types of the arguments


def outcome(answer: object) -> tuple[bytes, str]:
    """The value and the error that a command's client gets."""
    if isinstance(answer, Refused):
        return answer.value, reason(answer)
    try:
        return _codec.dump(answer), ""
    except _codec.NotFinite:
        return b"", "the command was executed, but its answer cannot be written as JSON: look for NaN or Infinity"


def reason(refusal: Refused) -> str:
    return refusal.message or "refused without a reason"  # an empty text would look like success


@_cached
def state_of(machine: type) -> State:
    if "__dataclass_fields__" not in vars(machine):
        raise TypeError(f"{machine.__name__} needs @dataclass, or else the methods snapshot and restore")
    return State(machine)


@_cached
def methods(machine: type, kind: str) -> dict[str, _codec.Converter]:
    """For each command or query, what turns its JSON into positional arguments and keywords."""
    marked = {name for base in machine.__mro__ for name, each in vars(base).items() if getattr(each, "diarchy", "") == kind}
    if taken := sorted(marked & set(vars(Machine))):
        raise TypeError(f"{machine.__name__}.{taken[0]} hides a part of Machine: choose another name")
    return {name: _arguments(getattr(machine, name)) for name in sorted(marked)}


def _arguments(method: Callable[..., Any]) -> _codec.Converter:
    hints, parameters = (
        typing.get_type_hints(method, include_extras=True),
        list(inspect.signature(method).parameters.values())[1:],
    )
    whole = len(parameters) == 1 and parameters[0].kind is inspect.Parameter.POSITIONAL_ONLY
    if inspect.iscoroutinefunction(method):
        raise TypeError(f"{method.__qualname__} cannot be async: use Calls to answer later")
    for p in parameters:
        if p.name not in hints or not (whole or p.kind in (p.POSITIONAL_OR_KEYWORD, p.KEYWORD_ONLY)):
            raise TypeError(f"{method.__qualname__}: {p.name} must be an ordinary argument with a type")
    fields = {p.name: _codec.argument(hints[p.name]) for p in parameters}
    required = [p.name for p in parameters if p.default is p.empty]
    if whole:
        return lambda value, _: ([fields[parameters[0].name](value, None)], {})
    return lambda value, _: ([], _codec.members(fields, required, value))


def _dispatch(machine: Machine, kind: str, data: bytes) -> object:
    known = methods(type(machine), kind)
    try:
        request = _codec.parse(data)
        if type(request) is not dict or len(request) != 1 or (name := next(iter(request))) not in known:
            raise Refused(
                f"expected an object with one of the fields {', '.join(known)}" if known else f"the machine has no {kind}"
            )
        args, kwargs = _codec.inside(name, known[name], request[name], None)
    except _codec.Misfit as misfit:
        raise Refused(str(misfit)) from None
    return getattr(machine, name)(*args, **kwargs)
