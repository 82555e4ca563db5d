package format

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"github.com/diarchy/diarchy/fsm/sqlite/internal/conn"
)

// A version that takes over a file must know the size of each table, and has no time to count while commands wait. So it counts
// before, and the old version tallies what its commands change meanwhile. The tallies are rows of diarchy_host. For the n-th of
// the author's tables by name, from 0, the row 2n+1 has a number of rows, and the row 2n+2 their bytes.

const dropTallies = "delete from diarchy_host where id <> 0"

// Tallies describe the author's tables, by name.
type Tallies map[string]tally

type tally struct {
	rows, bytes   int64
	number        int
	columns, keys int
}

func authorsTables(c *conn.Conn) ([]table, error) {
	all, err := tables(c)
	return slices.DeleteFunc(all, func(t table) bool { return strings.HasPrefix(t.name, "diarchy_") }), err
}

// BeginTallies makes the writer's triggers that keep the tallies. It is called between two batches.
func BeginTallies(c *conn.Conn) error {
	all, err := authorsTables(c)
	if err != nil {
		return err
	}
	script := []string{"begin", dropTallies}
	for n, t := range all {
		trigger := func(event, rows, bytes string) string {
			return fmt.Sprintf("create temp trigger diarchy_tally_%s_%d after %[1]s on main.%[3]s begin"+
				" update diarchy_host set mark = mark + case id when %d then %s else %s end where id between %[4]d and %[4]d + 1; end",
				event, n, quoted(t.name), 2*n+1, rows, bytes)
		}
		script = append(script, fmt.Sprintf("insert into diarchy_host values (%d, 0), (%d, 0)", 2*n+1, 2*n+2),
			trigger("insert", "1", t.size("new")), trigger("delete", "-1", "-"+t.size("old")),
			trigger("update", "0", t.size("new")+" - "+t.size("old")))
	}
	return c.Script(strings.Join(append(script, "commit"), ";"))
}

// EndTallies undoes BeginTallies.
func EndTallies(c *conn.Conn) error {
	script, err := texts(c, "select 'drop trigger ' || name from sqlite_temp_master where name glob 'diarchy_tally_*'")
	if err != nil {
		return err
	}
	return c.Script(strings.Join(append(script, dropTallies), ";"))
}

// Survey counts the tables that a transaction sees, less what is tallied so far. It leaves out those whose tallies may be wrong.
func Survey(c *conn.Conn) (Tallies, error) {
	all, err := authorsTables(c)
	if err != nil {
		return nil, err
	}
	effects, err := readEffects(c)
	if err != nil {
		return nil, err
	}
	found := Tallies{}
	for n, t := range all {
		if effects.spoilTally(t.name) {
			continue
		}
		parents, err := parentsOf(c, t)
		if err != nil {
			return nil, err
		}
		is := tally{number: n, columns: len(t.columns), keys: len(parents)}
		err = c.Each("select count(*), sum("+t.size("t")+") from "+quoted(t.name)+" t", func(s *sqlite3.Stmt) {
			is.rows, is.bytes = s.ColumnInt64(0), s.ColumnInt64(1)
		})
		if err != nil {
			return nil, err
		}
		found[t.name] = is
	}
	return found, found.add(c, -1)
}

// Finish brings a survey up to date when the old version has executed its last batch, and removes the tallies from the file.
func (k Tallies) Finish(c *conn.Conn) error {
	if err := k.add(c, 1); err != nil {
		return err
	}
	return c.Exec(dropTallies)
}

func (k Tallies) add(c *conn.Conn, sign int64) error {
	marks := map[int]int64{}
	err := c.Each("select id, mark from diarchy_host where id <> 0", func(s *sqlite3.Stmt) { marks[s.ColumnInt(0)] = s.ColumnInt64(1) })
	for name, t := range k {
		if _, isTallied := marks[2*t.number+2]; !isTallied && err == nil {
			err = fmt.Errorf("the old version does not tally the table %s", name)
		}
		t.rows += sign * marks[2*t.number+1]
		t.bytes += sign * marks[2*t.number+2]
		k[name] = t
	}
	return err
}

// Without removes the tables whose names, in lower case, are in a set.
func (k Tallies) Without(written map[string]bool) Tallies {
	maps.DeleteFunc(k, func(name string, _ tally) bool { return written[strings.ToLower(name)] })
	return k
}

// bytes returns a table's size. The rows of a table that was kept all have the same values in its new columns.
func (k Tallies) bytes(c *conn.Conn, t table) (int64, error) {
	was, isKept := k[t.name]
	switch {
	case !isKept || len(t.columns) < was.columns:
		return c.Int("select sum(" + t.size("t") + ") from " + quoted(t.name) + " t")
	case len(t.columns) == was.columns || was.rows == 0:
		return was.bytes, nil
	}
	added, err := c.Int("select " + table{columns: t.columns[was.columns:]}.size("t") + " from " + quoted(t.name) + " t limit 1")
	return was.bytes + was.rows*(added-rowBytes), err
}

// parentsOf returns the table that each column of a foreign key refers to, as that table spells its name.
func parentsOf(c *conn.Conn, t table) ([]string, error) {
	return texts(c, `select (select name from sqlite_master where type = 'table' and name = key."table" collate nocase)
		from pragma_foreign_key_list(?) key`, t.name)
}

// checkKeys checks a table's foreign keys, unless it has no new one, and was kept with all its parents.
func (k Tallies) checkKeys(c *conn.Conn, t table) error {
	parents, err := parentsOf(c, t)
	isChanged := func(name string) bool {
		_, isKept := k[name]
		return !isKept
	}
	if err != nil || len(parents) == k[t.name].keys && !slices.ContainsFunc(parents, isChanged) {
		return err
	}
	broken, err := texts(c, "select parent from pragma_foreign_key_check(?) limit 1", t.name)
	if err == nil && len(broken) > 0 {
		err = fmt.Errorf("after the migrations, a foreign key of %s refers to a row that %s lacks", t.name, broken[0])
	}
	return err
}
