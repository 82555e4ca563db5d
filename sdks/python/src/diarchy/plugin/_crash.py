"""Says what kind of exception has ended a batch. A group skips a command only for an ordinary one."""

import traceback
from typing import Any

from .._pb import fsm_pb2 as pb

_SQLITE_NOMEM = 7
_SQLITE_DISK = frozenset({3, 5, 8, 10, 11, 13, 14})  # PERM, BUSY, READONLY, IOERR, CORRUPT, FULL, CANTOPEN
_TEXT_MAX = 4096


def crash(error: Exception, source: Any, command: int) -> Any:
    text = "".join(traceback.TracebackException(type(error), error, None).format_exception_only()).strip()
    return pb.Crash(source=source, cause=_cause(error), command=command, text=text[:_TEXT_MAX].encode(errors="replace").decode())


def _cause(error: BaseException) -> Any:
    """Looks at the exceptions behind it too, because libraries wrap them in their own."""
    behind: list[BaseException | None] = [error]
    seen: set[int] = set()
    while behind:
        each = behind.pop()
        if each is None or id(each) in seen:
            continue
        seen.add(id(each))
        code = getattr(each, "sqlite_errorcode", None)
        sqlite = code & 0xFF if isinstance(code, int) else 0
        if isinstance(each, MemoryError) or sqlite == _SQLITE_NOMEM:
            return pb.Crash.MEMORY
        if isinstance(each, OSError) or sqlite in _SQLITE_DISK:
            return pb.Crash.DISK
        if isinstance(each, ImportError):
            return pb.Crash.IMPORT
        behind += [each.__cause__, each.__context__, *(each.exceptions if isinstance(each, BaseExceptionGroup) else ())]
    return pb.Crash.EXCEPTION
