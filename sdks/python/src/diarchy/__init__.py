"""The client of Diarchy. `diarchy.aio` is the same for asyncio, and `diarchy.plugin` is for state machines.

with diarchy.Client("127.0.0.1:7960") as client:
    client.kv("kv-vsr").put("apples", "ten")
"""

from ._blocking import KV, Batch, Client, Group, Lock, Session
from ._consumed import ConsumedEvent, Consumer
from ._errors import Conflict, ConsumerRewound, Error, Happened, Refused
from ._kv import Change, If, Item, Op, Outcome
from ._values import TLS, Consistency, Event, Result, Token

__all__ = [
    "KV", "TLS", "Batch", "Change", "Client", "Conflict", "Consistency", "ConsumedEvent", "Consumer", "ConsumerRewound",
    "Error", "Event", "Group", "Happened", "If", "Item", "Lock", "Op", "Outcome", "Refused", "Result", "Session", "Token",
]  # fmt: skip
