"""Chooses a replica in the client's zone for the first attempt of a read.

That node answers from its own replica if it can, and forwards the read otherwise.
So the choice decides only how long a read takes.
"""

import random
import time
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

_AVOID_FOR = 5.0


@dataclass
class NearReads:
    """How a group's reads of one consistency have fared in the client's zone."""

    answered: int = 0
    failures: int = 0  # each makes the client choose the zone's next replica
    avoid_until: float = 0

    def avoid(self) -> None:
        """Makes the reads take the usual path for a while."""
        if time.monotonic() >= self.avoid_until:
            self.avoid_until = time.monotonic() + _AVOID_FOR
            self.failures += 1


class Zone:
    def __init__(self, name: str) -> None:
        self._name = name
        self._spread = random.randrange(1 << 16)  # so that many clients spread over the replicas of a zone
        self._replicas: dict[str, list[str]] = {}  # addresses by group; replaced as a whole
        self.is_listed = False

    def adopt(self, nodes: Iterable[Any]) -> None:
        """Takes the replicas from a node's list."""
        replicas: dict[str, list[str]] = {}
        for node in nodes:
            if node.zone == self._name and node.status not in ("failed", "left"):
                for group in node.groups:
                    replicas.setdefault(group, []).append(node.client_addr)
        self._replicas, self.is_listed = replicas, True

    def candidates(self, group: str, leader: str, past: NearReads) -> list[str]:
        """For any thread. The leader comes first if it is in the zone, because it never has to forward."""
        addresses = self._replicas.get(group)
        if not addresses or time.monotonic() < past.avoid_until:
            return []
        first = addresses.index(leader) if leader in addresses else (self._spread + past.failures) % len(addresses)
        return addresses[first:] + addresses[:first]
