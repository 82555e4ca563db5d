package guard

import (
	"strings"

	"github.com/ncruces/go-sqlite3"
)

// Access is what a connection is for.
type Access int

// The kinds of access.
const (
	Read    Access = iota // queries, invariants and examples
	Write                 // commands, timers and notices
	Migrate               // migrations, and the import of a state
)

// Forbidden is the library's refusal of a statement. Its text is the same on every replica.
type Forbidden string

func (f Forbidden) Error() string { return string(f) }

const (
	errTransaction Forbidden = "transactions are not allowed, because each command is one already: return an error to undo it, or nest one with Begin"
	errRollback    Forbidden = "ROLLBACK is not allowed, because it would undo other commands too: use ABORT"
	errDeferred    Forbidden = "INITIALLY DEFERRED is not allowed, because it is checked only after several commands: write the parent row first"
	errSchema      Forbidden = "a change of the schema is not allowed outside migrations: add a step to them"
	errForeignKeys Forbidden = "PRAGMA foreign_keys is not allowed, and not needed: they are on in commands, and off during migrations"
	errInternals   Forbidden = "SQLite's own tables are not allowed, because they differ between replicas: keep what you need in a table"
	errTemporary   Forbidden = "temporary tables, views and triggers are not allowed, because a restart loses them: use ordinary ones"
	errVirtual     Forbidden = "virtual tables are not allowed, because their content depends on how commands were batched: use ordinary ones"
	errLibrary     Forbidden = "this is not allowed for names that begin with diarchy_, which are the library's: use its timers and calls"
	errReadOnly    Forbidden = "a change is not allowed here: only a command, a timer or a notice can write"
	errNoMoment    Forbidden = "time and chance are not allowed here: only a command, a query, a timer or a notice has them"
)

func errLocal(what string) error {
	return Forbidden(what + " is not allowed, because it concerns one replica's file or connection, and not the state")
}

// cutWord returns the first word or sign of SQL, or "" at its end. It skips comments and semicolons, and returns a
// question mark for what is quoted.
func cutWord(sql string) (word, rest string) {
	for sql != "" {
		switch c := sql[0]; {
		case strings.HasPrefix(sql, "--"):
			_, sql, _ = strings.Cut(sql, "\n")
		case strings.HasPrefix(sql, "/*"):
			_, sql, _ = strings.Cut(sql[2:], "*/")
		case strings.HasPrefix(sql, "\ufeff"):
			sql = sql[len("\ufeff"):]
		case c <= ' ' || c == ';':
			sql = sql[1:]
		case c == '\'' || c == '"' || c == '`' || c == '[':
			_, rest, _ = strings.Cut(sql[1:], strings.Replace(sql[:1], "[", "]", 1))
			return "?", rest
		default:
			n := 1
			for isInWord(c) && n < len(sql) && isInWord(sql[n]) {
				n++
			}
			return sql[:n], sql[n:]
		}
	}
	return "", ""
}

// words returns all words in lower case, between spaces.
func words(sql string) string {
	all := []byte(" ")
	for word, rest := cutWord(sql); word != ""; word, rest = cutWord(rest) {
		all = append(append(all, word...), ' ')
	}
	return strings.ToLower(string(all))
}

func isInWord(c byte) bool {
	return c >= 0x80 || c == '_' || c == '$' || '0' <= c && c <= '9' || 'a' <= c|0x20 && c|0x20 <= 'z'
}

// checkText finds in one statement what the authorizer cannot see.
func checkText(access Access, sql string) error {
	all := words(sql)
	first, _, _ := strings.Cut(all[1:], " ")
	has := func(phrase string) bool { return strings.Contains(all, " "+phrase+" ") }
	if first == "pragma" && has("foreign_keys") {
		return errForeignKeys
	}
	switch first {
	case "begin", "commit", "end", "rollback", "savepoint", "release":
		return errTransaction
	case "pragma", "attach", "detach", "vacuum", "analyze", "explain":
		return errLocal(strings.ToUpper(first))
	}
	switch {
	case has("or rollback"), has("conflict rollback"), has("raise ( rollback"):
		return errRollback
	case has("initially deferred"):
		return errDeferred
	case has("sqlite_master"), has("sqlite_schema"), has("sqlite_temp_master"), has("sqlite_temp_schema"):
		return errInternals
	case access != Migrate && (first == "create" || first == "drop" || first == "alter" || first == "reindex"):
		return errSchema
	}
	return nil
}

// checkAction judges what the authorizer reports, which includes the work of views and triggers. Names are in
// lower case.
func checkAction(access Access, action sqlite3.AuthorizerActionCode, name, detail, database, trigger string) error {
	switch action {
	case sqlite3.AUTH_SELECT, sqlite3.AUTH_FUNCTION, sqlite3.AUTH_RECURSIVE:
		return nil
	case sqlite3.AUTH_READ, sqlite3.AUTH_INSERT, sqlite3.AUTH_UPDATE, sqlite3.AUTH_DELETE:
		return checkTable(access, action != sqlite3.AUTH_READ, name, detail, trigger)
	case sqlite3.AUTH_CREATE_TEMP_TABLE, sqlite3.AUTH_CREATE_TEMP_INDEX, sqlite3.AUTH_CREATE_TEMP_VIEW, sqlite3.AUTH_CREATE_TEMP_TRIGGER:
		return errTemporary
	case sqlite3.AUTH_CREATE_VTABLE:
		return errVirtual
	case sqlite3.AUTH_CREATE_TABLE, sqlite3.AUTH_CREATE_INDEX, sqlite3.AUTH_CREATE_VIEW, sqlite3.AUTH_CREATE_TRIGGER,
		sqlite3.AUTH_DROP_TABLE, sqlite3.AUTH_DROP_INDEX, sqlite3.AUTH_DROP_VIEW, sqlite3.AUTH_DROP_TRIGGER,
		sqlite3.AUTH_ALTER_TABLE, sqlite3.AUTH_REINDEX:
		switch {
		case database == "temp":
			return errTemporary
		case access != Migrate:
			return errSchema
		case isLibrarys(name), isLibrarys(detail):
			return errLibrary
		}
		return nil
	case sqlite3.AUTH_PRAGMA:
		if name == "quick_check" && access == Migrate { // ADD COLUMN runs it
			return nil
		}
	}
	return errLocal("this statement")
}

func checkTable(access Access, writes bool, table, column, trigger string) error {
	switch {
	case table == "sqlite_sequence" && !writes && column != "rowid":
		return nil
	case access == Migrate && (table == "sqlite_master" || table == "sqlite_temp_master" || table == "sqlite_sequence" || table == "pragma_quick_check"):
		return nil // a change of the schema uses them
	case strings.HasPrefix(table, "sqlite_"), strings.HasPrefix(table, "pragma_"):
		return errInternals
	case writes && access == Read:
		return errReadOnly
	case (table == "diarchy_size" || table == "diarchy_host") && isLibrarys(trigger):
		return nil
	case table == "diarchy_host", writes && isLibrarys(table):
		return errLibrary
	}
	return nil
}

func isLibrarys(name string) bool { return strings.HasPrefix(name, "diarchy_") }
