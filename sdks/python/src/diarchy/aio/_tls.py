"""A client's TLS files, which may be replaced while it runs."""

import os
from contextlib import suppress
from pathlib import Path
from typing import Any

import grpc

from .._values import TLS


class Credentials:
    """Follows the files. Threads may share it: at worst, two load the same change."""

    def __init__(self, tls: TLS) -> None:
        self._paths = [Path(p).absolute() if p else None for p in (tls.ca, tls.key, tls.cert)]
        self._use(self._read())

    def current(self) -> Any:
        """gRPC's credentials for a new connection. While the files are missing or half replaced, the previous ones."""
        with suppress(OSError, ImportError):
            contents = self._read()
            if contents != self._loaded[0]:
                self._parse()  # gRPC accepts any bytes, and fails only when it connects
                if contents == self._read():  # so it is these that were validated
                    self._use(contents)
        return self._loaded[1]

    def context(self) -> Any:
        """An SSLContext with the present files, for a connection without gRPC."""
        context = self._parse()
        context.set_alpn_protocols(["http/1.1"])
        if self._paths[0]:
            return context
        if roots := os.environ.get("GRPC_DEFAULT_SSL_ROOTS_FILE_PATH"):
            context.load_verify_locations(roots)
        else:
            context.load_default_certs()
        return context

    def _read(self) -> list[bytes | None]:
        return [path.read_bytes() if path else None for path in self._paths]

    def _use(self, contents: list[bytes | None]) -> None:
        self._loaded = contents, grpc.ssl_channel_credentials(*contents)

    def _parse(self) -> Any:
        import ssl  # not every Python has it, and plugins do not need it

        ca, key, cert = self._paths
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        if ca:
            context.load_verify_locations(ca)
        if cert:
            context.load_cert_chain(cert, key, password="")  # never a prompt
        return context
