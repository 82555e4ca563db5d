"""Finds the tables whose tallies may be wrong.

Between its reading of OLD and the trigger that tallies a row, SQLite runs BEFORE triggers, the deletions of OR REPLACE with their
triggers, and the actions of foreign keys. If any of that writes the row, OLD is stale. If it meets FAIL, the row may be changed
and not tallied. The error would depend on the moment of the survey, which differs between replicas.
"""

import collections
import re
from typing import NamedTuple

from .schema import Run

_KEYS = """select parent.name, child.name, key.on_delete, key.on_update
    from sqlite_master child, pragma_foreign_key_list(child.name) key, sqlite_master parent
    where child.type = 'table' and parent.type = 'table' and parent.name = key."table" collate nocase"""
_TARGETS = "select name, lower(name) from sqlite_master where type in ('table', 'view')"
_DEFINITIONS = """select owner.name, part.type = 'trigger', lower(part.sql) from sqlite_master part, sqlite_master owner
    where part.type in ('table', 'trigger') and owner.type in ('table', 'view') and owner.name = part.tbl_name collate nocase"""

_LATE_TRIGGER = re.compile(r'(?a)create trigger (\w+|"[^"]*")\s+(after\s+update|(after\s+|before\s+)?insert)\s')
_WRITING_BODY = re.compile(r"(?as)\bbegin\b.*\b(insert|update|delete|replace)\b.*")
_MAY_FAIL = re.compile(r"(?a)[^\w']fail\b")
_WORD = re.compile(r"(?a)\w+")


class Effect(NamedTuple):
    """What a change in a table may do. In doubt, the schema has it."""

    to: str  # a table or a view
    is_early: bool  # it can come between OLD and the tally
    spoils: bool  # it can do more there than delete rows


Effects = collections.defaultdict[str, list[Effect]]  # by the table or view that causes them


def read(run: Run) -> Effects:
    found: Effects = collections.defaultdict(list)
    idle = ("NO ACTION", "RESTRICT")
    for parent, child, on_delete, on_update in run(_KEYS):
        spoils = on_update not in idle or on_delete not in (*idle, "CASCADE")
        if spoils or on_delete not in idle:
            found[parent].append(Effect(child, True, spoils))
    targets = {name: set(_WORD.findall(lower)) for name, lower in run(_TARGETS)}
    for owner, is_trigger, sql in run(_DEFINITIONS):
        body = set(_WORD.findall(match[0])) if is_trigger and (match := _WRITING_BODY.search(sql)) else set()
        fails, is_early = _MAY_FAIL.search(sql), is_trigger and not _LATE_TRIGGER.match(sql)
        found[owner] += [Effect(name, is_early, True) for name, words in targets.items() if fails or (body and words <= body)]
    return found


def spoil_tally(effects: Effects, name: str) -> bool:
    """Whether the early effects of a table can come back to it."""
    reached, rest = {name}, [effect for effect in effects[name] if effect.is_early]
    while rest:
        to, _, spoils = rest.pop()
        if to == name and spoils:
            return True
        if to not in reached:
            reached.add(to)
            rest += effects[to]
    return False
