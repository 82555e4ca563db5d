package format

import (
	"regexp"
	"slices"

	"github.com/ncruces/go-sqlite3"

	"github.com/diarchy/diarchy/fsm/sqlite/internal/conn"
)

// Between its reading of OLD and the trigger that tallies a row, SQLite runs BEFORE triggers, the deletions of OR REPLACE with their
// triggers, and the actions of foreign keys. If any of that writes the row, OLD is stale. If it meets FAIL, the row may be changed
// and not tallied. The error would depend on the moment of the survey, which differs between replicas.

// An effect is what a change in a table may do. In doubt, the schema has it.
type effect struct {
	to      string // a table or a view
	isEarly bool   // it can come between OLD and the tally
	spoils  bool   // it can do more there than delete rows
}

// effects are listed by the table or view that causes them.
type effects map[string][]effect

const (
	listKeys = `select parent.name, child.name, key.on_delete, key.on_update
		from sqlite_master child, pragma_foreign_key_list(child.name) key, sqlite_master parent
		where child.type = 'table' and parent.type = 'table' and parent.name = key."table" collate nocase`
	listTargets     = "select name, lower(name) from sqlite_master where type in ('table', 'view')"
	listDefinitions = `select owner.name, part.type = 'trigger', lower(part.sql) from sqlite_master part, sqlite_master owner
		where part.type in ('table', 'trigger') and owner.type in ('table', 'view') and owner.name = part.tbl_name collate nocase`
)

var (
	lateTrigger = regexp.MustCompile(`^create trigger (\w+|"[^"]*")\s+(after\s+update|(after\s+|before\s+)?insert)\s`)
	writingBody = regexp.MustCompile(`(?s)\bbegin\b.*\b(insert|update|delete|replace)\b.*`)
	mayFail     = regexp.MustCompile(`[^\w']fail\b`)
	wordPattern = regexp.MustCompile(`\w+`)
)

func readEffects(c *conn.Conn) (effects, error) {
	all, targets := effects{}, map[string][]string{}
	err := c.Each(listKeys, func(s *sqlite3.Stmt) {
		parent, child, onDelete, onUpdate := s.ColumnText(0), s.ColumnText(1), s.ColumnText(2), s.ColumnText(3)
		acts := func(action string) bool { return action != "NO ACTION" && action != "RESTRICT" }
		if spoils := acts(onUpdate) || acts(onDelete) && onDelete != "CASCADE"; spoils || acts(onDelete) {
			all[parent] = append(all[parent], effect{to: child, isEarly: true, spoils: spoils})
		}
	})
	if err != nil {
		return nil, err
	}
	err = c.Each(listTargets, func(s *sqlite3.Stmt) { targets[s.ColumnText(0)] = wordPattern.FindAllString(s.ColumnText(1), -1) })
	if err != nil {
		return nil, err
	}
	return all, c.Each(listDefinitions, func(s *sqlite3.Stmt) {
		owner, isTrigger, sql := s.ColumnText(0), s.ColumnBool(1), s.ColumnText(2)
		body := wordPattern.FindAllString(writingBody.FindString(sql), -1)
		fails, isEarly := mayFail.MatchString(sql), isTrigger && !lateTrigger.MatchString(sql)
		isAbsent := func(word string) bool { return !slices.Contains(body, word) }
		for name, words := range targets {
			if fails || isTrigger && len(body) > 0 && !slices.ContainsFunc(words, isAbsent) {
				all[owner] = append(all[owner], effect{to: name, isEarly: isEarly, spoils: true})
			}
		}
	})
}

// spoilTally reports whether the early effects of a table can come back to it.
func (all effects) spoilTally(name string) bool {
	reached := map[string]bool{name: true}
	rest := slices.DeleteFunc(slices.Clone(all[name]), func(e effect) bool { return !e.isEarly })
	for ; len(rest) > 0; rest = rest[1:] {
		if e := rest[0]; e.to == name && e.spoils {
			return true
		} else if !reached[e.to] {
			reached[e.to], rest = true, append(rest, all[e.to]...)
		}
	}
	return false
}
