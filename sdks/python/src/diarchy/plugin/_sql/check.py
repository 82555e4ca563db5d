"""SQLite's own check of the file. It has its own connection, and SQLite works without Python's lock, so commands go on."""

import contextlib
import functools
import itertools
import sqlite3
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from ..._errors import Refused
from .._crash import is_damage, is_ordinary
from .connection import connect

_FINDINGS_MAX = 10
_STEPS = 500_000  # of SQLite, between two looks at whether the check is still wanted. Each needs Python's lock
# The default of an added column can lack the column's affinity, which breaks no rule of the author's.
_HARMLESS = ("*** in database", "NUMERIC value in ", "TEXT value in ")
# Each generated column that is not stored, with a statement that computes it for all rows.
_VIRTUAL_COLUMNS = """select t.name || '.' || c.name, printf('select count("%w") from "%w"', c.name, t.name)
    from sqlite_master t, pragma_table_xinfo(t.name) c where t.type = 'table' and c.hidden = 2"""
# For the columns that a finding can mean, a statement that looks for a NULL. With "is null", SQLite would trust the constraint.
_NULL_SEARCHES = """select printf('select 1 from "%w" not indexed where typeof("%w") = ''null'' limit 1', t.name, c.name)
    from sqlite_master t, pragma_table_xinfo(t.name) c
    where t.type = 'table' and 'NULL value in ' || t.name || '.' || c.name = ?"""


def check_file(
    path: Callable[[], Path], lock: contextlib.AbstractContextManager[Any], is_wanted: Callable[[], bool]
) -> list[str]:
    """Returns the findings. The file is opened under the lock, so that no restore removes a part of it meanwhile."""
    findings: list[str] = []
    try:
        with contextlib.ExitStack() as stack:
            with lock:
                db = stack.enter_context(contextlib.closing(connect(path(), read_only=True, cache_kib=16_000)))
                db.execute("begin")
                db.execute("select 1 from diarchy_size").fetchall()
            db.set_progress_handler(lambda: not is_wanted(), _STEPS)
            db.text_factory = lambda text: text.decode(errors="replace")
            db.execute("pragma ignore_check_constraints = on")  # a CHECK may need the time of a command
            findings.extend(itertools.islice(_findings(db), _FINDINGS_MAX))
    except sqlite3.Error as error:
        if not is_wanted():
            raise Refused("the check was canceled") from None
        if not is_damage(error) and not _is_mistake(error):
            raise
        findings.append(str(error))
    return findings


def _is_mistake(error: sqlite3.Error) -> bool:
    return is_ordinary(error) and getattr(error, "sqlite_errorcode", 0) != sqlite3.SQLITE_INTERRUPT


def _findings(db: sqlite3.Connection) -> Iterator[str]:
    @functools.cache  # SQLite repeats the finding for each row
    def is_false_null(finding: str) -> bool:
        """SQLite 3.40 finds NULLs in a healthy WITHOUT ROWID table whose key is not its first columns."""
        searches = db.execute(_NULL_SEARCHES, (finding,)).fetchall()
        return bool(searches) and not any(db.execute(search).fetchall() for (search,) in searches)

    try:
        for (text,) in db.execute("pragma main.integrity_check(2147483647)"):  # harmless lines would use up a lower limit
            if text.startswith("NULL value in ") and is_false_null(text):
                continue
            yield from (line for line in text.split("\n") if line != "ok" and not line.startswith(_HARMLESS))
    except sqlite3.Error as error:
        if not _is_mistake(error):
            raise
        yield _blame_column(db) or str(error)


def _blame_column(db: sqlite3.Connection) -> str | None:
    """Looks for the cause of an error that has ended the check, because SQLite names none."""
    for column, compute in db.execute(_VIRTUAL_COLUMNS).fetchall():
        try:
            db.execute(compute).fetchall()
        except sqlite3.Error as error:
            if not _is_mistake(error):
                raise
            return f"the generated column {column} cannot be computed for a row: {error}"
    return None
