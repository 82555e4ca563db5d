"""A client's TLS files, which may be replaced while it runs."""

import os
import re
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

import grpc

from .._textfile import read_pem
from .._values import TLS


class _File(NamedTuple):
    path: Path
    pem: bytes


class _Files(NamedTuple):
    """In the order of gRPC's arguments."""

    ca: _File | None
    key: _File | None
    cert: _File | None


class Credentials:
    """Follows the files. Threads may share it: at worst, two load the same change."""

    def __init__(self, tls: TLS) -> None:
        self._ca, self._key, self._cert = (Path(p).absolute() if p else None for p in (tls.ca, tls.key, tls.cert))
        self._use(self._read())

    def current(self) -> Any:
        """gRPC's credentials for a new connection. While the files are missing or half replaced, the previous ones."""
        with suppress(OSError, ValueError):
            if (files := self._read()) != self._loaded[0]:
                self._use(files)
        return self._loaded[1]

    def context(self) -> Any:
        """The same as an SSLContext, for a connection without gRPC."""
        self.current()
        context = _parse(self._loaded[0])
        context.set_alpn_protocols(["http/1.1"])
        if self._ca:
            return context
        if roots := os.environ.get("GRPC_DEFAULT_SSL_ROOTS_FILE_PATH"):
            context.load_verify_locations(roots)
        else:
            context.load_default_certs()
        return context

    def advice(self, failure: str) -> str:
        """Names the file that may have caused this failure of a new connection. A rejected certificate only ends it."""
        if self._ca and re.search(r"(?i)verify.failed|handshake failed[.\s]*$", failure):
            return f" (is {self._ca} the authority of this cluster?)"
        if self._cert and re.search(r"(?i)alert|(read|unwrap) failed|socket closed|reset by peer|broken pipe", failure):
            return f" (is {self._cert} from this cluster's authority, and still valid?)"
        return ""

    def _read(self) -> _Files:
        return _Files(
            _File(self._ca, read_pem(self._ca, "certificate")) if self._ca else None,
            _File(self._key, read_pem(self._key, "private key")) if self._key else None,
            _File(self._cert, read_pem(self._cert, "certificate")) if self._cert else None,
        )

    def _use(self, files: _Files) -> None:
        if any(files):
            with suppress(ImportError, _TooWeak):
                _parse(files)  # gRPC accepts any bytes, and fails only when it connects
        self._loaded = files, grpc.ssl_channel_credentials(*(file.pem if file else None for file in files))


class _TooWeak(ValueError):
    """Python's policy refuses a certificate, which gRPC may still accept."""


def _parse(files: _Files) -> Any:
    """Returns an SSLContext, or raises a ValueError that names the file."""
    import ssl  # not every Python has it, and plugins do not need it

    def trusting(file: _File | None) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        if file:
            try:
                with _path_of(file) as path:
                    context.load_verify_locations(path)
            except ssl.SSLError as error:
                raise ValueError(f"{file.path} contains a damaged certificate: {error}") from None
        return context

    context = trusting(files.ca)
    if files.cert and files.key:
        try:
            with _path_of(files.cert) as cert, _path_of(files.key) as key:
                context.load_cert_chain(cert, key, password="")  # never a prompt
        except ssl.SSLError as error:
            if str(error.reason).endswith(("TOO_SMALL", "TOO_WEAK")):
                raise _TooWeak(f"{files.cert.path}: {error}") from None
            trusting(files.cert)  # OpenSSL does not say which of the two files it cannot read
            raise ValueError(
                f"the key {files.key.path} is damaged, or does not belong to the certificate {files.cert.path}: {error}"
            ) from None
    return context


@contextmanager
def _path_of(file: _File) -> Iterator[str | Path]:
    """A path with only the blocks, because the module ssl reads keys only from files. It avoids a copy on disk if it can."""
    if memory := _memory_file():
        with memory:
            memory.write(file.pem)
            memory.flush()
            yield f"/proc/self/fd/{memory.fileno()}"
    elif file.path.is_file() and file.path.read_bytes().replace(b"\r\n", b"\n") == file.pem:
        yield file.path
    else:
        with tempfile.TemporaryDirectory() as private:
            (copy := Path(private, "copy.pem")).write_bytes(file.pem)
            yield copy


def _memory_file() -> Any:
    """Only Linux has these, and a sandbox may forbid them."""
    with suppress(OSError):
        if (create := getattr(os, "memfd_create", None)) and os.access("/proc/self/fd", os.R_OK):
            return open(create("diarchy"), "wb")
    return None
