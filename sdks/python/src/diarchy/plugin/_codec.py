"""Converts between JSON and annotated types, for commands and snapshots.

Both directions check the types, so a snapshot that was written can be restored, and gives the same state.
The texts of errors become answers, so they never quote Python's own, which change between versions.
"""

import base64
import contextlib
import dataclasses
import enum
import functools
import inspect
import json
import math
import re
import types
import typing
from collections import deque
from collections.abc import Callable, Iterable
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from typing import Annotated, Any, Literal, NotRequired, Required
from uuid import UUID

from . import _handover
from ._calls import Calls
from ._timers import Timers

# A converter reads JSON if its second argument is None. Otherwise it writes JSON, and collects there the ids of
# the mutable objects that it has met.
Seen = set[int] | None
Converter = Callable[[Any, Seen], Any]

_DEPTH_MAX = 64
_EXPONENT_MAX = 100
_SPAN_MAX = timedelta(days=365_000)
_MUTABLE = (list, dict, set, deque, bytearray, Calls, Timers)
SCALARS = {str: "a string", int: "an integer", float: "a number", bool: "true or false", types.NoneType: "null"}


class Misfit(ValueError):
    """A value is not of its type."""

    path = ""

    def __str__(self) -> str:
        return f"{self.path[1:]}: {self.args[0]}" if self.path else str(self.args[0])


class UnknownField(Misfit):
    """An object has a field that its type lacks."""


def _finite(text: str) -> Decimal:
    if not (number := Decimal(text)).is_finite():
        raise ValueError
    return number


_DURATION = re.compile(r"(-?)P(?=.)(?:(\d+)D)?(?:T(?=.)(?:(\d+)H)?(?:(\d+)M)?(?:(\d+)(?:\.(\d{1,6}))?S)?)?", re.ASCII)


def _read_duration(text: str) -> timedelta:
    """ISO 8601, without years and months, which have no fixed length."""
    if not (match := _DURATION.fullmatch(text)):
        raise ValueError
    sign, *whole, fraction = match.groups("0")
    days, hours, minutes, seconds = map(int, whole)
    span = timedelta(days, seconds, int(fraction.ljust(6, "0")), minutes=minutes, hours=hours)
    return -span if sign else span


def _write_duration(span: timedelta) -> str:
    seconds, rest = divmod(abs(span) // timedelta.resolution, 10**6)
    return ("-" if span.days < 0 else "") + f"PT{seconds}.{rest:06}".rstrip("0").rstrip(".") + "S"


# The types that are strings in JSON: how to read them, and how to write them.
TEXTS: dict[type, tuple[Callable[[str], Any], Callable[[Any], str]]] = {
    bytes: (lambda text: base64.b64decode(text, validate=True), lambda data: base64.b64encode(data).decode()),
    datetime: (datetime.fromisoformat, datetime.isoformat),
    date: (date.fromisoformat, date.isoformat),
    timedelta: (_read_duration, _write_duration),
    Decimal: (_finite, str),
    UUID: (UUID, str),
}
_TEXT_NAMES: dict[type, str] = {bytes: "base64", timedelta: "a duration such as PT90S or P1DT12H"}


_read_first = json.JSONDecoder().raw_decode


def parse(data: bytes) -> Any:
    """Reads a client's JSON, without the values on which ordinary code would crash."""
    try:
        text = data.decode().strip(" \t\n\r")
        value, end = _read_first(text)  # json.loads takes twice as long for a short text
        if end < len(text):
            raise ValueError
        _screen((value,), _DEPTH_MAX)
    except (ValueError, RecursionError):
        raise Misfit(f"expected JSON in UTF-8, with numbers of 64 bits and at most {_DEPTH_MAX} levels") from None
    return value


def _screen(values: Iterable[Any], depth: int) -> None:
    for value in values:
        kind = type(value)
        if kind is str:
            if not value.isascii():
                value.encode()  # fails on half a surrogate pair
        elif depth < 0 or (kind is int and value.bit_length() > 64) or (kind is float and not math.isfinite(value)):
            raise ValueError
        elif kind is dict:
            _screen((*value, *value.values()), depth - 1)
        elif kind is list:
            _screen(value, depth - 1)


def _plain(value: Any) -> Any:
    kind: type = type(value)
    if kind in TEXTS:
        return TEXTS[kind][1](value)
    if (fields := _fields(value if isinstance(value, type) else kind)) is not None:
        plain = {}
        for name, is_kept in fields:
            if (each := getattr(value, name)) is not None or is_kept:
                plain[name] = each
        return plain
    if isinstance(value, enum.Enum):
        return value.value
    if isinstance(value, deque):
        return list(value)
    raise TypeError(f"a {kind.__name__} cannot be written as JSON")


@functools.lru_cache(1024)
def _fields(kind: type) -> list[tuple[str, bool]] | None:
    """The names in a dataclass, and whether each is written when it is None."""
    return [(f.name, f.default is not None) for f in dataclasses.fields(kind)] if dataclasses.is_dataclass(kind) else None


_write = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False, allow_nan=False, default=_plain).encode


class NotFinite(ValueError):
    """An answer has NaN or Infinity."""


def dump(value: object, *, nan_as_null: bool = False) -> bytes:
    """An answer or event. Bytes stay as they are. A dataclass leaves out the fields that are None by default, and are None."""
    if isinstance(value, bytes):
        return value
    try:
        text = _write(value)
    except (TypeError, ValueError):  # the quick way takes only the keys and numbers of JSON
        text = _write(_writable(value, nan_as_null))
    return text.encode(errors="backslashreplace")


def _writable(value: Any, nan_as_null: bool) -> Any:
    if isinstance(value, float) and not math.isfinite(value):
        if not nan_as_null:
            raise NotFinite("JSON has no NaN or Infinity")
        return None
    if value is None or isinstance(value, str | int | float):
        return value
    if isinstance(value, dict):
        return {_writable(key, nan_as_null): _writable(each, nan_as_null) for key, each in value.items()}
    if isinstance(value, list | tuple):
        return [_writable(each, nan_as_null) for each in value]
    return _writable(_plain(value), nan_as_null)


def inside(name: object, convert: Converter, value: Any, seen: Seen) -> Any:
    try:
        return convert(value, seen)
    except Misfit as misfit:
        return _excused(name, misfit, value, seen)


def _excused(name: object, misfit: Misfit, value: Any, seen: Seen) -> Any:
    """Raises the misfit again, with a longer path, unless the value may be written as it is.

    The loops over a state call this themselves: a call of `inside` for each value would take a fifth of their time.
    """
    if isinstance(seen, Lenient):
        with contextlib.suppress(TypeError):
            return _as_it_is(value)
    misfit.path = f".{name!s:.60}{misfit.path}"
    raise misfit


class Lenient(set[int]):
    """With this as its second argument, a converter writes the values that do not fit their types as they are."""


def _as_it_is(value: Any) -> Any:
    """The nearest JSON. Raises TypeError if there is none."""
    if value is None or isinstance(value, str | int | float):
        return value
    if isinstance(value, dict):
        return {str(_as_it_is(key)): _as_it_is(each) for key, each in value.items()}
    if isinstance(value, list | tuple):
        return [_as_it_is(each) for each in value]
    if isinstance(value, set | frozenset):
        return sorted(map(_as_it_is, value), key=json.dumps)  # its own order differs between replicas
    return _as_it_is(_plain(value))


def converter(hint: Any, records: dict[type, Converter]) -> Converter:
    """Raises TypeError for an unsupported type. `records` has the dataclasses so far, which may contain themselves."""
    kind, args = typing.get_origin(hint) or hint, typing.get_args(hint)
    if kind is Any:
        return _anything
    if isinstance(kind, typing.NewType):
        return converter(kind.__supertype__, records)
    if type(kind).__name__ == "TypeAliasType":  # the statement `type` of Python 3.12
        return converter(kind.__value__, records)
    if kind in SCALARS:
        return _scalar(kind)
    if kind in TEXTS:
        return records.get(kind) or _text(kind)
    if kind is Annotated:
        return _ranged(converter(args[0], records), [each for each in args[1:] if isinstance(each, range)])
    if kind is Literal:
        return _choice([(each.value if isinstance(each, enum.Enum) else each, each) for each in args])
    if isinstance(kind, type) and issubclass(kind, enum.Flag):
        return _flags(kind)
    if isinstance(kind, type) and issubclass(kind, enum.Enum):
        return _choice([(each.value, each) for each in kind])
    if kind in (typing.Union, types.UnionType) and len(args) == 2 and types.NoneType in args:
        present = converter(args[args[0] is types.NoneType], records)
        return lambda value, seen: None if value is None else present(value, seen)
    if kind in (typing.Union, types.UnionType):
        return _union(args, records)
    if kind in (list, deque, tuple) and args:
        return _sequence(kind, [converter(each, records) for each in args if each is not ...], kind is tuple and ... not in args)
    if kind is dict and args:
        return _mapping(key(args[0]), converter(args[1], records))
    if hasattr(kind, "__required_keys__"):
        return records.get(kind) or _typed_dict(kind, records)
    if isinstance(kind, type) and issubclass(kind, tuple) and hasattr(kind, "_fields"):
        return records.get(kind) or _named_tuple(kind, records)
    if isinstance(kind, type) and dataclasses.is_dataclass(kind):
        return records.get(kind) or record(kind, records, {})
    if kind in (set, frozenset):
        raise TypeError(f"{hint} has another order after a restore: use a dict, which keeps its order")
    if kind is Timers:
        raise TypeError("Timers fire only as a field of the machine itself, with the type of their values: Timers[int]")
    if hint is None:
        return _scalar(types.NoneType)
    raise TypeError(f"{hint} has no form in JSON: see the types in docs/reference/state-types.md")


def argument(hint: Any) -> Converter:
    """The converter for what a client sends. It refuses the values that would crash a comparison, a sum or a conversion."""

    def moment(value: Any, seen: Seen) -> Any:
        if (parsed := _text(datetime)(value, seen)).tzinfo is None:
            raise Misfit("expected a time with its zone, such as 2026-01-05T09:30:00Z")
        if not datetime.min.year < parsed.year < datetime.max.year:
            raise Misfit("expected a time in the years 2 to 9998")
        return parsed

    def number(value: Any, seen: Seen) -> Any:
        if abs((parsed := _text(Decimal)(value, seen)).adjusted()) > _EXPONENT_MAX:
            raise Misfit(f"expected a Decimal with an exponent from -{_EXPONENT_MAX} to {_EXPONENT_MAX}")
        return parsed

    def span(value: Any, seen: Seen) -> Any:
        if abs(parsed := _text(timedelta)(value, seen)) > _SPAN_MAX:
            raise Misfit(f"expected a duration of at most {_SPAN_MAX.days} days")
        return parsed

    return converter(hint, {datetime: moment, Decimal: number, timedelta: span})


def _expect(value: Any, kind: type, name: str, seen: Seen) -> None:
    if type(value) is not kind:
        raise Misfit(f"expected {name}" if seen is None else f"is a {type(value).__name__}, but is declared as {kind.__name__}")


def once(value: object, seen: Seen) -> None:
    if seen is not None:
        if id(value) in seen:
            raise Misfit("is in the state twice, and would be two objects after a restore: keep a key or a copy here")
        seen.add(id(value))


def is_scalar(kind: Any) -> bool:
    """Whether a type's JSON is never an array or an object. Its values cannot change."""
    return kind in SCALARS or kind in TEXTS


def _scalar(kind: type) -> Converter:
    def convert(value: Any, seen: Seen) -> Any:
        if type(value) is not kind and not (kind is float and type(value) is int):
            _expect(value, kind, SCALARS[kind], seen)
        return value

    return convert


def _text(kind: type) -> Converter:
    read, write = TEXTS[kind]

    def convert(value: Any, seen: Seen) -> Any:
        if type(value) is not (str if seen is None else kind):
            _expect(value, str if seen is None else kind, "a string", seen)
        if seen is not None and kind is datetime and value.tzinfo is UTC:
            return write(value)  # it can always be read
        if seen is not None and kind is datetime and not isinstance(value.tzinfo or UTC, type(UTC)):
            raise Misfit("would lose the rules of its time zone in a restore: keep it in UTC")
        text = value if seen is None else write(value)
        try:
            parsed = read(text)
        except (ValueError, ArithmeticError):
            raise Misfit(f"expected {_TEXT_NAMES.get(kind, 'a ' + kind.__name__)}") from None
        return parsed if seen is None else text

    return convert


def _ranged(inner: Converter, ranges: list[range]) -> Converter:
    def convert(value: Any, seen: Seen) -> Any:
        result = inner(value, seen)
        for allowed in ranges:
            if type(value) is not int or value not in allowed:
                raise Misfit(f"expected an integer from {allowed[0]} to {allowed[-1]}")
        return result

    return convert


def _choice(pairs: list[tuple[Any, Any]]) -> Converter:
    if any(type(written) not in SCALARS for written, _ in pairs):
        raise TypeError(f"the values of {pairs[0][1]!r} and its like must be strings or numbers")

    def convert(value: Any, seen: Seen) -> Any:
        for pair in pairs:
            source, target = pair if seen is None else pair[::-1]
            if type(value) is type(source) and value == source:
                return target
        raise Misfit("expected one of " + ", ".join(json.dumps(written) for written, _ in pairs))

    return convert


def _flags(kind: type[enum.Flag]) -> Converter:
    """Any combination of the members. Other bits are refused, since Python keeps an object for each value that it has met."""
    known = 0
    for member in kind.__members__.values():
        known |= member.value

    def convert(value: Any, seen: Seen) -> Any:
        _expect(value, int if seen is None else kind, "an integer", seen)
        bits = value if seen is None else value.value
        if bits >= 0 and not bits & ~known:
            with contextlib.suppress(ValueError):
                flags = kind(bits)
                return flags if seen is None else bits
        raise Misfit(f"expected a combination of the flags of {kind.__name__}")

    return convert


def _sequence(kind: type, converters: list[Converter], fixed: bool) -> Converter:
    def convert(value: Any, seen: Seen) -> Any:
        _expect(value, list if seen is None else kind, "an array", seen)
        if fixed and len(value) != len(converters):
            raise Misfit(f"expected {len(converters)} elements")
        if getattr(value, "maxlen", None) is not None:
            raise Misfit("would lose its maxlen in a restore: remove old elements yourself")
        if kind is not tuple:
            once(value, seen)
        if fixed:
            result = [inside(i, converters[i], each, seen) for i, each in enumerate(value)]
        else:
            result = elements(converters[0], enumerate(value), seen)
        return kind(result) if seen is None else result

    return convert


def elements(convert: Converter, numbered: Iterable[tuple[int, Any]], seen: Seen) -> list[Any]:
    result = []
    for i, each in numbered:
        try:
            result.append(convert(each, seen))
        except Misfit as misfit:
            result.append(_excused(i, misfit, each, seen))
    return result


def key(hint: Any) -> Converter:
    """The keys of JSON are strings, so an integer is read from its digits."""
    if isinstance(hint, typing.NewType):
        return key(hint.__supertype__)
    if hint in (UUID, date):
        return _text(hint)
    if isinstance(hint, type) and issubclass(hint, enum.Flag):
        digits, flags = key(int), _flags(hint)
        return lambda name, seen: flags(digits(name, None), None) if seen is None else flags(name, seen)
    if isinstance(hint, type) and issubclass(hint, enum.Enum) and {type(each.value) for each in hint} in ({str}, {int}):
        return _choice([(str(each.value), each) for each in hint])
    if hint not in (str, int):
        raise TypeError(f"{hint} is no key in JSON: use str, int, UUID, date, or an enum of strings or of integers")

    def convert(name: Any, seen: Seen) -> Any:
        if type(name) is str is hint:
            return name
        _expect(name, str if seen is None else hint, "a string", seen)
        try:
            return hint(name)
        except ValueError:
            raise Misfit("expected an integer as the key") from None

    return convert


def _mapping(keys: Converter, values: Converter) -> Converter:
    def convert(value: Any, seen: Seen) -> Any:
        _expect(value, dict, "an object", seen)
        once(value, seen)
        return entries(keys, values, value.items(), seen)

    return convert


def entries(keys: Converter, values: Converter, pairs: Iterable[tuple[Any, Any]], seen: Seen) -> dict[Any, Any]:
    result = {}
    for name, each in pairs:
        try:
            converted = keys(name, seen)
        except Misfit as misfit:
            converted = _excused(name, misfit, name, seen)
        try:
            result[converted] = values(each, seen)
        except Misfit as misfit:
            result[converted] = _excused(name, misfit, each, seen)
    return result


def _tag(hint: Any) -> str:
    """The name of a type, which is the same in every version of Python."""
    kind, args = typing.get_origin(hint) or hint, typing.get_args(hint)
    if kind is Annotated:
        return _tag(args[0])
    if kind in (typing.Union, types.UnionType):
        return "|".join(map(_tag, args))
    return getattr(kind, "__name__", str(kind)) + (f"[{','.join(map(_tag, args))}]" if args else "")


def _union(hints: tuple[Any, ...], records: dict[type, Converter]) -> Converter:
    """Reads {"TYPE": …}, or else the first type that fits. It writes the tag unless a scalar is read right without it."""
    options = {_tag(hint): converter(hint, records) for hint in hints}
    classes = {hint: _tag(hint) for hint in hints if isinstance(hint, type)}
    if len(options) < len(hints):
        raise TypeError(f"the types of a union need different names: {', '.join(map(_tag, hints))}")
    none_fits = f"fits none of the types {', '.join(options)}"

    def read(value: Any) -> Any:
        if type(value) is dict and len(value) == 1 and (tag := next(iter(value))) in options:
            return inside(tag, options[tag], value[tag], None)
        for option in options.values():
            with contextlib.suppress(Misfit):
                return option(value, None)
        raise Misfit(none_fits)

    def write(value: Any, seen: set[int]) -> tuple[str, Any]:
        if tag := classes.get(type(value)):
            return tag, options[tag](value, seen)
        for tag, option in options.items():
            met: set[int] = set()  # a type that does not fit must leave no trace
            try:
                written = option(value, met)
            except Misfit:
                continue
            if not seen.isdisjoint(met):  # the other way round would go through all of a Lenient
                written = option(value, seen)  # this says which object is there twice
            seen |= met
            return tag, written
        raise Misfit(none_fits)

    def convert(value: Any, seen: Seen) -> Any:
        if seen is None:
            return read(value)
        tag, written = write(value, seen)
        return written if type(written) in SCALARS and type(read(written)) is type(value) else {tag: written}

    return convert


def _typed_dict(kind: Any, records: dict[type, Converter]) -> Converter:
    fields: dict[str, Converter] = {}
    required: list[str] = []

    def convert(value: Any, seen: Seen) -> Any:
        converted = members(fields, required, value, seen)
        once(value, seen)
        return {name: converted[name] for name in value if name in converted}  # a dict keeps its order

    records[kind] = convert
    for name, hint in typing.get_type_hints(kind, include_extras=True).items():
        mark = typing.get_origin(hint)
        if mark is Required or (mark is not NotRequired and name in kind.__required_keys__):
            required.append(name)
        fields[name] = converter(typing.get_args(hint)[0] if mark in (Required, NotRequired) else hint, records)
    return convert


def _named_tuple(kind: Any, records: dict[type, Converter]) -> Converter:
    """It is written as an object, so that fields can be added. An array is read too, since an answer has that form."""
    fields: dict[str, Converter] = {}
    required = [name for name in kind._fields if name not in kind._field_defaults]

    def convert(value: Any, seen: Seen) -> Any:
        if seen is not None:
            _expect(value, kind, "an object", seen)
            return members(fields, required, value._asdict(), seen)
        if type(value) is list and len(value) <= len(fields):
            value = dict(zip(fields, value, strict=False))
        return kind(**members(fields, required, value))

    records[kind] = convert
    hints = typing.get_type_hints(kind, include_extras=True)
    fields.update({name: converter(hints.get(name, Any), records) for name in kind._fields})
    return convert


def _anything(value: Any, seen: Seen) -> Any:
    if seen is None or type(value) in SCALARS:
        return value
    if type(value) not in (list, dict):
        raise Misfit(f"is a {type(value).__name__}, but Any stands for the types of JSON")
    return (_sequence(list, [_anything], False) if type(value) is list else _mapping(key(str), _anything))(value, seen)


def members(fields: dict[str, Converter], required: list[str], value: Any, seen: Seen = None) -> dict[str, Any]:
    """Converts the fields of a dataclass, or the arguments of a method."""
    if type(value) is not dict or value.keys() != fields.keys():
        fields = _present(fields, required, value, seen)
    result = {}
    for name, convert in fields.items():
        try:
            result[name] = convert(value[name], seen)
        except Misfit as misfit:
            result[name] = _excused(name, misfit, value[name], seen)
    return result


def _present(fields: dict[str, Converter], required: list[str], value: Any, seen: Seen) -> dict[str, Converter]:
    """The fields that an object has. Raises Misfit if it has too few or too many."""
    _expect(value, dict, "an object", seen)
    for name in value:
        if name in fields:
            continue
        if isinstance(seen, Lenient):
            fields = {**fields, name: _anything}
        elif not _handover.drops(name):
            raise UnknownField(f"there is no field {json.dumps(name[:60])}" + (f", only {', '.join(fields)}" if fields else ""))
    for name in required:
        if name not in value:
            raise Misfit(f'the field "{name}" is missing')
    return {name: convert for name, convert in fields.items() if name in value}


def attributes(kind: Any, fields: dict[str, Converter], value: Any, seen: Seen) -> dict[str, Any]:
    """Writes the fields of a dataclass."""
    if type(value) is not kind:
        _expect(value, kind, "an object", seen)
    if not kind.__dataclass_params__.frozen:
        once(value, seen)
    own = getattr(value, "__dict__", fields)
    if own.keys() != fields.keys():
        names = [*fields, *(name for name in own if not name.startswith("_"))]
        return members(fields, [], {name: getattr(value, name) for name in names}, seen)
    result = {}
    for name, convert in fields.items():
        try:
            result[name] = convert(getattr(value, name), seen)
        except Misfit as misfit:
            result[name] = _excused(name, misfit, getattr(value, name), seen)
    return result


def required_fields(kind: Any) -> list[str]:
    return [f.name for f in dataclasses.fields(kind) if f.default is f.default_factory is dataclasses.MISSING]


def record(kind: Any, records: dict[type, Converter], fields: dict[str, Converter]) -> Converter:
    """The converter of a dataclass. It adds those of its fields to the empty `fields`.

    The outermost one is the machine: it may have Timers, and is read as a dict of fields.
    """
    required = required_fields(kind)

    def convert(value: Any, seen: Seen) -> Any:
        return kind(**members(fields, required, value)) if seen is None else attributes(kind, fields, value, seen)

    for name, value in inspect.getmembers_static(kind):
        if name[0].islower() and isinstance(value, _MUTABLE):
            raise TypeError(
                f"{kind.__name__}.{name} belongs to the class, so snapshots would miss it: "
                "give it a type and field(default_factory=...), or a name in capitals if it is constant"
            )
    outermost = not records
    records[kind] = convert
    hints = typing.get_type_hints(kind, include_extras=True)
    for field in dataclasses.fields(kind):
        hint = hints[field.name]
        try:
            if not field.init:
                raise TypeError("a field with init=False cannot be restored")
            if outermost and typing.get_origin(hint) is Timers:
                timer = _sequence(tuple, [converter(each, records) for each in (int, str, *typing.get_args(hint))], True)
                fields[field.name] = _sequence(Timers, [timer], False)
            else:
                fields[field.name] = converter(hint, records)
        except TypeError as error:
            raise TypeError(f"{kind.__name__}.{field.name}: {error}") from None
    if outermost:
        return lambda value, seen: members(fields, required, value) if seen is None else convert(value, seen)
    return convert
