"""The background event loop of a process. It runs the blocking clients, and requests from an asyncio client's further loops."""

import _thread
import asyncio
import selectors
import threading
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from ._forks import Process, this_process

T = TypeVar("T")

# An ancestor's loop is never freed, because its file descriptors are shared. There is no lock, which a fork could copy as held.
_loops: dict[Process, asyncio.AbstractEventLoop] = {}


def loop() -> asyncio.AbstractEventLoop:
    """Returns the loop, and starts its thread if necessary."""
    return _loops.get(this_process()) or _start()


def is_current() -> bool:
    """Whether the caller runs in that thread."""
    running = asyncio._get_running_loop()
    return running is not None and running is _loops.get(this_process())


async def run(work: Callable[[], Coroutine[Any, Any, T]], undo: Callable[[], object] = lambda: None) -> T:
    """Runs work there. A cancellation may come too late to stop it, so `undo` follows."""
    background = loop()
    future = asyncio.run_coroutine_threadsafe(work(), background)
    try:
        return await asyncio.wrap_future(future)
    except asyncio.CancelledError:
        background.call_soon_threadsafe(undo)
        raise


def check_threads() -> None:
    """Raises if threads are green. grpcio's own thread waits in C, so no other would run again, not even a timeout."""
    _refuse_patched(_thread.start_new_thread, "threads")


def _refuse_patched(part: object, what: str) -> None:
    library = str(getattr(part, "__module__", "")).partition(".")[0]
    if library in ("gevent", "eventlet"):
        raise RuntimeError(
            f"{library} has replaced the {what} of this process, so this client would hang: "
            "use it in a process without that monkey patching, or use the HTTP API"
        )


def _start() -> asyncio.AbstractEventLoop:
    check_threads()
    _refuse_patched(selectors.DefaultSelector, "selectors")
    new = asyncio.new_event_loop()
    new.set_exception_handler(_report)
    threading.Thread(target=_serve, args=(new,), name="diarchy", daemon=True).start()
    first = _loops.setdefault(this_process(), new)
    if first is not new:  # another thread was faster
        new.call_soon_threadsafe(new.stop)
    return first


def _serve(background: asyncio.AbstractEventLoop) -> None:
    background.run_forever()
    background.close()


def _report(background: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """grpcio wakes all its loops for each event, and some versions raise in those that come second."""
    if not isinstance(context.get("exception"), BlockingIOError):
        background.default_exception_handler(context)
