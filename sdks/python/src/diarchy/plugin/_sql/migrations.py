"""Runs an author's steps. They run in one transaction, so one that fails changes nothing."""

import os.path
import re
import sqlite3
from collections.abc import Callable, Sequence

from . import schema, tallies
from .connection import Guard

_MISSING_PARENT = """select child.name, key."table" from sqlite_master child, pragma_foreign_key_list(child.name) key
    where child.type = 'table' and key."table" collate nocase not in (select name from sqlite_master where type = 'table')
    order by 1, 2 limit 1"""

Migration = str | Callable[[sqlite3.Connection], object]


def _recorded(step: Migration) -> str:
    return re.sub(r"[ \t\r\n]+", " ", step).strip(" ") if isinstance(step, str) else ""


def _difference(was: str, now: str) -> str:
    """Quotes two texts of a step around the place where they part. 'diarchy dev' reads it."""
    start = max(0, len(os.path.commonprefix([was, now])) - 60)
    return f"It was: {was[start:]:.120} It is now: {now[start:]:.120}"


def done(run: schema.Run) -> list[str]:
    return [sql for (sql,) in run("select sql from diarchy_migrations order by step")]


def are_done(run: schema.Run, steps: Sequence[Migration]) -> bool:
    return done(run) == [_recorded(step) for step in steps]


def run_missing(guard: Guard, steps: Sequence[Migration]) -> bool:
    """Says whether any was missing. Then `finish` must follow."""
    earlier = done(guard.own)
    for number, sql in enumerate(earlier, 1):
        if number > len(steps):
            raise ValueError(
                f"migration {number} is missing, and the state has run it: keep all steps, and undo one with a new one"
            )
        if sql != _recorded(steps[number - 1]):
            raise ValueError(
                f"migration {number} has changed since the state ran it: put it back, and add a new step. "
                + _difference(sql, _recorded(steps[number - 1]))
            )
    for number, step in enumerate(steps[len(earlier) :], len(earlier) + 1):
        guard.forget()
        try:
            guard.db.executescript(step) if isinstance(step, str) else step(guard.db)
        except Exception as error:
            failed = ValueError(f"migration {number} has failed: {type(error).__name__}: {error}")
            raise failed.with_traceback(error.__traceback__) from error
        guard.close_cursors()
        guard.own("insert into diarchy_migrations values (?, ?)", (number, _recorded(step)))
    return len(steps) > len(earlier)


def finish(run: schema.Run, kept: tallies.Tallies) -> None:
    """Checks what the steps have left, and counts its size. It does not read the tables that they have kept."""
    if missing := run(_MISSING_PARENT):
        table, parent = missing[0]
        raise ValueError(f"after the migrations, a foreign key of {table} refers to the table {parent}, which does not exist")
    library = {statement.split()[2] for statement in [schema.HOST, *schema.LIBRARY]}
    for table in list(schema.tables(run)):
        if tallies.must_check_keys(run, table, kept):
            for (parent,) in run("select parent from pragma_foreign_key_check(?) limit 1", (table.name,)):
                raise ValueError(f"after the migrations, a foreign key of {table.name} refers to a row that {parent} lacks")
        parents = run('select "table" from pragma_foreign_key_list(?)', (table.name,))
        if table.name not in library and any(name.lower().startswith("diarchy_") for (name,) in [(table.name,), *parents]):
            raise ValueError(f"the table {table.name} is not allowed to have or refer to a name that begins with diarchy_")
        if table.rowid and run(f"select 1 from {schema.quoted(table.name)} where {table.order} = {schema.ROWID_MAX}"):
            raise ValueError(f"in {table.name}, {schema.LARGEST_ROWID}")
    schema.count_size(run, lambda table: tallies.size_of(run, table, kept))
