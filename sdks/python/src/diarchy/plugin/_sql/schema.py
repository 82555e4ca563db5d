"""The library's tables, the shape of all tables, and the size for the quota. Every language has the same."""

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

from .rules import words_of

Run = Callable[..., list[Any]]  # runs a statement of the library with its parameters, and returns the rows

HOST = "CREATE TABLE diarchy_host (id integer primary key, mark blob)"  # no part of the state; its one row has the id 0
LIBRARY = [
    "CREATE TABLE diarchy_calls (call integer primary key, caller integer, queue text) without rowid",
    "CREATE TABLE diarchy_migrations (step integer primary key, sql text) without rowid",
    "CREATE TABLE diarchy_size (id integer primary key, bytes integer) without rowid",
    "CREATE TABLE diarchy_timers (key text primary key, at integer, value text, failures integer) without rowid",
    "CREATE INDEX diarchy_calls_caller on diarchy_calls (caller, call)",
    "CREATE INDEX diarchy_calls_queue on diarchy_calls (queue, call)",
    "CREATE INDEX diarchy_timers_at on diarchy_timers (at, key)",
]

ROWID_MAX = (1 << 63) - 1
LARGEST_ROWID = "the largest rowid is not allowed, because SQLite would choose the next ones at random"
_COUNTER_MAX = 9_223_372_036_000_000_000
_COUNTER_ENDS = f"ids above {_COUNTER_MAX} are not allowed with AUTOINCREMENT, because its counter would run out"
_AUTOINCREMENT = re.compile(r"(?<![\w$])autoincrement(?![\w$])")

_NOT_COUNTED = ("diarchy_migrations", "diarchy_size")
ROW_BYTES = 16


def quoted(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def joined(operator: str, terms: list[str]) -> str:
    """A balanced expression, because SQLite limits the depth to less than a table's columns."""
    if len(terms) <= 16:
        return f" {operator} ".join(terms)
    middle = len(terms) // 2
    return f"({joined(operator, terms[:middle])}) {operator} ({joined(operator, terms[middle:])})"


@dataclass(frozen=True)
class Table:
    name: str
    columns: list[str]  # without generated ones
    rowid: str  # a name of the rowid, which is among the columns if one is its alias; "" without a rowid
    order: str  # for ORDER BY: the order in which it is stored

    def size(self, row: str) -> str:
        """An expression for the size of a row."""
        values = [f"{row}.{quoted(column)}" for column in self.columns]
        terms = [
            f"case typeof({v}) when 'text' then length(cast({v} as blob)) when 'blob' then length({v}) else 8 end" for v in values
        ]
        return f"({ROW_BYTES} + {joined('+', terms)})"


def tables(run: Run) -> Iterator[Table]:
    """The tables of the state, by name, without SQLite's own."""
    listed = "select name, wr from pragma_table_list where schema = 'main' and type = 'table' order by name"
    for name, without_rowid in run(listed):
        if not name.startswith("sqlite_") and name != "diarchy_host":
            yield _table(run, name, without_rowid)


def _table(run: Run, name: str, without_rowid: bool) -> Table:
    described = run("select name, pk, hidden from pragma_table_xinfo(?) order by cid", (name,))
    columns = [column for column, _, hidden in described if not hidden]
    key = run(
        "select c.name, c.coll, c.desc from pragma_index_list(?) i, pragma_index_xinfo(i.name) c"
        " where i.origin = 'pk' and c.key order by c.seqno",
        (name,),
    )
    if without_rowid:
        return Table(name, columns, "", ", ".join(f"{quoted(c)} collate {quoted(by)}{' desc' * down}" for c, by, down in key))
    taken = {column.lower() for column, _, _ in described}
    alias = [column for column, pk, _ in described if pk and not key]  # any other primary key has an index
    if not (names := alias or [each for each in ("rowid", "_rowid_", "oid") if each not in taken]):
        raise ValueError(f"the columns of {name} hide rowid, _rowid_ and oid, so a snapshot cannot read its rowids: rename one")
    return Table(name, columns, names[0], quoted(names[0]))


def count_size(run: Run, size_of: Callable[[Table], int]) -> None:
    size = sum(size_of(table) for table in list(tables(run)) if table.name not in _NOT_COUNTED)
    run("replace into diarchy_size values (0, ?)", (size,))


def watch_size(run: Run) -> None:
    """Makes the connection's triggers, which keep the size in a table, where it is rolled back with the rows."""
    for number, table in enumerate(table for table in list(tables(run)) if table.name not in _NOT_COUNTED):
        new, old = table.size("new"), table.size("old")
        is_largest = f"new.{quoted(table.rowid)} = {ROWID_MAX}" if table.rowid else "0"
        refuse = f"select raise(abort, '{LARGEST_ROWID}') where {is_largest};" if table.rowid else ""
        add = "update diarchy_size set bytes = bytes + {} where id = 0;".format
        for event, when, body in (
            ("insert", "", refuse + add(new)),
            ("delete", "", add(f"-{old}")),
            ("update", f"when {new} <> {old} or {is_largest}", refuse + add(f"{new} - {old}")),
        ):
            run(
                f"create temp trigger diarchy_{event}_{number} after {event} on main.{quoted(table.name)} {when} begin {body} end"
            )
        [(definition,)] = run("select sql from sqlite_master where type = 'table' and name = ?", (table.name,))
        if _AUTOINCREMENT.search(words_of(definition)):
            run(f"create temp trigger diarchy_counter_{number} {_counter_trigger(table, refuse)}")


def _counter_trigger(table: Table, first: str) -> str:
    """Keeps the counter of AUTOINCREMENT from running out, which SQLite would report as a full disk.

    The counter also takes the ids of rows that are then ignored, and a trigger cannot see how far it has come within a
    statement. Hence the wide margin. An id that SQLite has yet to choose is -1.
    """
    name, rowid, text = f"main.{quoted(table.name)}", quoted(table.rowid), table.name.replace("'", "''")
    is_used_up = (
        f"exists (select 1 from main.sqlite_sequence where name = '{text}' and seq >= {_COUNTER_MAX})"
        f" or exists (select 1 from {name} t where t.{rowid} >= {_COUNTER_MAX})"
    )
    when = f"new.{rowid} > {_COUNTER_MAX} or new.{rowid} = -1 and ({is_used_up})"
    return f"before insert on {name} when {when} begin {first} select raise(abort, '{_COUNTER_ENDS}'); end"
