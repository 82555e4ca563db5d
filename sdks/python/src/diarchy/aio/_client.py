"""The client, which owns all connections and sessions."""

import asyncio
from collections.abc import Iterable
from typing import Self

from .._environment import read_environment
from .._pb import diarchy_pb2 as pb
from .._values import TLS
from ._cluster import Cluster
from ._group import Group
from ._retry import Attempts, Route
from ._session import Session
from ._store import KV


class Client:
    """A client of one cluster, for one event loop. One address (host:port) is enough: it learns the others.

    Several addresses are several arguments, a list, or one text with commas between them.
    `timeout` is for requests without their own. A node that leaves a ping unanswered for `dead_after` is left.
    """

    def __init__(
        self,
        *addresses: str | Iterable[str],
        token: str | None = None,
        tls: TLS | None = None,
        timeout: float = 10,
        dead_after: float = 1,
    ) -> None:
        self._cluster = Cluster(addresses, token, tls, timeout, dead_after)
        self._groups: dict[str, Group] = {}
        self._unclosed: set[Session] = set()

    @classmethod
    def from_env(cls, *, token: str | None = None, tls: TLS | None = None, timeout: float = 10, dead_after: float = 1) -> Self:
        """A client with the command line's variables, such as DIARCHY_ADDR. The arguments that are given come first."""
        addresses, token, tls = read_environment(token, tls)
        return cls(addresses, token=token, tls=tls, timeout=timeout, dead_after=dead_after)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def group(self, name: str) -> Group:
        """The group with this name. Nothing is sent yet."""
        return self._groups.get(name) or self._groups.setdefault(name, Group(Route(self._cluster, name), self._unclosed))

    def kv(self, name: str) -> KV:
        """The group with this name, as a key-value store."""
        return KV(self.group(name))

    async def create_group_from(
        self, source: str, name: str, *, replicas: int = 0, quota: int = 0, timeout: float | None = None
    ) -> None:
        """Creates the empty group `name`, with the build that `source` runs. The token must administer both.

        It has the source's settings, except for `replicas` and `quota` (in bytes) if they are given.
        This may be repeated, and succeeds if such a group exists already.
        """
        request = pb.CreateGroupFromRequest(source=source, spec=pb.GroupSpec(name=name, replicas=replicas, quota=quota))
        attempts = Attempts(Route(self._cluster, name), timeout, writes=True)
        await attempts.ask("CreateGroupFrom", request, waits=attempts.left)

    async def close(self) -> None:
        """Closes all sessions, and so releases all locks. Requests that are under way fail."""
        try:
            await asyncio.gather(*(session.close() for session in self._unclosed))
        finally:
            for session in list(self._unclosed):  # opened meanwhile
                session._end("the client has been closed")
            await self._cluster.close()
