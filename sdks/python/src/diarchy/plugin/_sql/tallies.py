"""The size of each table, for a version that takes over a file and has no time to count while commands wait.

It counts before, and the old version tallies what its commands change meanwhile. The tallies are rows of diarchy_host. For
the n-th of the author's tables by name, from 0, the row 2n+1 has a number of rows, and the row 2n+2 their bytes.
"""

import dataclasses

from . import effects
from .schema import ROW_BYTES, Run, Table, quoted, tables

_DROP = "delete from diarchy_host where id <> 0"
_PARENTS = """select (select name from sqlite_master where type = 'table' and name = key."table" collate nocase)
    from pragma_foreign_key_list(?) key"""


@dataclasses.dataclass
class Tally:
    number: int
    rows: int
    size: int
    columns: int
    keys: int


Tallies = dict[str, Tally]  # by the table's name


def _authors_tables(run: Run) -> list[Table]:
    return [table for table in tables(run) if not table.name.startswith("diarchy_")]


def begin(run: Run) -> None:
    """Makes the writer's triggers that keep the tallies. It is called between two batches."""
    run("begin")
    run(_DROP)
    for number, table in enumerate(_authors_tables(run)):
        first, new, old = 2 * number + 1, table.size("new"), table.size("old")
        run("insert into diarchy_host values (?, 0), (?, 0)", (first, first + 1))
        for event, rows, size in (("insert", 1, new), ("delete", -1, f"-{old}"), ("update", 0, f"{new} - {old}")):
            run(
                f"create temp trigger diarchy_tally_{event}_{number} after {event} on main.{quoted(table.name)} begin"
                f" update diarchy_host set mark = mark + case id when {first} then {rows} else {size} end"
                f" where id between {first} and {first + 1}; end"
            )
    run("commit")


def end(run: Run) -> None:
    for (name,) in run("select name from sqlite_temp_master where name glob 'diarchy_tally_*'"):
        run(f"drop trigger {name}")
    run(_DROP)


def survey(run: Run) -> Tallies:
    """Counts the tables that a transaction sees, less what is tallied so far. It leaves out those whose tallies may be wrong."""
    found, all_effects = {}, effects.read(run)
    for number, table in enumerate(_authors_tables(run)):
        if effects.spoil_tally(all_effects, table.name):
            continue
        [(rows, size)] = run(f"select count(*), coalesce(sum({table.size('t')}), 0) from {quoted(table.name)} t")
        found[table.name] = Tally(number, rows, size, len(table.columns), len(run(_PARENTS, (table.name,))))
    _add(run, found, -1)
    return found


def finish(run: Run, surveyed: Tallies) -> None:
    """Brings a survey up to date when the old version has executed its last batch, and removes the tallies from the file."""
    _add(run, surveyed, 1)
    run(_DROP)


def _add(run: Run, to: Tallies, sign: int) -> None:
    marks = dict(run("select id, mark from diarchy_host where id <> 0"))
    for name, tally in to.items():
        if 2 * tally.number + 2 not in marks:
            raise ValueError(f"the old version does not tally the table {name}")
        tally.rows += sign * marks[2 * tally.number + 1]
        tally.size += sign * marks[2 * tally.number + 2]


def size_of(run: Run, table: Table, kept: Tallies) -> int:
    """The rows of a table that migrations have kept all have the same values in its new columns."""
    was, source = kept.get(table.name), f"from {quoted(table.name)} t"
    if was is None or len(table.columns) < was.columns:
        return int(run(f"select coalesce(sum({table.size('t')}), 0) {source}")[0][0])
    if len(table.columns) == was.columns or not was.rows:
        return was.size
    added = dataclasses.replace(table, columns=table.columns[was.columns :])
    return was.size + was.rows * int(run(f"select {added.size('t')} - {ROW_BYTES} {source} limit 1")[0][0])


def must_check_keys(run: Run, table: Table, kept: Tallies) -> bool:
    """It need not if the table has no new foreign key, and was kept with all its parents."""
    parents, was = run(_PARENTS, (table.name,)), kept.get(table.name)
    return len(parents) != (was.keys if was else 0) or any(parent not in kept for (parent,) in parents)
