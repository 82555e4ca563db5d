"""Writes a machine's fields as JSON, in parts, so that a large state is never in memory as plain values and as text too.

A long dict, list or deque whose elements cannot change is only copied at the capture. It is written while later commands run.
"""

import contextlib
import dataclasses
import enum
import itertools
import json
import types
import typing
from collections import deque
from collections.abc import Iterable, Iterator
from typing import Annotated, Any, Literal

from . import _codec, _columns
from ._codec import Converter, Misfit, Seen

# A part takes about a millisecond. Sending it frees the interpreter's lock, so commands wait no longer for it.
PART_LENGTH = 400

_dumps = json.JSONEncoder(separators=(",", ":"), check_circular=False).encode  # no converter returns a cycle


class Parts:
    """The JSON of one field, as a converter's result."""

    def __init__(self, parts: Iterable[bytes]) -> None:
        self.parts = parts


class State:
    """How the state of one class of machines is read and written. Raises TypeError if a field's type has no JSON."""

    def __init__(self, kind: Any) -> None:
        records: dict[type, Converter] = {}
        self._kind = kind
        fields: dict[str, Converter] = {}
        self.read = _codec.record(kind, records, fields)
        hints = typing.get_type_hints(kind, include_extras=True)
        self._writers = dict(fields)
        for name, whole in self._writers.items():
            if _can_split(hints[name]):
                collection = _Collection(name, hints[name], whole, records)
                fields[name], self._writers[name] = collection.convert, collection.capture

    def capture(self, machine: object, *, lenient: bool) -> Iterator[bytes]:
        """Raises Misfit if a value is not of its type, and so may the iterator. If it is lenient, it writes most of those."""
        written = _codec.attributes(self._kind, self._writers, machine, _codec.Lenient() if lenient else set())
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


def _can_split(hint: Any) -> bool:
    kind = typing.get_origin(hint)
    return kind in (dict, list, deque) and len(typing.get_args(hint)) == (2 if kind is dict else 1)


class _Collection:
    """Converts a machine's dict, list or deque in parts, if it is long."""

    def __init__(self, name: str, hint: Any, whole: Converter, records: dict[type, Converter]) -> None:
        args = typing.get_args(hint)
        self._name, self._kind, self._whole = name, typing.get_origin(hint), whole
        self._element, self._elements = _codec.converter(args[-1], records), _columns.column(args[-1], records)
        self._can_wait = _is_constant(args[-1], set())
        self._is_dict = self._kind is dict
        if self._is_dict:
            self._key = _codec.key(args[0])
            singly = _columns.one_by_one(self._key)
            self._keys = _columns.unchanged(str, singly) if args[0] is str else singly

    def convert(self, value: Any, seen: Seen) -> Any:
        """A converter that reads in parts."""
        if seen is not None or type(value) is not (dict if self._is_dict else list) or len(value) <= PART_LENGTH:
            return self._whole(value, seen)
        result = self._kind()
        add = result.update if self._is_dict else result.extend
        for part in self._parts(*self._split(value), None):
            add(part)
        return result

    def capture(self, value: Any, seen: Seen) -> Any:
        """A converter that writes Parts."""
        if type(value) is not self._kind or len(value) <= PART_LENGTH or getattr(value, "maxlen", None) is not None:
            return self._whole(value, seen)
        _codec.once(value, seen)
        names, values = self._split(value)
        if self._can_wait and not isinstance(seen, _codec.Lenient):  # that also writes elements of other types, which may change
            return Parts(self._blamed(self._texts(list(names) if self._is_dict else names, list(values), seen)))
        return Parts(list(self._texts(names, values, seen)))

    def _split(self, value: Any) -> tuple[Iterable[Any], Iterable[Any]]:
        return (value.keys(), value.values()) if self._is_dict else (range(len(value)), value)

    def _texts(self, names: Iterable[Any], values: Iterable[Any], seen: Seen) -> Iterator[bytes]:
        before = "{" if self._is_dict else "["
        for part in self._parts(names, values, seen):
            yield (before + _dumps(part)[1:-1]).encode()
            before = ","
        yield b"}" if self._is_dict else b"]"

    def _blamed(self, later: Iterator[bytes]) -> Iterator[bytes]:
        try:
            yield from later
        except Misfit as misfit:
            misfit.path = f".{self._name}{misfit.path}"
            raise

    def _parts(self, names: Iterable[Any], values: Iterable[Any], seen: Seen) -> Iterator[Any]:
        names, values = iter(names), iter(values)
        while some := list(itertools.islice(values, PART_LENGTH)):
            yield self._part(list(itertools.islice(names, PART_LENGTH)), some, seen)

    def _part(self, names: list[Any], values: list[Any], seen: Seen) -> Any:
        met: Seen = None if seen is None else set()
        with contextlib.suppress(Misfit):  # the slow way names the value, or excuses it
            converted = self._elements(values, met)
            part = dict(zip(self._keys(names, met), converted, strict=True)) if self._is_dict else converted
            if seen is None or not met:
                return part
            if seen.isdisjoint(met):
                seen |= met
                return part
        pairs = zip(names, values, strict=True)
        return (
            _codec.entries(self._key, self._element, pairs, seen)
            if self._is_dict
            else _codec.elements(self._element, pairs, seen)
        )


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
