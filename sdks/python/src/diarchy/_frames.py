"""A blocking connection with the Go client's frames: see docs/internals/adr/0003-client-stream.md.

Every failure is an OSError, after which the connection is of no more use.
"""

import contextlib
import selectors
import signal
import socket
import sys
import time
import traceback
from collections.abc import Iterable
from typing import Any

from google.protobuf.message import DecodeError

from ._pb import diarchy_pb2 as pb

_UPGRADE = (("connection", "Upgrade"), ("upgrade", "diarchy-grpc"), ("diarchy-frames", "1"))
_HEADERS_BYTES_MAX = 16 << 10
_LENGTH_BYTES = 4
_LAST_FRAME = 1 << 31
_PING = bytes(_LENGTH_BYTES)
_READ_BYTES = 32 << 10  # more than a TLS record, so that no decrypted bytes stay behind
_SILENT_MAX = 3  # pings


def are_sockets_usable() -> bool:
    """gevent and eventlet replace them by ones that only one thread can use.

    Scripts often restore the default for SIGPIPE. A broken connection would then kill them, since OpenSSL cannot suppress it.
    """
    if hasattr(signal, "SIGPIPE") and signal.getsignal(signal.SIGPIPE) is signal.SIG_DFL:
        return False
    secure = getattr(sys.modules.get("ssl"), "SSLSocket", socket.socket)
    return {socket.socket.__module__, secure.__module__} <= {"socket", "ssl"}


def is_from_signal_handler(error: OSError) -> bool:
    """Handlers run inside a socket's calls, and those for SIGALRM commonly raise the same TimeoutError as the socket."""
    *_, (raiser, _) = traceback.walk_tb(error.__traceback__)
    is_from_system = error.errno is not None and not isinstance(error, TimeoutError)  # libraries may wrap a socket's methods
    return not is_from_system and raiser.f_globals.get("__name__") not in (__name__, "ssl")


class Connection:
    """For one thread at a time, except for `interrupt`.

    It closes only when it is freed. So no thread can close a descriptor that another still uses.
    """

    def __init__(self, address: str, tls: Any, timeout: float) -> None:
        host, _, port = address.rpartition(":")
        host = host.strip("[]")
        self._address = address
        self._received = bytearray()
        self._socket = socket.create_connection((host, int(port)), timeout)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self._socket = tls.wrap_socket(self._socket, server_hostname=host)
        self._selector = getattr(selectors, "PollSelector", selectors.SelectSelector)()  # these need no descriptor
        self._selector.register(self._socket.fileno(), selectors.EVENT_READ)

    def __del__(self) -> None:
        if hasattr(self, "_socket"):
            self._socket.close()  # this sends nothing, so a forked child may do it

    def upgrade(self, headers: Iterable[tuple[str, str]]) -> dict[str, str]:
        """Switches from HTTP to frames. Returns the headers of the response, in lower case."""
        lines = [f"{name}: {value}" for name, value in (("host", self._address), *_UPGRADE, *headers)]
        self._socket.sendall("\r\n".join(("GET /v1/stream HTTP/1.1", *lines, "", "")).encode())
        while b"\r\n\r\n" not in self._received:
            if len(self._received) > _HEADERS_BYTES_MAX or not b"HTTP/".startswith(self._received[:5]):
                raise ConnectionError("the response is not HTTP/1.1")
            self._read()
        head, _, self._received = self._received.partition(b"\r\n\r\n")
        status, *lines = head.decode("latin-1").lower().split("\r\n")
        named = {name: value.strip() for name, _, value in (line.partition(":") for line in lines)}
        if not status.startswith("http/1.1 101") or "diarchy-frames" not in named:
            raise ConnectionError(f"no upgrade to frames: {status}")
        return named

    def is_quiet(self) -> bool:
        """Between two exchanges, input nearly always means that the connection has ended."""
        return not self._received and not self._selector.select(0)

    def exchange(self, request: Any, deadline: float, dead_after: float) -> Any:
        """Sends a StreamRequest, and returns the first StreamResponse with outcomes."""
        data = request.SerializeToString()
        self._limit(deadline, dead_after)
        self._socket.sendall(len(data).to_bytes(_LENGTH_BYTES, "little") + data)
        silent = 0
        while True:
            try:
                self._read()
                silent = 0
            except TimeoutError as error:
                if is_from_signal_handler(error):
                    raise
                if (silent := silent + 1) > _SILENT_MAX:
                    raise TimeoutError("it has not answered a ping") from None
                self._socket.sendall(_PING)
            while (response := self._next_message()) is not None:
                if response.runs:
                    return response
            self._limit(deadline, dead_after)

    def interrupt(self) -> None:
        """Ends the connection, and wakes the thread that waits for it."""
        with contextlib.suppress(OSError):
            socket.socket.shutdown(self._socket, socket.SHUT_RDWR)  # SSLSocket's own would switch that thread to plain text

    def _limit(self, deadline: float, dead_after: float) -> None:
        timeout = min(deadline - time.monotonic(), dead_after)
        if timeout <= 0:
            raise TimeoutError("the deadline has passed")
        if timeout != self._socket.gettimeout():  # setting it is a system call
            self._socket.settimeout(timeout)

    def _read(self) -> None:
        if not (data := self._socket.recv(_READ_BYTES)):
            raise ConnectionError("the connection has ended")
        self._received += data

    def _next_message(self) -> Any:
        length = int.from_bytes(self._received[:_LENGTH_BYTES], "little")
        end = _LENGTH_BYTES + (length & ~_LAST_FRAME)
        if len(self._received) < end:
            return None
        data = bytes(self._received[_LENGTH_BYTES:end])
        del self._received[:end]
        try:
            if length & _LAST_FRAME:
                raise ConnectionError(pb.Error.FromString(data).message)
            return pb.StreamResponse.FromString(data)
        except DecodeError:
            raise ConnectionError("its answer cannot be decoded") from None
