"""A command or query as a client sees it: from the method's arguments to JSON, and from its answer to its type."""

import functools
import inspect
import json
import typing
from collections.abc import Callable
from datetime import datetime
from typing import Any

from . import _codec, _handover


class _Sending(_codec.Lenient):
    """Unlike a state, arguments may have one object twice. Whether they fit is for the machine to say."""

    def add(self, _: int) -> None:
        pass


def _moment(value: Any, seen: _codec.Seen) -> Any:
    """Unlike a state, an argument may have any time zone."""
    if not isinstance(value, datetime):
        raise _codec.Misfit("expected a datetime")
    return value.isoformat()


class Signature:
    def __init__(self, method: Callable[..., Any]) -> None:
        self.kind: str = getattr(method, "diarchy", "")
        if self.kind not in ("command", "query") or inspect.ismethod(method):
            raise TypeError(f"expected a @command or @query of a machine's class, as in Store.add, not {method!r}")
        self.name: str = method.__name__
        parameters = list(inspect.signature(method).parameters.values())[1:]
        hints = typing.get_type_hints(method, include_extras=True)
        self._parameters = inspect.Signature(parameters)
        self._is_whole = len(parameters) == 1 and parameters[0].kind is inspect.Parameter.POSITIONAL_ONLY
        self._writers = {p.name: _codec.converter(hints.get(p.name, Any), {datetime: _moment}) for p in parameters}
        self._is_bytes = hints.get("return") is bytes
        self._reader = _reader(hints.get("return", Any))

    def write(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> bytes:
        bound = self._parameters.bind(*args, **kwargs)
        if self._is_whole:  # otherwise the defaults are those of the machine's version
            bound.apply_defaults()
        fields = {name: _codec.inside(name, self._writers[name], value, _Sending()) for name, value in bound.arguments.items()}
        return _codec.dump({self.name: next(iter(fields.values())) if self._is_whole else fields})

    def read(self, answer: bytes) -> Any:
        """Raises ValueError if the answer is not of the type."""
        if self._is_bytes:
            return answer
        with _handover.during(True, ["*"]):  # a later version of the machine may answer with more fields
            return self._reader(json.loads(answer), None)


def _reader(hint: Any) -> _codec.Converter:
    try:
        return _codec.converter(hint, {object: _codec.converter(Any, {})})  # with no entry, a dataclass would be a machine
    except TypeError:  # such as object, or a dict without the types of its keys and values
        return _codec.converter(Any, {})


signature_of = functools.lru_cache(1024)(Signature)
