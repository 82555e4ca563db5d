"""The arguments of a client."""

import re
from collections.abc import Iterable, Sequence

from .._values import TLS
from ._tls import Credentials

ADDRESS = re.compile(r"(\[[0-9a-fA-F:.]+\]|[\w.-]+):\d{1,5}")


class Settings:
    """Validated, and the same in every process and event loop."""

    def __init__(self, given: Sequence[object], token: str | None, tls: TLS | None, timeout: float, dead_after: float) -> None:
        self.addresses = sorted(set(_addresses(given)))
        if token and not (token.isascii() and token.isprintable()):
            raise ValueError("the token has a line break or another character that no token has")
        if not (timeout > 0 and dead_after > 0):
            raise ValueError("timeout and dead_after must be above 0")
        self.timeout, self.dead_after = timeout, dead_after
        self.headers = [("authorization", f"Bearer {token}")] if token else []
        self.credentials = Credentials(tls) if tls else None
        self.is_blocking = False  # then links get direct connections


def _addresses(given: Sequence[object]) -> list[str]:
    texts = [text for each in given for text in (each if isinstance(each, Iterable) and not isinstance(each, str) else [each])]
    addresses = [address.strip() for text in texts for address in str(text).split(",")]
    if not addresses or not all(ADDRESS.fullmatch(a) and int(a.rpartition(":")[2]) < 1 << 16 for a in addresses):
        raise ValueError(f"expected the client ports of some nodes as host:port, not {texts!r}")
    return addresses
