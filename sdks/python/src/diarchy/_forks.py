"""Tells a forked child from its parent, and whether gRPC works in that child.

grpcio polls in one thread, which runs until the last channel and call are freed. A fork copies its state without the thread.
uWSGI forks without Python's hooks, so no safety check relies on them alone.
"""

import atexit
import gc
import os
import sys
import threading
import time
import weakref
from dataclasses import dataclass, field
from pathlib import Path

Process = tuple[int, int]

CONNECTING_THREAD = "diarchy-connect"

_POLLER_NAME = "_poll_wrapper"
_NATIVE_NAMES = (b"grpc_", b"event_engine", b"lifeguard")
_THREADS = Path("/proc/self/task")
_SHUTDOWN_PAUSES = (0.005, 0.02, 0.05, 0.2, 0.5, 1.0)
_CONNECTING_MAX = 2.0  # a thread that takes longer is waiting for the network
_SHUTDOWN_GRACE = 0.2  # where native threads cannot be listed

_depth = 0  # forks since the import: a worker can get the pid of an ancestor that has exited


@dataclass
class _Usage:
    """How gRPC has been used, in this process or an ancestor."""

    process: Process | None = None
    links: weakref.WeakSet[object] = field(default_factory=weakref.WeakSet)  # the open ones
    poller: threading.Thread | None = None
    has_garbage: bool = False  # a link has closed since the last fork
    polled_at_fork: bool = False

    def is_polling(self) -> bool:
        return self.poller in threading.enumerate()


_usage = _Usage()


def this_process() -> Process:
    return os.getpid(), _depth


def check_grpc() -> None:
    """Raises in a child that has inherited a connection, where any use of gRPC could hang or disturb the parent."""
    if _usage.process != this_process() and (_usage.links or _usage.polled_at_fork or _usage.is_polling()):
        raise RuntimeError(
            "nothing was sent: a client was connected when this process was forked, and gRPC does not survive that. "
            "For requests before the fork, use a separate client and close it; or use the start method 'spawn'"
        )


def note_opened(link: object) -> None:
    _usage.process = this_process()
    _usage.links.add(link)
    _usage.poller = next((thread for thread in threading.enumerate() if _POLLER_NAME in thread.name), None)


def note_closed(link: object) -> None:
    _usage.links.discard(link)
    _usage.has_garbage = True


def prepare_unannounced_fork() -> None:
    """For a client that has just been closed. The master of uWSGI forks once it has loaded the application."""
    worker_id = getattr(sys.modules.get("uwsgi"), "worker_id", None)
    if worker_id and worker_id() == 0:
        _before_fork()


def _before_fork() -> None:
    if _usage.process != this_process():
        return
    _await_connecting()
    if _usage.has_garbage and not _usage.links:
        _usage.has_garbage = False
        _await_shutdown()
    _usage.polled_at_fork = _usage.is_polling()


@atexit.register
def _await_connecting() -> None:
    """A child would inherit these threads' locks in OpenSSL and the resolver. At exit, OpenSSL frees the memory that they use."""
    deadline = time.monotonic() + _CONNECTING_MAX
    for thread in threading.enumerate():
        if thread.name == CONNECTING_THREAD and thread.is_alive():
            thread.join(deadline - time.monotonic())


def _await_shutdown() -> None:
    """Frees what closed clients have left in reference cycles, so that gRPC shuts down and can start again in the child.

    Its threads end in the background, and a child could inherit their locks. If another library uses gRPC, they stay.
    """
    for attempt, pause in enumerate(_SHUTDOWN_PAUSES):
        if _usage.is_polling():
            _collect(frozen_too=attempt >= 2)
        elif not _THREADS.is_dir():
            time.sleep(_SHUTDOWN_GRACE)
            return
        elif not _has_native_threads():
            return
        time.sleep(pause)


def _collect(*, frozen_too: bool) -> None:
    """Servers often call gc.freeze before they fork, which would preserve the garbage."""
    was_frozen = frozen_too and gc.get_freeze_count() > 0
    if was_frozen:
        gc.unfreeze()
    gc.collect()
    if was_frozen:
        gc.freeze()


def _has_native_threads() -> bool:
    try:
        return any((thread / "comm").read_bytes().startswith(_NATIVE_NAMES) for thread in _THREADS.iterdir())
    except OSError:  # one has just ended
        return True


def _in_child() -> None:
    global _depth
    _depth += 1


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_child=_in_child)
