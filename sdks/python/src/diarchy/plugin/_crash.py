"""Says whose fault an exception is, by the rule that all languages share (docs/developing/crashes.md)."""

import errno
import sys
import traceback
from typing import Any

from .._errors import Refused
from .._pb import fsm_pb2 as pb

# The system says with these that it cannot use a value or a name, which may well have come from a client.
_BAD_ARGUMENT = frozenset(
    {errno.EINVAL, errno.EDOM, errno.ERANGE, errno.EOVERFLOW, errno.EILSEQ, errno.ENAMETOOLONG, errno.EISDIR, errno.ENOTDIR}
)
_SQLITE_NOMEM = 7
_SQLITE_DISK = frozenset(
    {3, 5, 8, 10, 11, 13, 14, 15, 26}
)  # PERM, BUSY, READONLY, IOERR, CORRUPT, FULL, CANTOPEN, PROTOCOL, NOTADB
_SQLITE_DAMAGE = frozenset({11, 26})  # CORRUPT, NOTADB
_TEXT_MAX = 4096


def crash(error: Exception, source: Any, command: int) -> Any:
    text = "".join(traceback.TracebackException(type(error), error, None).format_exception_only()).strip()
    return pb.Crash(source=source, cause=_cause(error), command=command, text=text[:_TEXT_MAX].encode(errors="replace").decode())


def is_ordinary(error: Exception) -> bool:
    """Whether every replica gets it. The depth at which a stack overflows differs between versions."""
    return _cause(error) == pb.Crash.EXCEPTION and not isinstance(error, RecursionError)


def is_damage(error: BaseException) -> bool:
    """Whether SQLite has met damage in its file."""
    return _sqlite_code(error) in _SQLITE_DAMAGE


def _sqlite_code(error: BaseException) -> int:
    """SQLite's primary result code, or 0 for any other error."""
    code = getattr(error, "sqlite_errorcode", None)
    return code & 0xFF if isinstance(code, int) else 0


def _cause(error: BaseException) -> Any:
    """Looks at the exceptions behind it too, because libraries wrap them in their own. But a refusal is the author's decision."""
    behind: list[BaseException | None] = [error]
    seen: set[int] = set()
    while behind:
        each = behind.pop()
        if each is None or id(each) in seen or isinstance(each, Refused) or _is_unknown_zone(each):
            continue
        seen.add(id(each))
        sqlite = _sqlite_code(each)
        number = each.errno if isinstance(each, OSError) and isinstance(each.errno, int) else 0
        if isinstance(each, MemoryError) or number == errno.ENOMEM or sqlite == _SQLITE_NOMEM:
            return pb.Crash.MEMORY
        if (number and number not in _BAD_ARGUMENT) or sqlite in _SQLITE_DISK:
            return pb.Crash.DISK
        if isinstance(each, ImportError) or _is_missing_library(each):
            return pb.Crash.IMPORT
        behind += [each.__cause__, each.__context__, *(each.exceptions if isinstance(each, BaseExceptionGroup) else ())]
    return pb.Crash.EXCEPTION


def _is_missing_library(error: BaseException) -> bool:
    """ctypes reports a shared library that it cannot load as an OSError without a number."""
    modules = [frame.f_globals.get("__name__") for frame, _ in traceback.walk_tb(error.__traceback__)]
    return isinstance(error, OSError) and modules[-1:] == ["ctypes"]


def _is_unknown_zone(error: BaseException) -> bool:
    """Behind a misspelt time zone is a failed import or a missing file. The node is to blame only if it knows no zones at all."""
    zoneinfo = sys.modules.get("zoneinfo")
    if zoneinfo is None or not isinstance(error, zoneinfo.ZoneInfoNotFoundError):
        return False
    try:
        zoneinfo.ZoneInfo.no_cache("UTC")
    except Exception:
        return False
    return True
