"""The second connection of a blocking client's link, on which a caller's own thread sends its request."""

import contextlib
import logging
import threading
import time
from collections.abc import Callable
from typing import Any

from .. import _forks
from .._frames import Connection

_CONNECT_AFTER = 8  # requests. A client that sends fewer would not win back the cost of the handshake
_IDLE_MAX = 20.0  # nodes and proxies close silent connections
_RETRY_AFTER = 60.0  # most likely a proxy passes only gRPC

_log = logging.getLogger("diarchy")


class Direct:
    """Lends a connection to one thread at a time. No request waits for it, since each can use gRPC instead.

    There is no lock, which an exception from a signal's handler could leave held. A thread owns the connection once it has
    popped it from `_idle`. If it fails to return it, `expire` makes room for another.
    """

    def __init__(self, connect: Callable[[], Connection], dead_after: float) -> None:
        self._connect, self._dead_after = connect, dead_after
        self._connection: Connection | None = None
        self._idle: list[Connection] = []  # that one, or none
        self._used_until = 0.0  # during an exchange, its deadline
        self._requests = 0  # since the last attempt to connect, or the last idle time
        self._not_before = 0.0
        self._is_connecting = self._is_closed = False

    @property
    def is_connected(self) -> bool:
        return self._connection is not None

    @property
    def is_free(self) -> bool:
        return bool(self._idle)

    def exchange(self, request: Any, deadline: float) -> Any:
        """Like Connection.exchange, for any thread. Returns None if nothing was sent."""
        try:
            connection = self._idle.pop()
        except IndexError:
            return None
        response = None
        try:
            self._used_until = deadline
            if connection.is_quiet():
                response = connection.exchange(request, deadline, self._dead_after)
            return response
        finally:
            self._used_until = time.monotonic()
            if response is not None and self._connection is connection:
                self._idle.append(connection)
            else:
                connection.interrupt()  # so the node drops the request, if it has not begun
                if self._connection is connection:
                    self._connection = None

    # The other methods are for the link's event loop.

    def note_request(self) -> None:
        """Counts a request that has used gRPC, and connects in the background when that pays."""
        if self._connection or self._is_connecting or self._is_closed:
            return
        self._requests += 1
        self._used_until = now = time.monotonic()
        if self._requests >= _CONNECT_AFTER and now >= self._not_before:
            self._requests, self._is_connecting = 0, True
            with contextlib.suppress(RuntimeError):  # the process gets no more threads
                threading.Thread(target=self._open, name=_forks.CONNECTING_THREAD, daemon=True).start()

    def expire(self) -> None:
        if time.monotonic() - self._used_until >= _IDLE_MAX:
            self._requests = 0
            self.disconnect()

    def disconnect(self) -> None:
        connection, self._connection = self._connection, None
        self._idle.clear()
        if connection:
            connection.interrupt()

    def close(self) -> None:
        self._is_closed = True
        self.disconnect()

    def _open(self) -> None:
        try:
            self._connection = connection = self._connect()
            self._idle.append(connection)
        except (OSError, ValueError, ImportError) as error:
            self._not_before = time.monotonic() + _RETRY_AFTER
            _log.debug("requests keep using gRPC, because a direct connection has failed: %s", error)
        self._is_connecting = False
        if self._is_closed:
            self.disconnect()
