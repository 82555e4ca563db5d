package sqlite

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"github.com/diarchy/diarchy/fsm/sqlite/internal/guard"
	"github.com/diarchy/diarchy/fsm/sqlite/internal/store"
)

// A Migration is one step towards the schema: SQL, and then Func, each if it is set. Foreign keys are checked
// only after the last step. Time and chance are refused.
type Migration struct {
	// SQL may have several statements. The database remembers it, and refuses a program in which it has changed.
	SQL  string
	Func func(tx *Tx) error
}

// recorded is the step's SQL with its white space folded.
func (m Migration) recorded() string {
	return strings.Join(strings.FieldsFunc(m.SQL, func(r rune) bool { return strings.ContainsRune(" \t\r\n", r) }), " ")
}

func (m Migration) run(tx *Tx) error {
	if _, err := tx.Exec(m.SQL); err != nil || m.Func == nil {
		return err
	}
	return m.Func(tx)
}

func done(g *guard.Guard) (all []string, err error) {
	err = g.Each("select sql from diarchy_migrations order by step", func(row *sqlite3.Stmt) { all = append(all, row.ColumnText(0)) })
	return all, err
}

func areDone(g *guard.Guard, steps []Migration) (bool, error) {
	earlier, err := done(g)
	return slices.EqualFunc(earlier, steps, func(sql string, step Migration) bool { return sql == step.recorded() }), err
}

// missing returns the steps that follow those which a database has run.
func missing(earlier []string, steps []Migration) ([]Migration, error) {
	for i, sql := range earlier {
		switch {
		case i == len(steps):
			return nil, fmt.Errorf("migration %d is missing, and the state has run it: keep all steps, and undo one with a new one", i+1)
		case sql != steps[i].recorded():
			return nil, fmt.Errorf("migration %d has changed since the state ran it: put it back, and add a new step. %s",
				i+1, difference(sql, steps[i].recorded()))
		}
	}
	return steps[len(earlier):], nil
}

// difference quotes two texts of a step around the place where they part. 'diarchy dev' reads it.
func difference(was, is string) string {
	a, b, same := []rune(was), []rune(is), 0
	for same < min(len(a), len(b)) && a[same] == b[same] {
		same++
	}
	from := max(0, same-60)
	return fmt.Sprintf("It was: %.120s It is now: %.120s", string(a[from:]), string(b[from:]))
}

// migrate returns what is done to a new file. The snapshot in it was written by the given version.
func (m *Machine[C, R]) migrate(ctx context.Context, version string) store.Migrate {
	return func(g *guard.Guard, foreign io.Reader) (changed bool, _ error) {
		run := func(what string, work func(*Tx) error) error {
			err := (&Tx{ctx: ctx, g: g, canTime: m.config.Timer != nil}).run(nil, work)
			if err == nil {
				return nil
			} else if _, ok := errors.AsType[*panicked](err); ok {
				report(err, what+" has failed")
			}
			return fmt.Errorf("%s has failed: %w", what, err)
		}
		if foreign != nil && m.config.Import == nil {
			return false, fmt.Errorf("the snapshot of version %s is no database: to upgrade a machine in memory, "+
				"give this one a Config.Import, which inserts the old state", version)
		}
		earlier, err := done(g)
		if err != nil {
			return false, err
		}
		steps, err := missing(earlier, m.config.Migrations)
		if err != nil {
			return false, err
		}
		for i, step := range steps {
			number := int64(len(earlier) + i + 1)
			if err := run(fmt.Sprint("migration ", number), step.run); err != nil {
				return false, err
			}
			if err := g.Exec("insert into diarchy_migrations values (?, ?)", number, step.recorded()); err != nil {
				return false, err
			}
		}
		if foreign != nil {
			err = run("the import of version "+version, func(tx *Tx) error { return m.config.Import(tx, version, foreign) })
		}
		return len(steps) > 0, err
	}
}
