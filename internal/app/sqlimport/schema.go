package sqlimport

import (
	"fmt"
	"slices"
	"strings"
)

// docs/reference/sql-format.md describes the library's tables.
const (
	timersTable     = "diarchy_timers"
	callsTable      = "diarchy_calls"
	migrationsTable = "diarchy_migrations"
	sizeTable       = "diarchy_size"
	sequenceTable   = "sqlite_sequence"
)

func isLibrarys(table string) bool { return strings.HasPrefix(folded(table), "diarchy_") }
func isSQLites(table string) bool  { return strings.HasPrefix(folded(table), "sqlite_") }

// isState reports whether one of the machine's tables has rows that commands write.
func isState(table string) bool {
	return table == timersTable || table == callsTable || !isLibrarys(table) && !isSQLites(table)
}

// folded is a name as SQLite compares it, which knows the case only of ASCII's letters.
func folded(name string) string {
	return strings.Map(func(r rune) rune {
		if 'A' <= r && r <= 'Z' {
			return r + 'a' - 'A'
		}
		return r
	}, name)
}

type schema []*table

func (s schema) find(name string) *table {
	if i := slices.IndexFunc(s, func(t *table) bool { return folded(t.name) == folded(name) }); i >= 0 {
		return s[i]
	}
	return nil
}

type table struct {
	name                       string
	isView, isStrict, hasRowid bool
	hasPages                   bool // it is neither a view nor virtual
	// These are set only for the machine's tables, and for their namesakes in the source.
	columns []column
	rowid   string // its name, which may be a column's; "" if there is none, or columns hide it
}

type column struct {
	name, declaredType string
	isGenerated        bool
	isRequired         bool // NOT NULL, without a default
	placeInKey         int  // of the primary key, from 1; 0 for other columns
}

func (t *table) find(name string) *column {
	if i := slices.IndexFunc(t.columns, func(c column) bool { return folded(c.name) == folded(name) }); i >= 0 {
		return &t.columns[i]
	}
	return nil
}

// schemas describes no more of the source than it must, because a view or a virtual table may need what this SQLite lacks.
func (s scratch) schemas() (state, source schema, err error) {
	if state, err = s.tables("main"); err != nil {
		return nil, nil, err
	}
	if source, err = s.tables("source"); err != nil {
		return nil, nil, fmt.Errorf("SQLite cannot read it: %w", err)
	}
	state = slices.DeleteFunc(state, func(t *table) bool { return t.isView })
	for _, t := range state {
		if err = s.describe("main", t); err == nil && source.find(t.name) != nil {
			err = s.describe("source", source.find(t.name))
		}
		if err != nil {
			return nil, nil, fmt.Errorf("the table %s: %w", t.name, err)
		}
	}
	return state, source, nil
}

func (s scratch) tables(database string) (all schema, err error) {
	var name, kind string
	var withoutRowid, strict int
	// SQLite does not always know which tables hold the insides of a virtual one, as when it lacks the module.
	// A name that the machine has is the author's all the same, like that of the external content of an FTS table.
	const list = `select name, type, wr, strict from pragma_table_list where schema = %s and name not in (
		select v.name || '_' || part.value from %s.sqlite_master v, json_each(%s) part where v.sql like 'create virtual table%%'
		except select name from main.sqlite_master
	) order by name`
	const parts = `["config", "content", "data", "docsize", "idx", "segdir", "segments", "stat", "node", "parent", "rowid"]`
	err = s.each(fmt.Sprintf(list, literal(database), database, literal(parts)), func() {
		all = append(all, &table{
			name: name, isView: kind == "view", isStrict: strict == 1, hasRowid: kind != "view" && withoutRowid == 0,
			hasPages: kind == "table" || kind == "shadow",
		})
	}, &name, &kind, &withoutRowid, &strict)
	return all, err
}

func (s scratch) describe(database string, t *table) error {
	// Any primary key but the rowid's alias has an index. Only a virtual table has columns with hidden = 1.
	const list = `select name, type, hidden > 1, "notnull" and dflt_value is null, pk,
		pk and not exists (select 1 from pragma_index_list(%s, %s) where origin = 'pk')
		from pragma_table_xinfo(%[1]s, %[2]s) where hidden <> 1 order by cid`
	var name, declared, alias string
	var generated, required, placeInKey, isAlias int
	err := s.each(fmt.Sprintf(list, literal(t.name), literal(database)), func() {
		t.columns = append(t.columns, column{
			name: name, declaredType: declared, isGenerated: generated == 1, isRequired: required == 1, placeInKey: placeInKey,
		})
		if isAlias == 1 {
			alias = name
		}
	}, &name, &declared, &generated, &required, &placeInKey, &isAlias)
	free := slices.DeleteFunc([]string{"rowid", "_rowid_", "oid"}, func(name string) bool { return t.find(name) != nil })
	if t.hasRowid && alias != "" {
		t.rowid = alias
	} else if t.hasRowid && len(free) > 0 {
		t.rowid = free[0]
	}
	return err
}
