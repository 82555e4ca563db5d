// Package format has what the libraries of all languages share: their tables, the size for the quota, and the
// snapshot. Read schema.go first, then dump.go and load.go; value.go has the JSON of one value.
package format

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"github.com/diarchy/diarchy/fsm/sqlite/internal/conn"
)

// hostTable is no part of the state. Its one row has the id 0.
const hostTable = "CREATE TABLE diarchy_host (id integer primary key, mark blob)"

var library = []string{
	hostTable,
	"CREATE TABLE diarchy_calls (call integer primary key, caller integer, queue text) without rowid",
	"CREATE TABLE diarchy_migrations (step integer primary key, sql text) without rowid",
	"CREATE TABLE diarchy_size (id integer primary key, bytes integer) without rowid",
	"CREATE TABLE diarchy_timers (key text primary key, at integer, value text, failures integer) without rowid",
	"CREATE INDEX diarchy_calls_caller on diarchy_calls (caller, call)",
	"CREATE INDEX diarchy_calls_queue on diarchy_calls (queue, call)",
	"CREATE INDEX diarchy_timers_at on diarchy_timers (at, key)",
}

const (
	rowBytes     = 16
	largestRowid = "the largest rowid is not allowed, because SQLite would choose the next ones at random"
	counterMax   = "9223372036000000000"
	counterEnds  = "ids above " + counterMax + " are not allowed with AUTOINCREMENT, because its counter would run out"
)

// Create makes the library's tables in an empty database.
func Create(c *conn.Conn) error { return c.Script("begin;" + strings.Join(library, ";") + ";commit") }

type table struct {
	name    string
	columns []string // without generated ones
	rowid   string   // a name of the rowid, which is among the columns if one is its alias; "" without a rowid
	order   string   // for ORDER BY: the order in which it is stored
}

func quoted(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }

func quotedList(names []string) string {
	all := make([]string, len(names))
	for i, name := range names {
		all[i] = quoted(name)
	}
	return strings.Join(all, ",")
}

// texts returns the first column of a statement.
func texts(c *conn.Conn, sql string, args ...any) (all []string, err error) {
	err = c.Each(sql, func(s *sqlite3.Stmt) { all = append(all, s.ColumnText(0)) }, args...)
	return all, err
}

// tables returns the tables of the state by name, without SQLite's own.
func tables(c *conn.Conn) (all []table, err error) {
	hasRowid := map[string]bool{}
	err = c.Each("select name, wr from pragma_table_list where schema = 'main' and type = 'table'"+
		" and name not glob 'sqlite_*' and name <> 'diarchy_host' order by name", func(s *sqlite3.Stmt) {
		all = append(all, table{name: s.ColumnText(0)})
		hasRowid[s.ColumnText(0)] = !s.ColumnBool(1)
	})
	for i := 0; err == nil && i < len(all); i++ {
		err = all[i].describe(c, hasRowid[all[i].name])
	}
	return all, err
}

func (t *table) describe(c *conn.Conn, hasRowid bool) error {
	var key []string
	err := c.Each("select c.name, c.coll, c.desc from pragma_index_list(?) i, pragma_index_xinfo(i.name) c"+
		" where i.origin = 'pk' and c.key order by c.seqno", func(s *sqlite3.Stmt) {
		key = append(key, quoted(s.ColumnText(0))+" collate "+quoted(s.ColumnText(1))+strings.Repeat(" desc", s.ColumnInt(2)))
	}, t.name)
	if err != nil {
		return err
	}
	names := []string{"rowid", "_rowid_", "oid"}
	err = c.Each("select name, pk, hidden from pragma_table_xinfo(?) order by cid", func(s *sqlite3.Stmt) {
		column := s.ColumnText(0)
		names = slices.DeleteFunc(names, func(name string) bool { return strings.EqualFold(name, column) })
		if s.ColumnBool(1) && key == nil { // any primary key but the rowid's alias has an index
			t.rowid = column
		}
		if !s.ColumnBool(2) {
			t.columns = append(t.columns, column)
		}
	}, t.name)
	switch {
	case err != nil || !hasRowid:
		t.order = strings.Join(key, ", ")
		return err
	case t.rowid == "" && len(names) == 0:
		return fmt.Errorf("the columns of %s hide rowid, _rowid_ and oid, so a snapshot cannot read its rowids: rename one", t.name)
	case t.rowid == "":
		t.rowid = names[0]
	}
	t.order = quoted(t.rowid)
	return nil
}

// size returns an expression for the size of the row with the given name.
func (t table) size(row string) string {
	terms := make([]string, len(t.columns))
	for i, column := range t.columns {
		terms[i] = fmt.Sprintf("case typeof(%s.%s) when 'text' then octet_length(%[1]s.%[2]s) when 'blob' then length(%[1]s.%[2]s) else 8 end", row, quoted(column))
	}
	return fmt.Sprintf("(%d + %s)", rowBytes, sum(terms))
}

// sum is balanced, because SQLite limits an expression's depth to less than a table's columns.
func sum(terms []string) string {
	if len(terms) <= 16 {
		return strings.Join(terms, " + ")
	}
	return "(" + sum(terms[:len(terms)/2]) + ") + (" + sum(terms[len(terms)/2:]) + ")"
}

func (t table) counts() bool { return t.name != "diarchy_migrations" && t.name != "diarchy_size" }

// Size returns the size of the state.
func Size(c *conn.Conn) (int64, error) { return c.Int("select bytes from diarchy_size where id = 0") }

// WatchSize makes the connection's triggers. They keep the size in a table, where it is rolled back with the rows.
func WatchSize(c *conn.Conn) error {
	all, err := tables(c)
	if err != nil {
		return err
	}
	var script strings.Builder
	for number, t := range all {
		if !t.counts() {
			continue
		}
		after, before, isLargest, refuse := t.size("new"), t.size("old"), "0", ""
		if t.rowid != "" {
			isLargest = fmt.Sprintf("new.%s = %d", quoted(t.rowid), int64(math.MaxInt64))
			refuse = fmt.Sprintf("select raise(abort, '%s') where %s;", largestRowid, isLargest)
		}
		trigger := func(event, when, first, change string) {
			fmt.Fprintf(&script, "create temp trigger diarchy_%s_%d after %[1]s on main.%[3]s %s begin %s update diarchy_size set bytes = bytes %s where id = 0; end;",
				event, number, quoted(t.name), when, first, change)
		}
		trigger("insert", "", refuse, "+"+after)
		trigger("delete", "", "", "-"+before)
		trigger("update", "when "+after+" <> "+before+" or "+isLargest, refuse, "+"+after+"-"+before)
		if has, err := t.hasCounter(c); err != nil {
			return err
		} else if has {
			fmt.Fprintf(&script, "create temp trigger diarchy_counter_%d %s;", number, t.counterTrigger(refuse))
		}
	}
	return c.Script(script.String())
}

// hasCounter reports whether the table has AUTOINCREMENT.
func (t table) hasCounter(c *conn.Conn) (has bool, err error) {
	if t.rowid == "" {
		return false, nil
	}
	err = c.Do(func(raw *sqlite3.Conn) (err error) {
		_, _, _, _, has, err = raw.TableColumnMetadata("main", t.name, t.rowid)
		return err
	})
	return has, err
}

// counterTrigger keeps the counter of AUTOINCREMENT from running out, which SQLite would report as a full disk.
//
// The counter also takes the ids of rows that are then ignored, and a trigger cannot see how far it has come within a
// statement. Hence the wide margin. An id that SQLite has yet to choose is -1.
func (t table) counterTrigger(first string) string {
	name, rowid, text := "main."+quoted(t.name), quoted(t.rowid), strings.ReplaceAll(t.name, "'", "''")
	isUsedUp := fmt.Sprintf("exists (select 1 from main.sqlite_sequence where name = '%s' and seq >= %s)", text, counterMax) +
		fmt.Sprintf(" or exists (select 1 from %s t where t.%s >= %s)", name, rowid, counterMax)
	when := fmt.Sprintf("new.%s > %s or new.%[1]s = -1 and (%[3]s)", rowid, counterMax, isUsedUp)
	return fmt.Sprintf("before insert on %s when %s begin %s select raise(abort, '%s'); end", name, when, first, counterEnds)
}

// Settle checks what migrations have left, and counts its size anew. It does not read the tables that they have kept.
func Settle(c *conn.Conn, kept Tallies) error {
	missing, err := texts(c, `select child.name || ' refers to the table ' || key."table"
		from sqlite_master child, pragma_foreign_key_list(child.name) key
		where child.type = 'table' and key."table" collate nocase not in (select name from sqlite_master where type = 'table')
		order by 1 limit 1`)
	if err != nil {
		return err
	} else if len(missing) > 0 {
		return fmt.Errorf("after the migrations, a foreign key of %s, which does not exist", missing[0])
	}
	all, err := tables(c)
	if err != nil {
		return err
	}
	var size int64
	for _, t := range all {
		if err := cmp.Or(kept.checkKeys(c, t), t.check(c)); err != nil {
			return err
		}
		if t.counts() {
			bytes, err := kept.bytes(c, t)
			if err != nil {
				return err
			}
			size += bytes
		}
	}
	return c.Exec("replace into diarchy_size values (0, ?)", size)
}

// check finds what the authorizer cannot see: a new name, a foreign key's parent, and a row.
func (t table) check(c *conn.Conn) error {
	if slices.ContainsFunc(library, func(sql string) bool { return strings.Fields(sql)[2] == t.name }) {
		return nil
	}
	names, err := texts(c, `select "table" from pragma_foreign_key_list(?)`, t.name)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(append(names, t.name), func(name string) bool { return strings.HasPrefix(strings.ToLower(name), "diarchy_") }) {
		return fmt.Errorf("the table %s is not allowed to have or refer to a name that begins with diarchy_", t.name)
	}
	if t.rowid == "" {
		return nil
	}
	largest, err := c.Int("select max(" + t.order + ") from " + quoted(t.name))
	if largest == math.MaxInt64 {
		return fmt.Errorf("in %s, %s", t.name, largestRowid)
	}
	return err
}
