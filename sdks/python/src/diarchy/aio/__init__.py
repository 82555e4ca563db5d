"""The client for asyncio, which the blocking client runs too. Read _client.py first.

From the bottom: _link is one connection, _cluster knows the nodes, _retry repeats a request, _session
executes commands once, _scope keeps these within one process and event loop, and _group and _store are what a program calls.
"""

from ._client import Client
from ._consuming import Batch
from ._group import Group
from ._session import Session
from ._store import KV, Lock

__all__ = ["KV", "Batch", "Client", "Group", "Lock", "Session"]
