"""The arguments of a client."""

import ipaddress
import re
from collections.abc import Iterable, Sequence

from .._values import TLS
from ._tls import Credentials

ADDRESS = re.compile(r"(\[[0-9a-fA-F:.]+\]|[\w.-]+):\d{1,5}")
_HTTP = "http://"


class Settings:
    """Validated, and the same in every process and event loop."""

    def __init__(
        self,
        given: Sequence[object],
        token: str | None,
        tls: TLS | None,
        timeout: float,
        dead_after: float,
        zone: str | None = None,
    ) -> None:
        addresses = _addresses(given)
        self.addresses = sorted({address.removeprefix(_HTTP) for address in addresses})
        plain = [address.removeprefix(_HTTP) for address in addresses if address.startswith(_HTTP)]
        if plain and tls:
            raise ValueError("an address has http://, but tls is set: leave one of them out")
        # A loopback address may be a tunnel, so its http:// says nothing about the network.
        self._stays_local = bool(token) and not tls and all(map(_is_loopback, plain))
        for address in self.addresses:
            if not self.may_use(address):
                raise ValueError(
                    f"the token is not sent to {address} without TLS: set DIARCHY_CA_FILE or tls, "
                    f"or use the address http://{address} on a network that you trust"
                )
        if token and not (token.isascii() and token.isprintable()):
            raise ValueError("the token has a line break or another character that no token has")
        if not (timeout > 0 and dead_after > 0):
            raise ValueError("timeout and dead_after must be above 0")
        if not isinstance(zone, str | None):
            raise TypeError(f"expected the name of a zone, not {zone!r}")
        self.timeout, self.dead_after, self.zone = timeout, dead_after, zone
        self.headers = [("authorization", f"Bearer {token}")] if token else []
        self.credentials = Credentials(tls) if tls else None
        self.is_blocking = False  # then links get direct connections

    def may_use(self, address: str) -> bool:
        """False if a connection to this address would expose the token."""
        return not self._stays_local or _is_loopback(address)


def _is_loopback(address: str) -> bool:
    host = address.rpartition(":")[0].strip("[]")
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost" or host.endswith(".localhost")


def _addresses(given: Sequence[object]) -> list[str]:
    texts = [text for each in given for text in (each if isinstance(each, Iterable) and not isinstance(each, str) else [each])]
    addresses = [address.strip() for text in texts for address in str(text).split(",")]
    if not addresses or not all(
        ADDRESS.fullmatch(a.removeprefix(_HTTP)) and int(a.rpartition(":")[2]) < 1 << 16 for a in addresses
    ):
        raise ValueError(f"expected the client ports of some nodes as host:port, not {texts!r}")
    return addresses
