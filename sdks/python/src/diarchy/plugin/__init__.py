"""Replicated state machines in Python. Read _machine.py first; docs/python-plugins.md is the manual.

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

from .._errors import Refused
from . import _guard
from ._calls import Call, Calls, Notice
from ._entry import Entry
from ._guard import NotDeterministic
from ._machine import Machine, Output, Step, command, query
from ._server import serve
from ._timers import Timers

__all__ = [
    "Call", "Calls", "Entry", "Machine", "NotDeterministic", "Notice", "Output", "Refused", "Step", "Timers",
    "command", "query", "serve",
]  # fmt: skip

_guard.install()
