"""The client, which owns all connections and sessions."""

from collections.abc import Iterable
from typing import Self

from .._environment import read_environment
from .._pb import diarchy_pb2 as pb
from .._values import TLS
from ._group import Group
from ._retry import Attempts, Route
from ._scope import Scope, Scopes
from ._settings import Settings
from ._store import KV


class Client:
    """A client of one cluster. One address (host:port) is enough: it learns the others.

    Several addresses are several arguments, a list, or one text with commas between them.
    Without `tls`, the token goes only to loopback addresses, unless an address beyond loopback begins with http://.
    `timeout` is for requests without their own. A node that leaves a ping unanswered for `dead_after` is left.
    With `zone`, linearizable and stale reads go to a replica in that zone, if it answers within `dead_after`.
    """

    _group_class = Group

    def __init__(
        self,
        *addresses: str | Iterable[str],
        token: str | None = None,
        tls: TLS | None = None,
        timeout: float = 10,
        dead_after: float = 1,
        zone: str | None = None,
    ) -> None:
        self._scopes = Scopes(Settings(addresses, token, tls, timeout, dead_after, zone))
        self._groups: dict[str, Group] = {}

    @classmethod
    def from_env(
        cls,
        *,
        token: str | None = None,
        tls: TLS | None = None,
        timeout: float = 10,
        dead_after: float = 1,
        zone: str | None = None,
    ) -> Self:
        """A client with the command line's variables, such as DIARCHY_ADDR. The arguments that are given come first."""
        addresses, token, tls = read_environment(token, tls)
        return cls(addresses, token=token, tls=tls, timeout=timeout, dead_after=dead_after, zone=zone)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def group(self, name: str) -> Group:
        """The group with this name. Nothing is sent yet."""
        return self._groups.get(name) or self._groups.setdefault(name, self._group_class(name, self._scopes))

    def kv(self, name: str) -> KV:
        """The group with this name, as a key-value store."""
        return KV(self.group(name))

    async def create_group_from(
        self,
        source: str,
        name: str,
        *,
        replicas: int = 0,
        quota: int = 0,
        inherit_access: bool = False,
        timeout: float | None = None,
    ) -> None:
        """Creates the empty group `name`, with the build that `source` runs. The token must administer both.

        It has the source's settings, except for `replicas` and `quota` (in bytes) if they are given.
        If an access rule names a destroyed group `name`, this needs `inherit_access`.
        This may be repeated, and succeeds if such a group exists already.
        """
        spec = pb.GroupSpec(name=name, replicas=replicas, quota=quota, inherit_access=inherit_access)
        request = pb.CreateGroupFromRequest(source=source, spec=spec)

        async def create(scope: Scope) -> None:
            attempts = Attempts(Route(scope.cluster, name), timeout, writes=True)
            await attempts.ask("CreateGroupFrom", request, waits=attempts.left)

        await self._scopes.run(create)

    async def close(self) -> None:
        """Closes all sessions, and so releases all locks. Requests that are under way fail."""
        await self._scopes.close()
