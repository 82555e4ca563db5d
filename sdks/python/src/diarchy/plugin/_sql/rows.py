"""The snapshot: one JSON document with a row on each line, written and read as a stream. See docs/reference/sql-format.md."""

import base64
import json
import math
import re
import sqlite3
from collections.abc import Iterator
from typing import IO, Any

from . import loose, schema
from .schema import quoted

HEAD = b'{"sqlite":1,"schema":[\n'
_MIDDLE = b'],"tables":{\n'
_END = b"}}\n"

_CHUNK_BYTES = 256 << 10  # while Python works on a chunk, it holds the lock that commands need too
_SEQUENCE = schema.Table("sqlite_sequence", ["name", "seq"], "", "name")
_STRING = re.compile(rb'"[^"\\]*(?:\\.[^"\\]*)*"', re.DOTALL)

_json = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False).encode


class RawText(bytes):
    """A text that is no UTF-8."""


def text_of(data: bytes) -> str | RawText:
    try:
        return data.decode()
    except UnicodeDecodeError:
        return RawText(data)


def written(value: Any) -> str:
    """One value as JSON."""
    if isinstance(value, float):
        return repr(value) if math.isfinite(value) else "9e999" if value > 0 else "-9e999"
    if isinstance(value, bytes):
        return f'{{"{"text" if isinstance(value, RawText) else "blob"}":"{base64.b64encode(value).decode()}"}}'
    return _json(value)


def dump(db: sqlite3.Connection) -> Iterator[bytes]:
    """The connection must be in a transaction, and is of no other use afterwards."""

    def run(sql: str, parameters: tuple[Any, ...] = ()) -> list[Any]:
        return db.execute(sql, parameters).fetchall()

    # The order of creation decides plans, and the order of triggers and of cascades.
    definitions = run(
        "select sql from sqlite_master where sql is not null and name not glob 'sqlite_*' and name <> 'diarchy_host'"
        " order by type <> 'table', rowid"
    )
    yield HEAD + ",\n".join(_json(sql) for (sql,) in definitions).encode() + b"\n" + _MIDDLE
    tables = list(schema.tables(run))
    if run("select 1 from sqlite_master where name = 'sqlite_sequence'") and run("select 1 from sqlite_sequence limit 1"):
        tables = sorted([*tables, _SEQUENCE], key=lambda table: table.name)
    db.text_factory = bytes
    db.create_function("diarchy_written", 1, written)
    for table in tables:
        columns = [table.rowid, *table.columns] if table.rowid and table.rowid not in table.columns else table.columns
        yield f'{_json(table.name)}:{{"columns":{_json(columns)},"rows":[\n'.encode()
        yield from _chunks(db.execute(f"select {_line(columns)} from {quoted(table.name)} order by {table.order}"))
        yield b"]}\n" if table is tables[-1] else b"]},\n"
    yield _END


def _line(columns: list[str]) -> str:
    """SQLite writes all that it can write exactly. That is faster, and leaves Python's lock to the commands."""
    terms = ["'['"]
    for c in map(quoted, columns):
        value = f"case typeof({c}) when 'integer' then {c} when 'text' then json_quote({c} || '') when 'null' then 'null'"
        terms += [f"{value} else diarchy_written({c}) end", "','"]
    return schema.joined("||", [*terms[:-1], "']'"])


def _chunks(cursor: sqlite3.Cursor) -> Iterator[bytes]:
    lines: list[bytes] = []
    size = 0
    for (line,) in cursor:
        if size >= _CHUNK_BYTES:
            yield _in_utf8(b",\n".join(lines) + b",\n")
            lines, size = [], 0
        lines.append(line)
        size += len(line)
    if lines:
        yield _in_utf8(b",\n".join(lines) + b"\n")


def _in_utf8(chunk: bytes) -> bytes:
    """SQLite has copied the bytes of each text, whatever they are."""

    def mended(string: re.Match[bytes]) -> bytes:
        if isinstance(text_of(string[0]), str):
            return string[0]
        text = json.loads(string[0].decode(errors="surrogateescape"))
        return written(RawText(text.encode(errors="surrogateescape"))).encode()

    return chunk if chunk.isascii() or isinstance(text_of(chunk), str) else _STRING.sub(mended, chunk)


def load(db: sqlite3.Connection, snapshot: IO[bytes]) -> None:
    """Reads what follows HEAD into an empty database. Indexes and triggers come last, so no trigger fires."""
    db.execute("pragma foreign_keys = off")
    db.execute("pragma ignore_check_constraints = on")
    definitions = [json.loads(line.rstrip(b",\n")) for line in _until(snapshot, _MIDDLE)]
    for sql in definitions:
        if not sql.startswith("CREATE "):
            raise ValueError(f"the snapshot's schema has a statement that creates nothing: {sql:.100}")
    tables = [loose.loosen(db, sql) for sql in definitions if sql.startswith(loose.CREATE_TABLE)]
    db.execute("begin")
    for sql in (schema.HOST, *(each.loose for each in tables)):
        db.execute(sql)
    sequence: list[Any] = []
    for head in _until(snapshot, _END):
        ((name, table),) = json.loads(b"{" + head + b"]}}").items()
        for rows, has_raw_text in _groups(snapshot):
            if name == _SEQUENCE.name:
                sequence += rows
            else:
                _insert(db, name, table["columns"], rows, has_raw_text)
    loose.tighten(db, tables)
    if db.execute("select 1 from sqlite_master where name = 'sqlite_sequence'").fetchall():
        db.execute("delete from sqlite_sequence")  # the inserts have counted there
        db.executemany("insert into sqlite_sequence values (?, ?)", sequence)
    for sql in definitions:
        if not sql.startswith(loose.CREATE_TABLE):
            db.execute(sql)
    db.execute("commit")


def _until(snapshot: IO[bytes], *ends: bytes) -> Iterator[bytes]:
    for line in snapshot:
        if line in ends:
            return
        yield line
    raise ValueError("the snapshot ends too early")


def _groups(snapshot: IO[bytes]) -> Iterator[tuple[list[Any], bool]]:
    """The rows of one table, some at a time, and whether a RawText is among their values."""
    has_raw_text = False

    def value(tagged: dict[str, str]) -> bytes:
        nonlocal has_raw_text
        if "blob" in tagged:
            return base64.b64decode(tagged["blob"])
        has_raw_text = True
        return RawText(base64.b64decode(tagged["text"]))

    decode = json.JSONDecoder(object_hook=value).decode
    lines = _until(snapshot, b"]},\n", b"]}\n")
    while True:
        group, has_raw_text = bytearray(b"["), False
        for line in lines:
            group += line
            if len(group) >= _CHUNK_BYTES:
                break
        if len(group) == 1:
            return
        rows = decode(group.rstrip(b",\n").decode() + "]")
        yield rows, has_raw_text


def _insert(db: sqlite3.Connection, table: str, columns: list[str], rows: list[Any], has_raw_text: bool) -> None:
    into = f"insert or fail into {quoted(table)} ({','.join(map(quoted, columns))}) values"
    if not has_raw_text:
        db.executemany(f"{into} ({','.join('?' * len(columns))})", rows)
        return
    for row in rows:
        db.execute(f"{into} ({','.join('cast(? as text)' if isinstance(each, RawText) else '?' for each in row)})", row)
