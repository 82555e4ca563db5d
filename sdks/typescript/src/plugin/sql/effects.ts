// Finds the tables whose tallies may be wrong.
//
// Between its reading of OLD and the trigger that tallies a row, SQLite runs BEFORE triggers, the deletions of OR REPLACE with their
// triggers, and the actions of foreign keys. If any of that writes the row, OLD is stale. If it meets FAIL, the row may be changed
// and not tallied. The error would depend on the moment of the survey, which differs between replicas.

import type { Run } from "./native.js";

const KEYS = `select parent.name, child.name, key.on_delete, key.on_update
  from sqlite_master child, pragma_foreign_key_list(child.name) key, sqlite_master parent
  where child.type = 'table' and parent.type = 'table' and parent.name = key."table" collate nocase`;
const TARGETS = "select name, lower(name) from sqlite_master where type in ('table', 'view')";
const DEFINITIONS = `select owner.name, part.type, lower(part.sql) from sqlite_master part, sqlite_master owner
  where part.type in ('table', 'trigger') and owner.type in ('table', 'view') and owner.name = part.tbl_name collate nocase`;

const LATE_TRIGGER = /^create trigger (\w+|"[^"]*")\s+(after\s+update|(after\s+|before\s+)?insert)\s/;
const WRITING_BODY = /\bbegin\b.*\b(insert|update|delete|replace)\b.*/s;
const MAY_FAIL = /[^\w']fail\b/;

/** What a change in a table may do. In doubt, the schema has it. */
interface Effect {
  /** A table or a view. */
  readonly to: string;
  /** It can come between OLD and the tally. */
  readonly isEarly: boolean;
  /** It can do more there than delete rows. */
  readonly spoils: boolean;
}

/** By the table or view that causes them. */
type Effects = ReadonlyMap<string, readonly Effect[]>;

const acts = (action: string): boolean => action !== "NO ACTION" && action !== "RESTRICT";
const wordsIn = (text = ""): string[] => text.match(/\w+/g) ?? [];

export function readEffects(run: Run): Effects {
  const targets = run<[string, string]>(TARGETS).map(([name, lower]) => ({ name, words: wordsIn(lower) }));
  const all = new Map<string, Effect[]>(targets.map(({ name }) => [name, []]));
  for (const [parent, child, onDelete, onUpdate] of run<[string, string, string, string]>(KEYS)) {
    const spoils = acts(onUpdate) || (acts(onDelete) && onDelete !== "CASCADE");
    if (spoils || acts(onDelete)) all.get(parent)?.push({ to: child, isEarly: true, spoils });
  }
  for (const [owner, type, sql] of run<[string, string, string]>(DEFINITIONS)) {
    const body = new Set(type === "trigger" ? wordsIn(WRITING_BODY.exec(sql)?.[0]) : []);
    const [fails, isEarly] = [MAY_FAIL.test(sql), type === "trigger" && !LATE_TRIGGER.test(sql)];
    for (const { name, words } of targets)
      if (fails || (body.size > 0 && words.every((word) => body.has(word))))
        all.get(owner)?.push({ to: name, isEarly, spoils: true });
  }
  return all;
}

/** Whether the early effects of a table can come back to it. */
export function spoilTally(effects: Effects, name: string): boolean {
  const reached = new Set([name]);
  for (const from of reached) {
    for (const { to, isEarly, spoils } of effects.get(from) ?? []) {
      if (from === name && !isEarly) continue;
      if (to === name && spoils) return true;
      reached.add(to);
    }
  }
  return false;
}
