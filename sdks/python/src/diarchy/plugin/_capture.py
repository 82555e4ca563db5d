"""Writes a machine's fields as JSON, in parts, so that a large state is never in memory as plain values and as text too.

A long dict, list or deque whose elements cannot change is only copied at the capture. It is written while later commands run.
"""

import dataclasses
import enum
import itertools
import json
import types
import typing
from collections import deque
from collections.abc import Iterable, Iterator
from typing import Annotated, Any, Literal

from . import _codec
from ._codec import Converter, Misfit, Seen

# A part takes about a millisecond. Sending it frees the interpreter's lock, so commands wait no longer for it.
PART_LENGTH = 400

_dumps = json.JSONEncoder(separators=(",", ":")).encode


class Parts:
    """The JSON of one field, as a converter's result."""

    def __init__(self, parts: Iterable[bytes]) -> None:
        self.parts = parts


class State:
    """How the state of one class of machines is read and written. Raises TypeError if a field's type has no JSON."""

    def __init__(self, kind: Any) -> None:
        records: dict[type, Converter] = {}
        self._kind = kind
        self._fields: dict[str, Converter] = {}
        self.read = _codec.record(kind, records, self._fields)
        hints = typing.get_type_hints(kind, include_extras=True)
        self._fields = {name: _in_parts(name, hints[name], whole, records) for name, whole in self._fields.items()}

    def capture(self, machine: object, *, lenient: bool) -> Iterator[bytes]:
        """Raises Misfit if a value is not of its type, and so may the iterator. If it is lenient, it writes most of those."""
        written = _codec.attributes(self._kind, self._fields, machine, _codec.Lenient() if lenient else set())
        pieces: list[Iterable[bytes]] = []
        text, comma = "{", ""
        for name, value in written.items():
            text, comma = f"{text}{comma}{_dumps(name)}:", ","
            if isinstance(value, Parts):
                pieces += [[text.encode()], value.parts]
                text = ""
            else:
                text += _dumps(value)
        return itertools.chain(*pieces, [f"{text}}}".encode()])


def _in_parts(name: str, hint: Any, whole: Converter, records: dict[type, Converter]) -> Converter:
    """Returns a converter that writes a long collection as Parts."""
    kind, args = typing.get_origin(hint), typing.get_args(hint)
    if kind not in (dict, list, deque) or len(args) != (2 if kind is dict else 1):
        return whole
    element, can_wait = _codec.converter(args[-1], records), _is_constant(args[-1], set())
    key = _codec.key(args[0]) if kind is dict else None

    def parts(names: Iterable[Any], values: Iterable[Any], seen: Seen) -> Iterator[bytes]:
        pairs, before = zip(names, values, strict=False), "{" if key else "["
        while some := list(itertools.islice(pairs, PART_LENGTH)):
            plain = _codec.entries(key, element, some, seen) if key else _codec.elements(element, some, seen)
            yield (before + _dumps(plain)[1:-1]).encode()
            before = ","
        yield b"}" if key else b"]"

    def blamed(later: Iterator[bytes]) -> Iterator[bytes]:
        try:
            yield from later
        except Misfit as misfit:
            misfit.path = f".{name}{misfit.path}"
            raise

    def convert(value: Any, seen: Seen) -> Any:
        if type(value) is not kind or len(value) <= PART_LENGTH or getattr(value, "maxlen", None) is not None:
            return whole(value, seen)
        _codec.once(value, seen)
        names, values = (value.keys(), value.values()) if key else (range(len(value)), value)
        if can_wait and not isinstance(seen, _codec.Lenient):  # that also writes elements of other types, which may change
            return Parts(blamed(parts(list(names) if key else names, list(values), seen)))
        return Parts(list(parts(names, values, seen)))

    return convert


def _is_constant(hint: Any, entered: set[type]) -> bool:
    """Whether no value of a type can change. In doubt, it can."""
    kind, args = typing.get_origin(hint) or hint, typing.get_args(hint)
    if hint is None or kind is Literal or _codec.is_scalar(kind):
        return True
    if isinstance(kind, typing.NewType):
        return _is_constant(kind.__supertype__, entered)
    if kind is Annotated:
        return _is_constant(args[0], entered)
    if kind in (typing.Union, types.UnionType, tuple):
        return all(_is_constant(each, entered) for each in args if each is not ...)
    if not isinstance(kind, type):
        return False
    if issubclass(kind, enum.Enum) or kind in entered:
        return True
    entered.add(kind)
    record: Any = kind
    if dataclasses.is_dataclass(kind) and record.__dataclass_params__.frozen:
        names = [field.name for field in dataclasses.fields(kind)]
    elif issubclass(kind, tuple):
        names = record._fields
    else:
        return False
    hints = typing.get_type_hints(kind, include_extras=True)
    return all(_is_constant(hints.get(name, Any), entered) for name in names)
