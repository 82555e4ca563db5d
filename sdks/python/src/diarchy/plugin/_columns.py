"""Converts many values of one type at once, field by field. The loops then run in C, in less than half the time.

It takes only the usual values itself, and passes the others to _codec, which defines the format and words the errors.
"""

import dataclasses
import inspect
import types
import typing
from collections.abc import Callable
from datetime import UTC, datetime
from operator import attrgetter, itemgetter
from typing import Any

from . import _codec
from ._codec import Converter, Misfit, Seen

# Like a converter, for a list of values. Its Misfit says nothing, and leaves the second argument half changed.
Column = Callable[[list[Any], Seen], list[Any]]

_TWO_DIGITS = [f"{n:02}" for n in range(100)]


def column(hint: Any, records: dict[type, Converter], entered: tuple[type, ...] = ()) -> Column:
    """`records` is what _codec.converter has made of the hint."""
    kind, args = typing.get_origin(hint) or hint, typing.get_args(hint)
    singly = one_by_one(_codec.converter(hint, records))
    if kind in _codec.SCALARS:
        return unchanged(kind, singly)
    if kind in _codec.TEXTS:
        return _texts(kind, singly)
    if kind in (typing.Union, types.UnionType) and len(args) == 2 and types.NoneType in args:
        return _optional(column(args[args[0] is types.NoneType], records, entered))
    if isinstance(kind, type) and dataclasses.is_dataclass(kind) and kind not in entered:
        hints = typing.get_type_hints(kind, include_extras=True)
        fields = {field.name: column(hints[field.name], records, (*entered, kind)) for field in dataclasses.fields(kind)}
        read, write = _reader(kind, fields, singly), _writer(kind, fields, singly)
        return lambda values, seen: read(values, seen) if seen is None else write(values, seen)
    return singly


def one_by_one(convert: Converter) -> Column:
    return lambda values, seen: [convert(each, seen) for each in values]


def unchanged(kind: type, singly: Column) -> Column:
    """For a type that JSON has."""
    return lambda values, seen: values if _are(kind, values) else singly(values, seen)


def _are(kind: type, values: list[Any]) -> bool:
    return set(map(type, values)) == {kind}


def _texts(kind: type, singly: Column) -> Column:
    read, _ = _codec.TEXTS[kind]

    def convert(values: list[Any], seen: Seen) -> list[Any]:
        if seen is None and _are(str, values):
            try:
                return list(map(read, values))
            except (ValueError, ArithmeticError):
                raise Misfit("") from None
        if seen is not None and kind is datetime and _are(kind, values) and all(each.tzinfo is UTC for each in values):
            return list(map(_utc_text, values))
        return singly(values, seen)

    return convert


def _utc_text(moment: datetime) -> str:
    """What isoformat returns, which takes as long as all the rest of a small object."""
    two, year, micro = _TWO_DIGITS, moment.year, moment.microsecond
    fraction = f".{two[micro // 10_000]}{two[micro // 100 % 100]}{two[micro % 100]}" if micro else ""
    return (
        f"{two[year // 100]}{two[year % 100]}-{two[moment.month]}-{two[moment.day]}"
        f"T{two[moment.hour]}:{two[moment.minute]}:{two[moment.second]}{fraction}+00:00"
    )


def _optional(present: Column) -> Column:
    def convert(values: list[Any], seen: Seen) -> list[Any]:
        converted = present([each for each in values if each is not None], seen)
        if len(converted) == len(values):
            return converted
        rest = iter(converted)
        return [None if each is None else next(rest) for each in values]

    return convert


def _reader(kind: Any, fields: dict[str, Column], singly: Column) -> Column:
    """It takes objects that all have the first so many fields, as they do if a version has added some with defaults."""
    parameters = inspect.signature(kind).parameters.values()
    names = tuple(fields)
    if [(p.name, p.kind) for p in parameters] != [(name, inspect.Parameter.POSITIONAL_OR_KEYWORD) for name in names]:
        return singly
    required = set(_codec.required_fields(kind))
    shapes = {names[:n] for n in range(1, len(names) + 1) if required.issubset(names[:n])}

    def read(values: list[Any], seen: Seen) -> list[Any]:
        if not _are(dict, values) or len(found := set(map(tuple, values))) > 1 or (shape := found.pop()) not in shapes:
            return singly(values, seen)
        return list(map(kind, *(fields[name](list(map(itemgetter(name), values)), seen) for name in shape)))

    return read


def _writer(kind: Any, fields: dict[str, Column], singly: Column) -> Column:
    shape = {tuple(fields)}

    def write(values: list[Any], seen: Seen) -> list[Any]:
        if not _are(kind, values) or (hasattr(values[0], "__dict__") and set(map(tuple, map(vars, values))) != shape):
            return singly(values, seen)
        if not kind.__dataclass_params__.frozen:
            for value in values:
                _codec.once(value, seen)
        rows: list[dict[str, Any]] = [{} for _ in values]
        for name, convert in fields.items():
            for row, each in zip(rows, convert(list(map(attrgetter(name), values)), seen), strict=True):
                row[name] = each
        return rows

    return write
