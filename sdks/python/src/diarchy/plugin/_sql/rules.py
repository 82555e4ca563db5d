"""What an author's SQL may not do, because it would differ between replicas or with the cut of batches. All of it is pure."""

import enum
import functools
import re
import sqlite3
from collections.abc import Iterator

from .._guard import NotDeterministic


class Forbidden(NotDeterministic):
    """The library has refused a statement. The text is the same on every replica."""


class Access(enum.Enum):
    READ = enum.auto()  # queries, invariants and examples
    WRITE = enum.auto()  # commands, timers and notices
    MIGRATE = enum.auto()


TRANSACTIONS = "transactions are not allowed, because each command is one already: raise Refused to undo it, or nest 'with db:'"
_ROLLBACK = "ROLLBACK is not allowed, because it would undo other commands too: use ABORT"
_DEFERRED = "INITIALLY DEFERRED is not allowed, because it is checked only after several commands: write the parent row first"
_SCHEMA = "a change of the schema is not allowed outside migrations: add a step to them"
_LOCAL = "{} is not allowed, because it concerns one replica's file or connection, and not the state"
_FOREIGN_KEYS = "PRAGMA foreign_keys is not allowed, and not needed: they are on in commands, and off during migrations"
_INTERNALS = "SQLite's own tables are not allowed, because they differ between replicas: keep what you need in a table"
_TEMPORARY = "temporary tables, views and triggers are not allowed, because a restart loses them: use ordinary ones"
_VIRTUAL = "virtual tables are not allowed, because their content depends on how commands were batched: use ordinary ones"
_LIBRARY = "this is not allowed for names that begin with diarchy_, which are the library's: use its timers and calls"
READ_ONLY = "a change is not allowed here: only a command, a timer or a notice can write"

_QUOTED = re.compile(r"""'[^']*'?|"[^"]*"?|`[^`]*`?|\[[^\]]*\]?|(--[^\n]*|/\*.*?(?:\*/|\Z))""", re.DOTALL)
_FIRST_WORD = re.compile(r"[\s;\ufeff]*(\w*)")
_ANYWHERE = [
    (re.compile(r"\b(?:or\s+|conflict\s+|raise\s*\(\s*)rollback\b"), _ROLLBACK),
    (re.compile(r"\binitially\s+deferred\b"), _DEFERRED),
    (re.compile(r"\bsqlite_(?:temp_)?(?:master|schema)\b"), _INTERNALS),
]
_REMEMBERED_LENGTH = 4096


def refusal_of_text(sql: str, access: Access) -> str:
    """Why a statement may not run, or "". The authorizer cannot see these."""
    refusal = (_remembered if len(sql) <= _REMEMBERED_LENGTH else _judge)(sql)
    return "" if refusal is _SCHEMA and access is Access.MIGRATE else refusal


def words_of(sql: str) -> str:
    """In lower case, without comments, strings and quoted names."""
    return _QUOTED.sub(lambda match: " " if match[1] else " ? ", sql).lower()


def _judge(sql: str) -> str:
    words = words_of(sql)
    first = match[1] if (match := _FIRST_WORD.match(words)) else ""
    if first in ("begin", "commit", "end", "rollback", "savepoint", "release"):
        return TRANSACTIONS
    if first == "pragma" and re.search(r"\bforeign_keys\b", words):
        return _FOREIGN_KEYS
    if first in ("pragma", "attach", "detach", "vacuum", "analyze", "explain"):
        return _LOCAL.format(first.upper())
    for pattern, refusal in _ANYWHERE:
        if pattern.search(words):
            return refusal
    return _SCHEMA if first in ("create", "drop", "alter", "reindex") else ""


_remembered = functools.lru_cache(1024)(_judge)

_HARMLESS = {sqlite3.SQLITE_SELECT, sqlite3.SQLITE_FUNCTION, sqlite3.SQLITE_RECURSIVE}
_WRITES = {sqlite3.SQLITE_INSERT, sqlite3.SQLITE_UPDATE, sqlite3.SQLITE_DELETE}
_DEFINITIONS = {
    sqlite3.SQLITE_CREATE_TABLE, sqlite3.SQLITE_CREATE_INDEX, sqlite3.SQLITE_CREATE_VIEW, sqlite3.SQLITE_CREATE_TRIGGER,
    sqlite3.SQLITE_DROP_TABLE, sqlite3.SQLITE_DROP_INDEX, sqlite3.SQLITE_DROP_VIEW, sqlite3.SQLITE_DROP_TRIGGER,
    sqlite3.SQLITE_ALTER_TABLE, sqlite3.SQLITE_REINDEX,
}  # fmt: skip
_TEMPORARIES = {
    sqlite3.SQLITE_CREATE_TEMP_TABLE, sqlite3.SQLITE_CREATE_TEMP_INDEX,
    sqlite3.SQLITE_CREATE_TEMP_VIEW, sqlite3.SQLITE_CREATE_TEMP_TRIGGER,
}  # fmt: skip
_USED_BY_DEFINITIONS = {"sqlite_master", "sqlite_temp_master", "sqlite_sequence", "pragma_quick_check"}


def refusal_of_action(access: Access, action: int, name: str, detail: str, database: str, trigger: str) -> str:
    """The same for what SQLite's authorizer reports, which includes the work of views and triggers. Names are in lower case."""
    if action in _HARMLESS:
        return ""
    if action == sqlite3.SQLITE_READ or action in _WRITES:
        return _refusal_of_table(access, action in _WRITES, name, detail, trigger)
    if action in _TEMPORARIES or database == "temp":
        return _TEMPORARY
    if action == sqlite3.SQLITE_CREATE_VTABLE:
        return _VIRTUAL
    if action in _DEFINITIONS:
        if access is not Access.MIGRATE:
            return _SCHEMA
        return _LIBRARY if name.startswith("diarchy_") or detail.startswith("diarchy_") else ""
    if action == sqlite3.SQLITE_PRAGMA and name == "quick_check" and access is Access.MIGRATE:
        return ""  # ADD COLUMN runs it
    return _LOCAL.format("this statement")


def _refusal_of_table(access: Access, writes: bool, table: str, column: str, trigger: str) -> str:
    if table.startswith(("sqlite_", "pragma_")) or table in ("dbstat", "bytecode", "tables_used"):
        reads_sequence = table == "sqlite_sequence" and not writes and column != "rowid"
        return "" if reads_sequence or (access is Access.MIGRATE and table in _USED_BY_DEFINITIONS) else _INTERNALS
    if writes and access is Access.READ:
        return READ_ONLY
    if table in ("diarchy_size", "diarchy_host") and trigger.startswith("diarchy_"):
        return ""
    return _LIBRARY if table == "diarchy_host" or (writes and table.startswith("diarchy_")) else ""


def written_by(sql: str, action: int, name: str, detail: str) -> str | None:
    """The table whose rows an action of a statement may change. One that gets another name counts as dropped."""
    if action in _WRITES or action == sqlite3.SQLITE_DROP_TABLE:
        return name
    if action == sqlite3.SQLITE_ALTER_TABLE and re.search(r"\b(?:drop|rename\s+to)\b", words_of(sql)):
        return detail
    return None


def statements(script: str) -> Iterator[str]:
    """Splits a script. The module's own executescript would commit first."""
    start = 0
    for semicolon in re.finditer(";", script):
        if sqlite3.complete_statement(statement := script[start : semicolon.end()]):
            yield statement
            start = semicolon.end()
    if script[start:].strip():
        yield script[start:]
