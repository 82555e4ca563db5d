"""Guards the clocks and random numbers in modules that a test has imported before the test harness.

In a plugin the guard is installed before all of them, so this makes a test see what a replica would.
"""

import contextlib
import functools
import site
import sys
from types import FunctionType
from typing import Any

from ._guard import replacement


@functools.cache
def rebind_project(module: str) -> None:
    """The project is the package of the state machine's module, and all modules that are not installed libraries."""
    own = module.partition(".")[0]
    libraries = (*site.getsitepackages(), site.getusersitepackages())
    for name, loaded in list(sys.modules.items()):
        package = name.partition(".")[0]
        if package == "diarchy" or package in sys.stdlib_module_names:
            continue
        path = getattr(loaded, "__dict__", {}).get("__file__")
        if package == own or (isinstance(path, str) and not path.startswith(libraries)):
            _Walk(name).rebind_members(loaded)


class _Walk:
    """Follows a module's own classes and functions, and plain containers."""

    def __init__(self, module: str) -> None:
        self._module = module
        self._seen: set[int] = set()

    def rebind_members(self, owner: object) -> None:
        for name, member in list(vars(owner).items()):
            value = member.__func__ if type(member) in (staticmethod, classmethod) else member
            if name != "__builtins__" and (guarded := self._guarded(value)) is not value:
                setattr(owner, name, guarded)

    def _guarded(self, value: Any) -> Any:
        """Changes a value in place, or returns its replacement. isinstance would evaluate lazy objects, such as Django's."""
        kind = type(value)
        if kind is tuple:
            items = tuple(map(self._guarded, value))
            return value if all(new is old for new, old in zip(items, value, strict=True)) else items
        if kind is functools.partial and (function := replacement(value.func)):
            return functools.partial(function, *value.args, **value.keywords)
        if id(value) not in self._seen:
            self._seen.add(id(value))
            self._rebind_inside(value)
        return replacement(value) or value

    def _rebind_inside(self, value: Any) -> None:
        kind = type(value)
        if kind is list:
            value[:] = map(self._guarded, value)
        elif kind is dict:
            value.update({key: self._guarded(item) for key, item in list(value.items())})
        elif issubclass(kind, type) and value.__module__ == self._module:
            self.rebind_members(value)
        elif kind is FunctionType and value.__module__ == self._module:
            value.__defaults__ = self._guarded(value.__defaults__)
            self._guarded(value.__kwdefaults__)
            for cell in value.__closure__ or ():  # the constructor of a dataclass has each default_factory there
                with contextlib.suppress(ValueError):  # the cell is empty
                    cell.cell_contents = self._guarded(cell.cell_contents)
