"""What a snapshot or restore must know if it is part of an upgrade. Authors override both, so it is no argument of theirs."""

import contextlib
from collections.abc import Iterable, Iterator
from contextvars import ContextVar

_dropped = ContextVar[frozenset[str] | None]("dropped", default=None)


@contextlib.contextmanager
def during(is_upgrade: bool, drop_fields: Iterable[str] = ()) -> Iterator[None]:
    """Of a path, only the last name counts here. The node checks that no other field of that name is lost."""
    names = frozenset(field if field == "*" else field.rstrip(".*").rpartition(".")[2] for field in drop_fields)
    outside = _dropped.set(names if is_upgrade else None)
    try:
        yield
    finally:
        _dropped.reset(outside)


def is_under_way() -> bool:
    return _dropped.get() is not None


def drops(field: str) -> bool:
    return not {field, "*"}.isdisjoint(_dropped.get() or ())
