"""The client of Diarchy. `diarchy.aio` is the same for asyncio, and `diarchy.plugin` is for state machines.

with diarchy.Client("127.0.0.1:7960") as client:
    client.kv("kv-vsr").put("apples", "ten")
"""

import importlib
import os
from typing import TYPE_CHECKING

from ._errors import Conflict, ConsumerRewound, Error, Happened, Refused
from ._values import TLS, Consistency, Event, Result, Token

# A plugin has no bytecode, and compiling the client would take a third of its start.
if TYPE_CHECKING or "DIARCHY_PLUGIN" not in os.environ:
    from ._blocking import KV, Batch, Client, Group, Lock, Session
    from ._consumed import ConsumedEvent, Consumer
    from ._kv import Change, If, Item, Op, Outcome
else:

    def __getattr__(name: str) -> object:
        if name == "aio":
            return importlib.import_module(".aio", __name__)
        for module in ("._kv", "._consumed", "._blocking") if name in __all__ else ():
            if found := getattr(importlib.import_module(module, __name__), name, None):
                return found
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


__all__ = [
    "KV", "TLS", "Batch", "Change", "Client", "Conflict", "Consistency", "ConsumedEvent", "Consumer", "ConsumerRewound",
    "Error", "Event", "Group", "Happened", "If", "Item", "Lock", "Op", "Outcome", "Refused", "Result", "Session", "Token",
]  # fmt: skip
