"""Definitions under which a table takes all rows that a file can hold.

ADD COLUMN does not touch the rows that exist. So they can have what no INSERT would store: a generated column that cannot be
computed, or a default that breaks NOT NULL, STRICT or the column's affinity.

INSERT … SELECT * can copy such rows unchanged, also into a table with keys on those columns.

Such a table is therefore loaded under a loose definition, and gets its own back afterwards. Both store a row in the same way.
The loose one lacks checks, the table's foreign keys, and the virtual columns, which take no room. A column with a doubtful
default keeps only what shapes an index.

The definition is tried in a scratch database, where SQLite tells which columns a key or a generated column needs.
"""

import re
import sqlite3
import sys
from typing import NamedTuple

from .._crash import is_ordinary
from .schema import quoted

CREATE_TABLE = "CREATE TABLE "

_COLUMNS = "select cid, name from pragma_table_xinfo(?, 'scratch') where {} order by cid desc"
_IS_VIRTUAL, _IS_GENERATED = "hidden = 2", "hidden <> 0"
# The two usual kinds of default fit their column, so most tables have none of these.
_IS_DOUBTFUL = """dflt_value is not null and not pk
    and not (type like 'integer' and dflt_value = cast(cast(dflt_value as integer) as text))
    and not (type like 'text' and dflt_value like '''%')"""
_TOKEN = re.compile(
    r"""(?:'[^']*')+|(?:"[^"]*")+|(?:`[^`]*`)+|\[[^\]]*\]|--[^\n]*|/\*.*?\*/|[\w$\x80-\U0010ffff]+|.""", re.DOTALL
)
_BLANK = re.compile(r"\s|--|/\*", re.ASCII)


class Definition(NamedTuple):
    name: str
    own: str
    loose: str


def loosen(db: sqlite3.Connection, sql: str) -> Definition:
    """The connection must be in no transaction."""
    db.execute("attach ':memory:' as scratch")
    unchecked = "".join(part.text for part in _split(sql) if not part.is_foreign_key())
    db.execute(f"{CREATE_TABLE}scratch.{unchecked.removeprefix(CREATE_TABLE)}")
    [(name, is_strict)] = db.execute(
        "select name, strict from pragma_table_list where schema = 'scratch' and name not glob 'sqlite_*'"
    )

    def columns(condition: str) -> list[tuple[int, str]]:
        return db.execute(_COLUMNS.format(condition), (name,)).fetchall()

    def alter(change: str) -> None:
        db.execute(f"alter table scratch.{quoted(name)} {change}")

    def read() -> list[_Part]:
        [(text,)] = db.execute("select sql from scratch.sqlite_master where type = 'table' and name = ?", (name,))
        return _split(text)

    for _, column in columns(_IS_VIRTUAL):
        try:
            alter(f"drop column {quoted(column)}")
        except sqlite3.Error as error:  # what a key or a stored column needs was there when the rows were inserted
            if not is_ordinary(error):
                raise
    parts, generated, doubtful = read(), columns(_IS_GENERATED), columns(_IS_DOUBTFUL)
    if generated:  # without its type, a column could give them other values
        unused = "_"
        while unused in sql:
            unused += "_"
        for place, column in doubtful:
            alter(f'rename column {quoted(column)} to "{unused}{place}_"')
        marked = read()
        needs = "".join(marked[1 + place].text for place, _ in generated)
        doubtful = [(place, column) for place, column in doubtful if f"{unused}{place}_" not in needs]
    for place, column in doubtful:
        parts[1 + place].strip(column, is_strict)
    db.execute("detach scratch")
    return Definition(name, sql, "".join(part.text for part in parts))


class _Part:
    """A piece of a definition: its head, a column, a constraint, or its end."""

    def __init__(self) -> None:
        self.text = ""  # of a column, with the bracket or the comma before it
        self.words: list[str] = []  # the tokens that are not in further brackets

    def is_foreign_key(self) -> bool:
        """SQLite needs no comma between constraints, so a part can have a key as well."""
        return {word.lower() for word in self.words} & {"foreign", "unique", "primary"} == {"foreign"}

    def strip(self, column: str, is_strict: bool) -> None:
        """Leaves a column only its collation and its index."""
        pairs = zip(self.words, self.words[1:], strict=False)
        kept = [word for before, word in pairs if word.lower() in ("unique", "collate") or before.lower() == "collate"]
        self.text = " ".join([self.text[0], quoted(column), "any" if is_strict else "", *kept])


def _split(definition: str) -> list[_Part]:
    """It empties each check."""
    parts, depth = [_Part()], 0
    for token in _TOKEN.findall(definition):
        depth += (token == "(") - (token == ")")
        if (token, depth) in (("(", 1), (",", 1), (")", 0)):
            parts.append(_Part())
        elif depth == 1 and not _BLANK.match(token):
            parts[-1].words.append(token)
        elif depth > 1 and "".join(parts[-1].words[-1:]).lower() == "check":
            token = "(1" if (token, depth) == ("(", 2) else ""
        parts[-1].text += token
    return parts


def tighten(db: sqlite3.Connection, tables: list[Definition]) -> None:
    """Gives the tables their own definitions back."""
    if sys.version_info >= (3, 12):  # some builds forbid the pragma by default
        db.setconfig(sqlite3.SQLITE_DBCONFIG_DEFENSIVE, False)
    db.execute("pragma writable_schema = on")
    for name, own, loose in tables:
        if loose != own:
            db.execute("update sqlite_master set sql = ? where type = 'table' and name = ?", (own, name))
    db.execute("pragma writable_schema = reset")
