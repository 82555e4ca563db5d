"""The variables by which the command line finds a cluster: see docs/developing/clients.md."""

import logging
import os
import re
from pathlib import Path

from ._textfile import read_token
from ._values import TLS


def read_environment(token: str | None, tls: TLS | None) -> tuple[list[str], str | None, TLS | None]:
    """The addresses, the token and the TLS of a client. It reads no file for what the program has given itself."""
    given = [address.strip() for address in (os.environ.get("DIARCHY_ADDR") or "127.0.0.1:7960").split(",")]
    tls = tls or _tls() or (TLS() if any(address.startswith("https://") for address in given) else None)
    if tls and any(address.startswith("http://") for address in given):
        raise ValueError("DIARCHY_ADDR has http://, but https:// or DIARCHY_CA_FILE turns TLS on: leave one of them out")
    return [_host_port(address) for address in given], _token() if token is None else token, tls


def _host_port(address: str) -> str:
    """Keeps http://, which allows a token without TLS."""
    bare = re.sub(r"^https://|/$", "", address)
    if "://" not in address or re.search(r":\d+$", bare):
        return bare
    return f"{bare}:{443 if address.startswith('https:') else 80}"


def _token() -> str | None:
    token, file = os.environ.get("DIARCHY_TOKEN", "").strip(), os.environ.get("DIARCHY_TOKEN_FILE")
    if token or not file:
        return token or None
    if (found := read_token(Path(file))) is None:
        logging.getLogger("diarchy").warning("%s has no token: it is empty, or has only comments", file)
    return found


def _tls() -> TLS | None:
    ca, cert, key = (os.environ.get(f"DIARCHY_{name}_FILE") or None for name in ("CA", "CERT", "KEY"))
    if (cert is None) != (key is None):
        raise ValueError("set both DIARCHY_CERT_FILE and DIARCHY_KEY_FILE, or neither")
    if cert and not ca:
        raise ValueError("TLS needs DIARCHY_CA_FILE, the authority that signed the nodes' certificates")
    return TLS(ca, cert, key) if ca else None
