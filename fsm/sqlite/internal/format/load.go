package format

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"github.com/diarchy/diarchy/fsm/sqlite/internal/conn"
)

// Load reads a snapshot into an empty database. Indexes and triggers come last, so no trigger fires.
func Load(c *conn.Conn, r *bufio.Reader) error {
	l := loader{c: c, r: r}
	definitions, err := l.definitions()
	if err != nil {
		return err
	}
	var tables, others []string
	loosened := map[string]string{}
	for _, sql := range definitions {
		if !strings.HasPrefix(sql, createTable) {
			others = append(others, sql)
			continue
		}
		name, loose, err := loosen(c, sql)
		if err != nil {
			return fmt.Errorf("the snapshot's %.100s: %w", sql, err)
		}
		if tables = append(tables, loose); loose != sql {
			loosened[name] = sql
		}
	}
	err = c.Do(func(raw *sqlite3.Conn) error {
		raw.Limit(sqlite3.LIMIT_LENGTH, math.MaxInt32) // with the defaults of added columns, a row can be longer than any that was written
		return raw.Exec("pragma foreign_keys = off; pragma ignore_check_constraints = on; begin;" + hostTable +
			"; create temp table diarchy_sequence (name, seq)")
	})
	if err != nil {
		return err
	}
	if err := l.define(tables); err != nil {
		return err
	}
	if err := l.until(end, l.table); err != nil {
		return err
	}
	if err := tighten(c, loosened); err != nil {
		return err
	}
	// The inserts have counted in sqlite_sequence, so its own rows have waited.
	has, err := hasSequence(c)
	if has {
		err = c.Script("delete from sqlite_sequence; insert into sqlite_sequence select * from diarchy_sequence order by rowid")
	}
	if err != nil {
		return err
	}
	if err := l.define(others); err != nil {
		return err
	}
	return c.Script("commit")
}

type loader struct {
	c    *conn.Conn
	r    *bufio.Reader
	read []byte // the last line
}

func (l *loader) line() ([]byte, error) {
	l.read = l.read[:0]
	for {
		part, err := l.r.ReadSlice('\n')
		if l.read = append(l.read, part...); err != bufio.ErrBufferFull {
			return l.read, err
		}
	}
}

// until calls f for each line before the given one. The lines lose their commas at the end.
func (l *loader) until(last string, f func(line []byte) error) error {
	for {
		line, err := l.line()
		if err == io.EOF {
			return errors.New("the snapshot ends too early")
		} else if err != nil {
			return err
		}
		if line = bytes.TrimSuffix(line[:len(line)-1], []byte(",")); string(line) == last {
			return nil
		}
		if err := f(line); err != nil {
			return err
		}
	}
}

func (l *loader) definitions() (all []string, err error) {
	if _, err := l.r.Discard(len(Head)); err != nil {
		return nil, err
	}
	err = l.until(middle, func(line []byte) error {
		var sql string
		if json.Unmarshal(line, &sql) != nil || !strings.HasPrefix(sql, "CREATE ") {
			return fmt.Errorf("the snapshot's schema has a statement that creates nothing: %.100s", line)
		}
		all = append(all, sql)
		return nil
	})
	return all, err
}

func (l *loader) define(definitions []string) error {
	for _, sql := range definitions {
		if err := l.c.Exec(sql); err != nil {
			return fmt.Errorf("the snapshot's %.100s: %w", sql, err)
		}
	}
	return nil
}

// table takes the first line of a table, and reads its rows.
func (l *loader) table(head []byte) error {
	var one map[string]struct{ Columns []string }
	if json.Unmarshal(fmt.Appendf(nil, "{%s]}}", head), &one) != nil || len(one) != 1 {
		return fmt.Errorf("the snapshot has no table at %.100s", head)
	}
	for name, t := range one {
		if err := l.rows(name, t.Columns); err != nil {
			return fmt.Errorf("the snapshot's table %s: %w", name, err)
		}
	}
	return nil
}

func (l *loader) rows(name string, columns []string) error {
	into := "main." + quoted(name)
	if name == sequence.name {
		into = "diarchy_sequence"
	}
	var s *sqlite3.Stmt
	err := l.c.Do(func(raw *sqlite3.Conn) (err error) {
		places := strings.TrimSuffix(strings.Repeat("?,", len(columns)), ",")
		s, _, err = raw.Prepare("insert or fail into " + into + " (" + quotedList(columns) + ") values (" + places + ")")
		return err
	})
	if err != nil {
		return err
	}
	err = l.until("]}", func(line []byte) error {
		return l.c.Do(func(*sqlite3.Conn) error {
			if err := bindRow(s, line); err != nil {
				return err
			}
			return s.Exec()
		})
	})
	return cmp.Or(err, l.c.Do(func(*sqlite3.Conn) error { return s.Close() }))
}
