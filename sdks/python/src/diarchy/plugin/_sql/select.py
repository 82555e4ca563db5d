"""An operator's SELECT. It runs in a process of its own, because SQLite can limit only the memory of a whole process."""

import contextlib
import importlib.resources
import os
import pickle
import selectors
import subprocess
import sys
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

from ..._errors import Refused
from . import rows

_RUNNING_MAX = 4  # each takes one of the threads that all other calls need too
_CHECK_SECONDS = 0.005  # a sort that is canceled for its size goes on writing meanwhile


class _Failed(Refused):
    """It keeps SQLite's code, which tells damage from a mistake."""

    def __init__(self, message: str, code: int) -> None:
        super().__init__(message)
        self.sqlite_errorcode = code


class Selects:
    """Safe for several threads."""

    def __init__(self) -> None:
        self._running = threading.Semaphore(_RUNNING_MAX)
        self._idle: list[_Selector] = []  # one stays, since tools send several statements in a row

    def run(
        self, path: Path, statement: str, rows_max: int, room: int, is_wanted: Callable[[], bool]
    ) -> tuple[list[str], list[bytes], bool]:
        """Returns the columns, the rows, and whether there are more."""
        if not self._running.acquire(blocking=False):
            raise Refused(f"{_RUNNING_MAX} other SELECTs are running on this replica: try again")
        try:
            report = self._ask(path, (f"{path.absolute().as_uri()}?mode=ro", statement, rows_max, room), is_wanted)
        finally:
            self._running.release()
        if isinstance(report[0], str):
            raise _Failed(*report)
        columns, found, more = report
        lines: list[bytes] = []
        for row in found:
            values = (rows.text_of(bytes(each)) if isinstance(each, bytearray) else each for each in row)
            line = f"[{','.join(map(rows.written, values))}]".encode()
            if (room := room - len(line)) < 0:
                return columns, lines, True
            lines.append(line)
        return columns, lines, more

    def _ask(self, path: Path, job: object, is_wanted: Callable[[], bool]) -> Any:
        try:
            selector = self._idle.pop()
        except IndexError:
            selector = _Selector(path.parent)
        try:
            report = selector.ask(job, is_wanted)
        except BaseException:
            selector.end()
            raise
        if self._idle:
            selector.end()
        else:
            self._idle.append(selector)
        return report


class _Selector:
    def __init__(self, directory: Path) -> None:
        script = importlib.resources.files(__package__).joinpath("selector.py").read_text()
        self._child: Any = subprocess.Popen(
            [sys.executable, "-S", "-P", "-c", script],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env={**os.environ, "SQLITE_TMPDIR": str(directory)},
        )

    def ask(self, job: object, is_wanted: Callable[[], bool]) -> Any:
        child = self._child
        try:
            pickle.dump(job, child.stdin)
            child.stdin.flush()
            with selectors.DefaultSelector() as ready:
                ready.register(child.stdout, selectors.EVENT_READ)
                while not ready.select(_CHECK_SECONDS):
                    if not is_wanted():
                        raise Refused("the SELECT was canceled")
            return pickle.load(child.stdout)
        except (BrokenPipeError, EOFError, pickle.UnpicklingError):
            raise Refused("the SELECT has not finished: its process has ended") from None

    def end(self) -> None:
        with contextlib.suppress(BrokenPipeError), self._child:  # that closes the pipes, and waits
            self._child.kill()
