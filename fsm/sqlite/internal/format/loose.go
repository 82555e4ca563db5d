package format

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"github.com/diarchy/diarchy/fsm/sqlite/internal/conn"
)

// ADD COLUMN does not touch the rows that exist. So they can have what no INSERT would store: a generated column that
// cannot be computed, or a default that breaks NOT NULL, STRICT or the column's affinity.
//
// Such a table is therefore loaded under a loose definition, and gets its own back afterwards. Both store a row in
// the same way. The loose one lacks the virtual columns, which take no room, and its last columns have no type.
//
// SQLite itself edits the text, in a scratch database. What was added can be dropped again, the last column first.
// And what cannot be dropped, because a key or a stored column needs it, was there when the rows were inserted.

const createTable = "CREATE TABLE "

// doubtfulColumns lists the scratch table's columns from the first that may hold such a value. The two usual
// kinds of default cannot, which spares most tables the detour.
const doubtfulColumns = `with c as (select * from pragma_table_xinfo(?, 'scratch'))
	select name, hidden from c where cid >= (select min(cid) from c where hidden = 2 or dflt_value is not null
		and not (type like 'integer' and dflt_value = cast(cast(dflt_value as integer) as text))
		and not (type like 'text' and dflt_value like '''%'))
	order by cid desc`

// The values of "hidden" for generated columns.
const virtualColumn, storedColumn = 2, 3

// loosen returns the name of a table and its loose definition. The connection must be in no transaction.
func loosen(c *conn.Conn, definition string) (name, loose string, err error) {
	if err := c.Script("attach ':memory:' as scratch"); err != nil {
		return "", "", err
	}
	defer func() { err = cmp.Or(err, c.Script("detach scratch")) }()
	if err := c.Exec(createTable + "scratch." + strings.TrimPrefix(definition, createTable)); err != nil {
		return "", "", err
	}
	var isStrict bool
	var columns []looseColumn
	err = c.Each("select name, strict from pragma_table_list where schema = 'scratch' and name not glob 'sqlite_*'", func(s *sqlite3.Stmt) {
		name, isStrict = s.ColumnText(0), s.ColumnBool(1)
	})
	err = cmp.Or(err, c.Each(doubtfulColumns, func(s *sqlite3.Stmt) {
		columns = append(columns, looseColumn{s.ColumnText(0), s.ColumnInt(1)})
	}, name))
	if err != nil || columns == nil {
		return name, definition, err
	}
	// A table needs one column at all times. This one's name is longer than any other.
	spare, anyType := strings.Repeat("_", len(definition)), ""
	if isStrict {
		anyType = " any"
	}
	alter := func(verb, column, rest string) error {
		return c.Script(fmt.Sprintf("alter table scratch.%s %s column %s%s", quoted(name), verb, quoted(column), rest))
	}
	hasSpare := alter("add", spare, anyType) == nil
	var dropped []string
	isTail := true // only virtual columns can be taken from the middle
	for _, column := range columns {
		switch {
		case column.kind == virtualColumn:
			_ = alter("drop", column.name, "") // a fault stays with the connection
		case isTail && column.kind != storedColumn && alter("drop", column.name, "") == nil:
			dropped = append(dropped, column.name)
		default:
			isTail = false
		}
	}
	for _, column := range slices.Backward(dropped) {
		err = cmp.Or(err, alter("add", column, anyType))
	}
	if hasSpare {
		err = cmp.Or(err, alter("drop", spare, ""))
	}
	read := func(s *sqlite3.Stmt) { loose = s.ColumnText(0) }
	err = cmp.Or(err, c.Each("select sql from scratch.sqlite_master where type = 'table' and name = ?", read, name))
	return name, loose, err
}

type looseColumn struct {
	name string
	kind int
}

// tighten gives tables their own definitions back, by name.
func tighten(c *conn.Conn, definitions map[string]string) error {
	err := c.Script("pragma writable_schema = on")
	for name, sql := range definitions {
		err = cmp.Or(err, c.Exec("update sqlite_master set sql = ? where type = 'table' and name = ?", sql, name))
	}
	return cmp.Or(err, c.Script("pragma writable_schema = reset"))
}
