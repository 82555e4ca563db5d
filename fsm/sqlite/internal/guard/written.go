package guard

import (
	"strings"

	"github.com/ncruces/go-sqlite3"
)

// written collects the names, in lower case, of the tables whose rows migrations may have changed. Adding or
// renaming a column changes none. A table that gets another name counts as dropped.
type written struct {
	tables  map[string]bool
	altered string // by the statement that is being prepared
}

// note gets what the authorizer allows.
func (w *written) note(action sqlite3.AuthorizerActionCode, name, detail string) {
	switch action {
	case sqlite3.AUTH_INSERT, sqlite3.AUTH_UPDATE, sqlite3.AUTH_DELETE, sqlite3.AUTH_DROP_TABLE:
		w.add(name)
	case sqlite3.AUTH_ALTER_TABLE:
		w.altered = detail
	}
}

// endStatement gets the text of a statement that was prepared. The authorizer does not tell the kinds of ALTER TABLE apart.
func (w *written) endStatement(sql string) {
	if w.altered == "" {
		return
	}
	if all := words(sql); strings.HasPrefix(all, " alter ") && (strings.Contains(all, " drop ") || strings.Contains(all, " rename to ")) {
		w.add(w.altered)
	}
	w.altered = ""
}

func (w *written) add(table string) {
	if w.tables == nil {
		w.tables = map[string]bool{}
	}
	w.tables[strings.ToLower(table)] = true
}

// Written returns the tables whose rows the author's migrations may have changed, in lower case.
func (g *Guard) Written() map[string]bool { return g.written.tables }

// OnlyRead gives a connection for migrations the rules of one that reads. It has kept no statement that they would refuse.
func (g *Guard) OnlyRead() { g.access = Read }
