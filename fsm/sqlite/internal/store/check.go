package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/sqlite/internal/conn"
)

const (
	checkCacheBytes = 16 << 20 // each row is looked up in each index
	// integrityCheck has no limit of its own, which harmless lines would use up.
	integrityCheck = "pragma main.integrity_check(2147483647)"
	// virtualColumns names each generated column that is not stored, with a statement that computes it for all rows.
	virtualColumns = `select t.name || '.' || c.name, printf('select count("%w") from "%w"', c.name, t.name)
		from sqlite_master t, pragma_table_xinfo(t.name) c where t.type = 'table' and c.hidden = 2`
)

// CheckFile implements [fsm.CheckFile].
func (s *Store) CheckFile(ctx context.Context) (findings []string, err error) {
	if err := s.wal.Wait(ctx); err != nil {
		return nil, err
	}
	err = s.read(conn.Options{CacheBytes: checkCacheBytes}, func(c *conn.Conn) error {
		// A CHECK may need the time of a command.
		if err := cmp.Or(c.Interrupt(ctx), c.Script("pragma ignore_check_constraints = on")); err != nil {
			return err
		}
		if findings, err = checkIntegrity(c); isMistake(err) {
			return blameColumn(c, err)
		}
		return err
	})
	if errors.Is(err, fsm.ErrDamaged) || isMistake(err) {
		return append(findings, err.Error()), nil
	} else if err != nil {
		return nil, cmp.Or(ctx.Err(), err)
	}
	return findings, nil
}

func isMistake(err error) bool {
	_, ok := errors.AsType[*conn.Error](err)
	return ok
}

// checkIntegrity leaves its statement to the connection's Close.
func checkIntegrity(c *conn.Conn) (findings []string, err error) {
	err = c.Do(func(raw *sqlite3.Conn) error {
		s, _, err := raw.Prepare(integrityCheck)
		if err != nil {
			return err
		}
		for len(findings) < fsm.FindingsMax && s.Step() {
			for line := range strings.SplitSeq(s.ColumnText(0), "\n") {
				if isFinding(line) && len(findings) < fsm.FindingsMax {
					findings = append(findings, line)
				}
			}
		}
		return conn.Finish(s)
	})
	return findings, err
}

// isFinding passes over a value that lacks its column's affinity. The default of an added column can be one, and it
// breaks no rule of the author's.
func isFinding(line string) bool {
	for _, start := range []string{"*** in database", "NUMERIC value in ", "TEXT value in "} {
		if strings.HasPrefix(line, start) {
			return false
		}
	}
	return line != "ok"
}

// blameColumn looks for the cause of an error that has ended the check, because SQLite names none.
func blameColumn(c *conn.Conn, ended error) error {
	var columns [][2]string
	list := func(s *sqlite3.Stmt) { columns = append(columns, [2]string{s.ColumnText(0), s.ColumnText(1)}) }
	if err := c.Each(virtualColumns, list); err != nil {
		return err
	}
	for _, column := range columns {
		if err := c.Exec(column[1]); isMistake(err) {
			return fmt.Errorf("the generated column %s cannot be computed for a row: %w", column[0], err)
		} else if err != nil {
			return err
		}
	}
	return ended
}
