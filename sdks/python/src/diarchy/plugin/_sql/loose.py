"""Definitions under which a table takes all rows that a file can hold.

ADD COLUMN does not touch the rows that exist. So they can have what no INSERT would store: a generated column that cannot be
computed, or a default that breaks NOT NULL, STRICT or the column's affinity.

Such a table is therefore loaded under a loose definition, and gets its own back afterwards. Both store a row in the same way.
The loose one lacks the virtual columns, which take no room, and its last columns have no type.

SQLite itself edits the text, in a scratch database. What was added can be dropped again, the last column first. And what cannot
be dropped, because a key or a stored column needs it, was there when the rows were inserted.
"""

import sqlite3
import sys
from typing import NamedTuple

from .._crash import is_ordinary
from .schema import quoted

CREATE_TABLE = "CREATE TABLE "

# The columns from the first that may hold such a value. The two usual kinds of default cannot, so most tables have none.
_DOUBTFUL_COLUMNS = """with c as (select * from pragma_table_xinfo(?, 'scratch'))
    select name, hidden from c where cid >= (select min(cid) from c where hidden = 2 or dflt_value is not null
        and not (type like 'integer' and dflt_value = cast(cast(dflt_value as integer) as text))
        and not (type like 'text' and dflt_value like '''%'))
    order by cid desc"""
_VIRTUAL, _STORED = 2, 3  # the values of "hidden" for generated columns


class Definition(NamedTuple):
    name: str
    own: str
    loose: str


def loosen(db: sqlite3.Connection, sql: str) -> Definition:
    """The connection must be in no transaction."""
    db.execute("attach ':memory:' as scratch")
    db.execute(f"{CREATE_TABLE}scratch.{sql.removeprefix(CREATE_TABLE)}")
    [(name, is_strict)] = db.execute(
        "select name, strict from pragma_table_list where schema = 'scratch' and name not glob 'sqlite_*'"
    )
    loose, any_type = sql, "any" if is_strict else ""

    def alter(verb: str, column: str) -> None:
        db.execute(f"alter table scratch.{quoted(name)} {verb} column {quoted(column)} {any_type if verb == 'add' else ''}")

    def can_alter(verb: str, column: str) -> bool:
        try:
            alter(verb, column)
        except sqlite3.Error as error:
            if not is_ordinary(error):
                raise
            return False
        return True

    if columns := db.execute(_DOUBTFUL_COLUMNS, (name,)).fetchall():
        spare = "_" * len(sql)  # a table needs one column at all times, and this name is longer than any other
        has_spare = can_alter("add", spare)
        dropped, is_tail = [], True  # only virtual columns can be taken from the middle
        for column, kind in columns:
            if kind == _VIRTUAL:
                can_alter("drop", column)
            elif is_tail := is_tail and kind != _STORED and can_alter("drop", column):
                dropped.append(column)
        for column in reversed(dropped):
            alter("add", column)
        if has_spare:
            alter("drop", spare)
        [(loose,)] = db.execute("select sql from scratch.sqlite_master where type = 'table' and name = ?", (name,))
    db.execute("detach scratch")
    return Definition(name, sql, loose)


def tighten(db: sqlite3.Connection, tables: list[Definition]) -> None:
    """Gives the tables their own definitions back."""
    if sys.version_info >= (3, 12):  # some builds forbid the pragma by default
        db.setconfig(sqlite3.SQLITE_DBCONFIG_DEFENSIVE, False)
    db.execute("pragma writable_schema = on")
    for name, own, loose in tables:
        if loose != own:
            db.execute("update sqlite_master set sql = ? where type = 'table' and name = ?", (own, name))
    db.execute("pragma writable_schema = reset")
