"""Prints the public names of the package, one promise a line. A compatible change only adds lines."""

import dataclasses
import enum
import importlib
import inspect
import re
from collections.abc import Callable, Iterator
from typing import Any

MODULES = ["diarchy", "diarchy.aio", "diarchy.plugin", "diarchy.plugin.testing"]
# Other special methods come and go with the version of Python.
PROTOCOLS = re.compile(r"__(a?enter|a?exit|a?iter|len|bool|contains|getitem|call)__")
# Programs do not call the constructors of these.
MADE_BY_THE_CLIENT = {"Batch", "Group", "KV", "Lock", "Session"}


def of_function(name: str, function: Callable[..., Any], *, bound: bool) -> Iterator[str]:
    if inspect.isasyncgenfunction(function):
        yield f"{name} is iterated with async for"
    elif not inspect.isclass(function):
        yield f"{name} is {'awaited' if inspect.iscoroutinefunction(function) else 'called without await'}"
    parameters = list(inspect.signature(function).parameters.values())[bound:]
    positional = [p for p in parameters if p.kind in (p.POSITIONAL_ONLY, p.POSITIONAL_OR_KEYWORD)]
    needed = "".join(f" and {p.name}=" for p in parameters if p.kind is p.KEYWORD_ONLY and p.default is p.empty)
    for count in range(sum(p.default is p.empty for p in positional), len(positional) + 1):
        yield f"{name} takes {count} by position{needed}"
    for place, p in enumerate(parameters, 1):
        if p.kind is p.POSITIONAL_OR_KEYWORD:
            yield f"{name} has {p.name} as argument {place}"
        if p.kind in (p.POSITIONAL_OR_KEYWORD, p.KEYWORD_ONLY):
            yield f"{name} takes {p.name}="
        elif p.kind is not p.POSITIONAL_ONLY:
            yield f"{name} takes any number of {p.kind.description} arguments"


def of_class(name: str, cls: type) -> Iterator[str]:
    for base in cls.__mro__[1:]:
        if issubclass(base, BaseException) or base in (str, int, tuple):
            yield f"{name} derives from {base.__name__}"
    if issubclass(cls, enum.Enum):
        yield from (f"{name}.{member.name} = {member.value!r}" for member in cls)
        return
    own = [vars(base) for base in cls.__mro__ if base.__module__.startswith("diarchy")]
    members = {member for fields in own for member in fields}
    if dataclasses.is_dataclass(cls):
        members |= {field.name for field in dataclasses.fields(cls)}
    else:
        for source in (inspect.getsource(fields["__init__"]) for fields in own if "__init__" in fields):
            members |= set(re.findall(r"\bself\.(\w+)(?:: [^=\n]+)? = ", source))
    if "__init__" in members and cls.__name__ not in MADE_BY_THE_CLIENT:
        yield from of_function(name, cls, bound=False)
    for member in members:
        if PROTOCOLS.fullmatch(member):
            yield f"{name}.{member}"
        elif not member.startswith("_"):
            yield f"{name}.{member}"
            if inspect.isfunction(method := getattr(cls, member, None)) or inspect.ismethod(method):
                yield from of_function(f"{name}.{member}", method, bound=inspect.isfunction(inspect.getattr_static(cls, member)))


def of_module(module: str) -> Iterator[str]:
    imported = importlib.import_module(module)
    for public in imported.__all__:
        name, value = f"{module}.{public}", getattr(imported, public)
        yield name
        if inspect.isclass(value):
            yield from of_class(name, value)
        elif inspect.isfunction(value):
            yield from of_function(name, value, bound=False)


if __name__ == "__main__":
    print("\n".join(sorted({line for module in MODULES for line in of_module(module)})))
