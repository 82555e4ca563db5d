"""Guards the clocks and random numbers in modules that a test has imported before the test harness.

In a plugin the guard is installed before all of them, so this makes a test see what a replica would.
"""

import contextlib
import functools
import site
import sys
from types import FunctionType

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
            _rebind_members(loaded, name, set())


def _rebind_members(owner: object, module: str, seen: set[int]) -> None:
    """Follows the classes and functions that the module defines. isinstance would evaluate lazy objects, such as Django's."""
    seen.add(id(owner))
    for name, member in list(vars(owner).items()):
        value = member.__func__ if type(member) in (staticmethod, classmethod) else member
        if guarded := replacement(value):
            setattr(owner, name, guarded)
        elif type(value) is FunctionType and value.__module__ == module:
            _rebind_function(value)
        elif issubclass(type(value), type) and value.__module__ == module and id(value) not in seen:
            _rebind_members(value, module, seen)


def _rebind_function(function: FunctionType) -> None:
    """A dataclass keeps each `default_factory` in the closure of its constructor."""
    if function.__defaults__:
        function.__defaults__ = tuple(replacement(value) or value for value in function.__defaults__)
    if function.__kwdefaults__:
        function.__kwdefaults__ = {name: replacement(value) or value for name, value in function.__kwdefaults__.items()}
    for cell in function.__closure__ or ():
        with contextlib.suppress(ValueError):  # the cell is empty
            if guarded := replacement(cell.cell_contents):
                cell.cell_contents = guarded
