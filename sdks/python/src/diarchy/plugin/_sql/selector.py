"""The process that runs an operator's SELECTs. select.py starts it by its text, so it imports nothing of this package."""

import contextlib
import os
import pickle
import sqlite3
import sys
import threading
from typing import Any

_HEAP_BYTES = 24 << 20
_VALUE_BYTES_MAX = 4 << 20

_READS = {sqlite3.SQLITE_SELECT, sqlite3.SQLITE_READ, sqlite3.SQLITE_FUNCTION, sqlite3.SQLITE_RECURSIVE}
_DESCRIPTIONS = {"table_list", "table_info", "table_xinfo", "index_list", "index_info", "index_xinfo", "foreign_key_list"}
# Some builds have these. One takes and gives addresses in memory, and the other shows rows that were deleted.
_HIDDEN = {(sqlite3.SQLITE_FUNCTION, "fts3_tokenizer"), (sqlite3.SQLITE_READ, "sqlite_dbpage")}

_SHORTER = ": select fewer columns, or shorter values"
_ADVICE = {sqlite3.SQLITE_AUTH: ": only reading is allowed", sqlite3.SQLITE_TOOBIG: _SHORTER}


def _authorize(action: int, name: str | None, detail: str | None, *_: str | None) -> int:
    name = (name or detail or "").lower()
    describes = action == sqlite3.SQLITE_PRAGMA and name in _DESCRIPTIONS
    declares = action == sqlite3.SQLITE_UPDATE and name == "sqlite_master"  # as the first use of json_each seems to
    reads = action in _READS and (action, name) not in _HIDDEN
    return sqlite3.SQLITE_OK if reads or describes or declares else sqlite3.SQLITE_DENY


def _select(uri: str, statement: str, rows_max: int, room: int) -> tuple[list[str], list[Any], bool]:
    """A text is a bytearray, because it need not be UTF-8."""
    with contextlib.closing(sqlite3.connect(uri, uri=True, isolation_level=None)) as db:
        db.executescript(f"pragma hard_heap_limit = {_HEAP_BYTES}; pragma mmap_size = 0; pragma temp_store = file")
        db.setlimit(sqlite3.SQLITE_LIMIT_LENGTH, _VALUE_BYTES_MAX)
        db.set_authorizer(_authorize)
        db.text_factory = bytearray
        with contextlib.closing(db.execute(statement)) as cursor:
            if not cursor.description:
                raise ValueError("expected one SELECT: only reading is allowed")
            columns = [column[0] for column in cursor.description]
            rows: list[Any] = []
            for row in cursor:
                room -= sum(len(each) + 2 if isinstance(each, bytes | bytearray) else 2 for each in row)
                if len(rows) == rows_max or room < 0:
                    return columns, rows, True
                rows.append(row)
            return columns, rows, False


def _answer(job: Any) -> None:
    """A text and SQLite's code say why it has failed."""
    report: object
    try:
        report = _select(*job)
    except MemoryError:
        report = f"out of memory{_SHORTER}", sqlite3.SQLITE_NOMEM
    except Exception as error:
        code = getattr(error, "sqlite_errorcode", 0)
        report = f"{error!s:.4000}{_ADVICE.get(code, '')}", code
    pickle.dump(report, sys.stdout.buffer)
    sys.stdout.buffer.flush()


if __name__ == "__main__":
    try:
        while True:  # this thread is free to see the plugin's end, even if the other never comes back from SQLite
            threading.Thread(target=_answer, args=(pickle.load(sys.stdin.buffer),)).start()
    finally:
        os._exit(0)
