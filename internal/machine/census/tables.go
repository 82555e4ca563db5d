package census

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// Tables has the counts of a database's snapshot. A table's path counts its rows, and has a path for each column.
// The tables of SQLite and of the libraries are left out.
type Tables struct {
	Census
	columns map[*path]*spread
	// counters has the last id that AUTOINCREMENT has given in each table.
	counters map[string]int64
}

const countersTable = "sqlite_sequence"

// A spread says whether the values of a column differ. NULL is no value.
type spread struct {
	first           uint64
	hasAny, differs bool
}

func (s *spread) add(hash uint64) {
	if !s.hasAny {
		s.first, s.hasAny = hash, true
	}
	s.differs = s.differs || hash != s.first
}

// ReadTables counts a snapshot of a SQLite machine. It returns nil as soon as r has anything else, or fails.
func ReadTables(r io.Reader) *Tables {
	t := &Tables{Census: Census{root: path{below: map[string]*path{}}}, columns: map[*path]*spread{}, counters: map[string]int64{}}
	s, isDatabase := newScanner(r, &t.Census), false
	isWhole := s.object(func(key string) bool {
		if key != "tables" {
			isDatabase = isDatabase || key == "sqlite"
			return s.skip()
		}
		return isDatabase && s.object(func(name string) bool { return t.readTable(s, name) })
	})
	if !isWhole || !isDatabase || s.skipSpace() != 0 || s.err != io.EOF {
		return nil
	}
	return t
}

func (t *Tables) readTable(s *scanner, name string) bool {
	if name == countersTable {
		return t.readCounters(s)
	}
	if strings.HasPrefix(name, "diarchy_") || strings.HasPrefix(name, "sqlite_") {
		return s.skip()
	}
	table := &path{below: map[string]*path{}}
	t.root.below[name] = table
	var columns []*path
	var spreads []*spread
	readColumn := func() bool {
		if s.skipSpace() != '"' || !s.scalar() {
			return false
		}
		column, values := new(path), new(spread)
		// A table that is built anew may get other rowids, or none.
		if name := s.name(); len(columns) > 0 || !slices.Contains([]string{"rowid", "_rowid_", "oid"}, name) {
			table.below[name], t.columns[column] = column, values
		}
		columns, spreads = append(columns, column), append(spreads, values)
		t.paths++
		return t.paths <= pathsMax
	}
	at := 0
	readCell := func() bool {
		if at == len(columns) || !s.cell() {
			return false
		}
		if s.count(columns[at]); string(s.text) != "null" {
			spreads[at].add(s.hash.Sum64())
		}
		at++
		return true
	}
	readRow := func() bool {
		table.tally, at = table.plus(tally{1, 1}), 0
		return s.array(readCell)
	}
	t.paths++
	return t.paths <= pathsMax && s.object(func(key string) bool {
		switch key {
		case "columns":
			return s.array(readColumn)
		case "rows":
			return s.array(readRow)
		}
		return s.skip()
	})
}

// readCounters passes over rows that are no name and number: a migration can write anything there. Of several rows for one
// table, SQLite uses the first.
func (t *Tables) readCounters(s *scanner) bool {
	readRow := func() bool {
		var row []string
		isWhole := s.array(func() bool {
			isCell := s.cell()
			row = append(row[:min(len(row), 2)], string(s.text))
			return isCell
		})
		if len(row) == 2 && len(t.counters) < pathsMax {
			table := strings.TrimSuffix(strings.TrimPrefix(row[0], `"`), `"`)
			if _, isKnown := t.counters[table]; !isKnown {
				t.counters[table], _ = strconv.ParseInt(row[1], 10, 64)
			}
		}
		return isWhole
	}
	return s.object(func(key string) bool {
		if key == "rows" {
			return s.array(readRow)
		}
		return s.skip()
	})
}

// cell reads a scalar, or an object such as {"blob":"…"}, which counts as the string in it.
func (s *scanner) cell() bool {
	if s.skipSpace() != '{' {
		return s.scalar()
	}
	return s.object(func(string) bool { return s.skipSpace() == '"' && s.scalar() })
}

// CompareTables is [Compare] for databases. It also names a column whose values were different and are all the same now, as
// after a migration that has forgotten a column with a default, and a counter of AUTOINCREMENT that has fallen, as when a table
// is built anew. "drop" has tables, columns, TABLE.COLUMN, and sqlite_sequence.TABLE.
func CompareTables(before, after *Tables, drop []string) error {
	if before == nil || after == nil || slices.Contains(drop, each) {
		return nil
	}
	c := compare(&before.Census, &after.Census, drop)
	var list, names []string
	add := func(field, how string) { list, names = append(list, field+" ("+how+")"), append(names, field) }
	for _, name := range slices.Sorted(maps.Keys(before.root.below)) {
		was, is := before.root.below[name], after.root.at(name)
		if rows := c.loss("."+name, was, is); rows > 0 {
			add(name, fmt.Sprintf("%d of %d rows", rows, was.count))
			continue
		}
		counter, last, next := countersTable+"."+name, before.counters[name], after.counters[name]
		if next < last && after.root.below[name] != nil && !c.drops("."+counter) {
			add(counter, fmt.Sprintf("AUTOINCREMENT falls from %d to %d, so ids can be given again", last, next))
		}
		for _, column := range slices.Sorted(maps.Keys(was.below)) {
			field, old, now := name+"."+column, was.below[column], is.at(column)
			if values := c.loss("."+field, old, now); values > 0 {
				add(field, fmt.Sprintf("%d of %d values", values, old.count))
			} else if before.columns[old].differs && after.hasOneValue(now) && !c.movedAway(old, now) && !c.drops("."+field) {
				add(field, "all its values are the same now")
			}
		}
	}
	if len(list) == 0 {
		return nil
	}
	return fmt.Errorf("%w in its migrations: %s. Let them keep it, or, if this is meant, add %s", ErrLost, shortList(list), dropFlags(names))
}

// movedAway reports whether a column's values are in another now.
func (c *comparison) movedAway(was, is *path) bool {
	if is.count < was.count { // the method "loss" has judged that
		return true
	}
	if is.count > was.count {
		c.claim(is.minus(was.tally)) // its own gain explains nothing
	}
	return c.claim(was.tally)
}

func (t *Tables) hasOneValue(column *path) bool {
	s := t.columns[column]
	return s != nil && s.hasAny && !s.differs
}

// Steps returns how many migrations the database in a snapshot has run. It reads only as far as it must. The
// result is false for the snapshot of any other machine, or if r fails.
func Steps(r io.Reader) (steps int, isDatabase bool) {
	in := bufio.NewReaderSize(r, 64<<10)
	const head = `{"sqlite":`
	if b, _ := in.Peek(len(head)); string(b) != head {
		return 0, false
	}
	found, atStart := false, true
	for { // each table begins a line, each row has one, and strings have no line breaks
		part, err := in.ReadSlice('\n')
		switch {
		case err != nil && err != bufio.ErrBufferFull:
			return 0, false
		case !atStart:
		case !found:
			found = bytes.HasPrefix(part, []byte(`"diarchy_migrations":`))
		case part[0] == '[':
			steps++
		default:
			return steps, true
		}
		atStart = err == nil
	}
}
