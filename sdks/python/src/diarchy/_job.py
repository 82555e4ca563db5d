"""Hands the work of a blocking call to the background event loop."""

import asyncio
import sys
from _queue import SimpleQueue  # gevent replaces that of "queue", even if it leaves threads alone
from collections.abc import Callable, Coroutine
from typing import Any, Generic, TypeVar

from . import _background
from ._errors import Error

T = TypeVar("T")


def check_thread() -> None:
    """Raises if this thread cannot wait for the loop."""
    if sys.is_finalizing():  # the loop's thread has been stopped
        raise Error("the interpreter is exiting: send the request earlier, for example with atexit", "closed")
    if _background.is_current():
        raise RuntimeError("nothing was sent: a destructor or a log handler has called the client in the client's own thread")


class Job(Generic[T]):
    """Work for the loop's thread, for which another thread waits.

    A signal's handler may raise in that one at any moment, as after Ctrl-C. The work is then cancelled. It may have
    ended already, or not have begun, so `undo` follows it in the loop's thread. A concurrent.futures.Future would not do:
    such an exception can leave its lock held.
    """

    def __init__(self, work: Callable[[], Coroutine[Any, Any, T]], undo: Callable[[], object] = lambda: None) -> None:
        self._work, self._undo = work, undo
        self._task: asyncio.Task[None] | None = None  # only for the loop's thread
        self._outcome: SimpleQueue[tuple[T] | BaseException] = SimpleQueue()

    def result(self) -> T:
        check_thread()
        loop = _background.loop()
        try:
            loop.call_soon_threadsafe(self._begin)
            outcome = self._outcome.get()
            if not isinstance(outcome, BaseException):
                return outcome[0]
        except BaseException:
            loop.call_soon_threadsafe(self._interrupt)
            raise
        raise outcome

    def clean_up(self) -> None:
        """Like result, for closing. Destructors do that, which run at exit, or in any thread that collects garbage."""
        if sys.is_finalizing():
            return
        if _background.is_current():
            _background.loop().call_soon_threadsafe(self._begin)
        else:
            self.result()

    def _begin(self) -> None:
        self._task = asyncio.create_task(self._do())

    async def _do(self) -> None:
        try:
            self._outcome.put((await self._work(),))
        except BaseException as error:
            self._outcome.put(error)
        self._task = None  # if the caller's thread freed it, that would run code in which Python ignores a Ctrl-C

    def _interrupt(self) -> None:
        if self._task:
            self._task.cancel()
        self._undo()
