package format

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"github.com/diarchy/diarchy/fsm/sqlite/internal/conn"
)

// ADD COLUMN does not touch the rows that exist. So they can have what no INSERT would store: a generated column that
// cannot be computed, or a default that breaks NOT NULL, STRICT or the column's affinity.
// INSERT … SELECT * can copy such rows unchanged, also into a table with keys on those columns.
//
// Such a table is therefore loaded under a loose definition, and gets its own back afterwards. Both store a row in
// the same way. The loose one lacks checks, the table's foreign keys, and the virtual columns, which take no room.
// A column with a doubtful default keeps only what shapes an index.
//
// The definition is tried in a scratch database, where SQLite tells which columns a key or a generated column needs.

const createTable = "CREATE TABLE "

// Conditions on a column. The two usual kinds of default fit theirs, so most tables have no doubtful one.
const (
	isVirtual   = "hidden = 2"
	isGenerated = "hidden <> 0"
	isDoubtful  = `dflt_value is not null and not pk
		and not (type like 'integer' and dflt_value = cast(cast(dflt_value as integer) as text))
		and not (type like 'text' and dflt_value like '''%')`
)

// loosen returns the name of a table and its loose definition. The connection must be in no transaction.
func loosen(c *conn.Conn, definition string) (name, loose string, err error) {
	if err := c.Script("attach ':memory:' as scratch"); err != nil {
		return "", "", err
	}
	defer func() { err = cmp.Or(err, c.Script("detach scratch")) }()
	unchecked := textOf(slices.DeleteFunc(split(definition), part.isForeignKey))
	if err := c.Exec(createTable + "scratch." + strings.TrimPrefix(unchecked, createTable)); err != nil {
		return "", "", err
	}
	t := scratchTable{c: c}
	const listed = "select name, strict from pragma_table_list where schema = 'scratch' and name not glob 'sqlite_*'"
	t.err = c.Each(listed, func(s *sqlite3.Stmt) { t.name, t.isStrict = s.ColumnText(0), s.ColumnBool(1) })
	for _, column := range t.columns(isVirtual) {
		// What a key or a stored column needs was there when the rows were inserted. A fault stays with the connection.
		_ = t.alter("drop column " + quoted(column.name))
	}
	parts := t.read()
	if t.err != nil {
		return "", "", t.err
	}
	// Without its type, a column could give a generated one other values.
	for _, column := range t.withoutNeeded(t.columns(isDoubtful), definition) {
		parts[column.part] = parts[column.part].stripped(column.name, t.isStrict)
	}
	return t.name, textOf(parts), t.err
}

// A scratchTable is the one table of the scratch database.
type scratchTable struct {
	c        *conn.Conn
	name     string
	isStrict bool
	err      error // the first
}

type scratchColumn struct {
	name string
	part int // its place among the parts of the definition
}

// columns returns those that meet a condition, the last first.
func (t *scratchTable) columns(condition string) (found []scratchColumn) {
	query := "select name, cid from pragma_table_xinfo(?, 'scratch') where " + condition + " order by cid desc"
	add := func(s *sqlite3.Stmt) { found = append(found, scratchColumn{s.ColumnText(0), 1 + s.ColumnInt(1)}) }
	t.err = cmp.Or(t.err, t.c.Each(query, add, t.name))
	return found
}

func (t *scratchTable) alter(change string) error {
	return t.c.Script("alter table scratch." + quoted(t.name) + " " + change)
}

func (t *scratchTable) read() (parts []part) {
	take := func(s *sqlite3.Stmt) { parts = split(s.ColumnText(0)) }
	t.err = cmp.Or(t.err, t.c.Each("select sql from scratch.sqlite_master where type = 'table' and name = ?", take, t.name))
	return parts
}

// withoutNeeded removes the columns that a generated one needs. It renames them, and looks for the new names in its definition.
func (t *scratchTable) withoutNeeded(columns []scratchColumn, definition string) []scratchColumn {
	generated := t.columns(isGenerated)
	if len(generated) == 0 {
		return columns
	}
	unused := "_"
	for strings.Contains(definition, unused) {
		unused += "_"
	}
	markOf := func(c scratchColumn) string { return fmt.Sprintf("%s%d_", unused, c.part) }
	for _, c := range columns {
		t.err = cmp.Or(t.err, t.alter("rename column "+quoted(c.name)+" to "+quoted(markOf(c))))
	}
	marked := t.read()
	return slices.DeleteFunc(columns, func(c scratchColumn) bool {
		needs := func(g scratchColumn) bool { return strings.Contains(marked[g.part].text, markOf(c)) }
		return t.err != nil || slices.ContainsFunc(generated, needs)
	})
}

// A part is a piece of a definition: its head, a column, a constraint, or its end.
type part struct {
	text  string   // that of a column begins with the bracket or the comma before it
	words []string // the tokens that are not in further brackets
}

var (
	tokenPattern = regexp.MustCompile(
		`(?s)(?:'[^']*')+|(?:"[^"]*")+|(?:\x60[^\x60]*\x60)+|\[[^\]]*\]|--[^\n]*|/\*.*?\*/|[\w$[:^ascii:]]+|.`)
	blankPattern = regexp.MustCompile(`^(?:\s|--|/\*)`)
)

func textOf(parts []part) string {
	var b strings.Builder
	for _, p := range parts {
		b.WriteString(p.text)
	}
	return b.String()
}

// split empties each check.
func split(definition string) []part {
	parts, depth := []part{{}}, 0
	for _, token := range tokenPattern.FindAllString(definition, -1) {
		switch token {
		case "(":
			depth++
		case ")":
			depth--
		}
		if depth == 1 && (token == "(" || token == ",") || depth == 0 && token == ")" {
			parts = append(parts, part{text: token})
			continue
		}
		p := &parts[len(parts)-1]
		if depth < 2 || len(p.words) == 0 || !strings.EqualFold(p.words[len(p.words)-1], "check") {
			p.text += token
		} else if depth == 2 && token == "(" {
			p.text += "(1"
		}
		if depth == 1 && !blankPattern.MatchString(token) {
			p.words = append(p.words, token)
		}
	}
	return parts
}

// isForeignKey knows that SQLite needs no comma between constraints, so that a part can have a key as well.
func (p part) isForeignKey() bool {
	has := func(word string) bool {
		return slices.ContainsFunc(p.words, func(w string) bool { return strings.EqualFold(w, word) })
	}
	return has("foreign") && !has("unique") && !has("primary")
}

// stripped leaves a column only its collation and its index.
func (p part) stripped(name string, isStrict bool) part {
	p.text = p.text[:1] + quoted(name)
	if isStrict {
		p.text += " any"
	}
	before := ""
	for _, word := range p.words {
		lower := strings.ToLower(word)
		if lower == "unique" || lower == "collate" || before == "collate" {
			p.text += " " + word
		}
		before = lower
	}
	return p
}

// tighten gives tables their own definitions back, by name.
func tighten(c *conn.Conn, definitions map[string]string) error {
	err := c.Script("pragma writable_schema = on")
	for name, sql := range definitions {
		err = cmp.Or(err, c.Exec("update sqlite_master set sql = ? where type = 'table' and name = ?", sql, name))
	}
	return cmp.Or(err, c.Script("pragma writable_schema = reset"))
}
