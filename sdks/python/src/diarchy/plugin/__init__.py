"""Replicated state machines in Python. Read _machine.py first; docs/developing/python-plugins.md is the manual.

@dataclass
class Counter(Machine):
    name = "counter"
    total: int = 0

    @command
    def add(self, by: int) -> int:
        self.total += by
        return self.total

serve(Counter)
"""

from typing import TYPE_CHECKING

from .._errors import Refused
from . import _guard
from ._calls import Call, Calls, Notice
from ._entry import Entry
from ._guard import NotDeterministic
from ._machine import Machine, Output, Step, command, query
from ._server import serve
from ._timers import Timers

__all__ = [
    "Call", "Calls", "Entry", "Machine", "NotDeterministic", "Notice", "Output", "Refused", "SqlMachine", "Step",
    "Timers", "command", "query", "serve",
]  # fmt: skip

if TYPE_CHECKING:
    from ._sql.machine import SqlMachine
else:

    def __getattr__(name: str) -> type:
        """A machine in memory runs on a Python without sqlite3."""
        if name != "SqlMachine":
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from ._sql.machine import SqlMachine

        return SqlMachine


_guard.install_in_plugin()
