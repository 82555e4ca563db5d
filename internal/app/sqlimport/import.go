// Package sqlimport gives a machine on SQLite the rows of a plain database file. The machine's migrations make the schema.
//
// It links no SQLite, and is the same for all languages: the machine lends its own (see [fsm.Statement]). The empty state is
// written to a scratch file, is filled there from a copy of the source, and is restored as pages. Read import.go first; fit.go
// matches tables and columns, and check.go has what must hold afterwards.
package sqlimport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/diarchy/diarchy/fsm"
)

// Options describe an import.
type Options struct {
	// Source is the database. It is only read, and never by SQLite.
	Source string
	// Dir is an empty directory, with room for the database twice. The caller removes it.
	Dir string
	// Drop names what is left out of the source: TABLE, or TABLE.COLUMN.
	Drop []string
	// AcceptLoss allows columns whose type changes values, as from '007' to 7.
	AcceptLoss bool
}

// A Report says what was imported.
type Report struct {
	// Rows and Tables count the author's own.
	Rows   int64 `json:"rows"`
	Tables int   `json:"tables"`
	Timers int64 `json:"timers"`
	// Warnings name what the file has not supplied, and values that do not suit their columns.
	Warnings []string `json:"warnings,omitempty"`
}

// Run replaces the empty state of a machine that was just opened, and belongs to no group. It returns no error only if the
// constraints, the foreign keys and the invariant hold. After an error the machine must not be used.
func Run(ctx context.Context, m fsm.Machine, opened fsm.Opened, o Options) (Report, error) {
	dir, err := filepath.Abs(o.Dir)
	if err != nil {
		return Report{}, err
	}
	j := &job{scratch: scratch{ctx: ctx, run: opened.Select, file: filepath.Join(dir, "state.db"), source: filepath.Join(dir, "source.db")}}
	if err := copyDatabase(ctx, o.Source, j.source); err != nil {
		return Report{}, err
	}
	if err := writePages(ctx, m, j.file); err != nil {
		return Report{}, fmt.Errorf("ask the machine for its schema: %w", err)
	}
	if err := j.fill(o.Drop); err != nil {
		return Report{}, err
	}
	if len(j.losses) > 0 && !o.AcceptLoss {
		return Report{}, fmt.Errorf("the machine's column types would change values:\n  %s\n"+
			"Change the file or the migrations, or add --i-accept-loss", strings.Join(j.losses, "\n  "))
	}
	if err := errors.Join(os.Remove(j.source), restorePages(ctx, m, opened, j.file)); err != nil {
		return Report{}, fmt.Errorf("load the rows into the machine: %w", err)
	}
	if opened.Invariant != nil {
		if err := opened.Invariant(ctx, fsm.Step{}); err != nil {
			return Report{}, fmt.Errorf("the machine's invariant does not hold for these rows: %w", err)
		}
	}
	return j.report, nil
}

func writePages(ctx context.Context, m fsm.Machine, path string) error {
	pages, err := m.Snapshot(fsm.WithPages(ctx))
	if err != nil {
		return err
	}
	defer pages.Release()
	return writeFile(path, pages)
}

func restorePages(ctx context.Context, m fsm.Machine, opened fsm.Opened, path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	err = m.Restore(ctx, fsm.SnapshotInfo{Name: opened.Name, Version: opened.Version, Size: -1}, f)
	return errors.Join(err, f.Close(), os.Remove(path))
}

// A job fills the scratch file.
type job struct {
	scratch
	report Report
	losses []string // the warnings of values that have changed
}

func (j *job) fill(drop []string) error {
	if err := errors.Join(os.WriteFile(j.aside().file, nil, 0o600), j.open()); err != nil {
		return err
	}
	state, source, err := j.schemas()
	if err != nil {
		return err
	}
	f := fit(state, source, drop)
	if f.hasMigrations {
		if err := j.checkMigrations(); err != nil {
			return err
		}
	}
	if len(f.misfits) > 0 {
		return f.refusal()
	}
	if err := j.checkSources(f.copies); err != nil {
		return err
	}
	endless, err := j.reviewTriggers(state)
	if err != nil {
		return err
	}
	j.report.Warnings = append(f.warnings, endless...)
	counts := state.find(sequenceTable) != nil
	definitions, err := j.dropAllButTables()
	if err != nil {
		return err
	}
	for _, c := range f.copies {
		if err := j.copy(c, counts && f.hasCounters); err != nil {
			return fmt.Errorf("the table %s: %w", c.to.name, err)
		}
	}
	for _, sql := range definitions {
		if err := j.exec(sql); err != nil {
			return fmt.Errorf("%w, in %.200s", err, sql)
		}
	}
	if counts {
		if err := j.copyCounters(f.hasCounters); err != nil {
			return err
		}
	}
	return j.settle(state)
}

// dropAllButTables keeps triggers from firing. It returns the definitions in their order, on which plans and triggers depend.
func (j *job) dropAllButTables() (definitions []string, _ error) {
	var drop strings.Builder
	var kind, name, sql string
	err := j.each("select type, name, sql from main.sqlite_master where type <> 'table' and sql is not null order by rowid", func() {
		fmt.Fprintf(&drop, "drop %s if exists main.%s;", kind, quoted(name)) // a trigger may have gone with its view
		definitions = append(definitions, sql)
	}, &kind, &name, &sql)
	if err != nil {
		return nil, err
	}
	return definitions, j.exec(drop.String())
}

// copy replaces the rows that the migrations have inserted.
func (j *job) copy(c tableCopy, hasCounters bool) error {
	var into, values []string
	for _, p := range c.pairs {
		into, values = append(into, quoted(p.to.name)), append(values, "f."+quoted(p.from))
	}
	to, from := "main."+quoted(c.to.name), "source."+quoted(c.from.name)+" f not indexed"
	// OR FAIL overrides a table's ON CONFLICT, which would drop rows. It also keeps those before the culprit, and so tells its place.
	insert := fmt.Sprintf("delete from %s; insert or fail into %[1]s (%s) select %s from %s",
		to, strings.Join(into, ", "), strings.Join(values, ", "), from)
	var doubts, losses []string
	var failure, unreviewed error
	var reviewing sync.WaitGroup
	defer reviewing.Wait()
	if !isLibrarys(c.to.name) {
		reviewing.Go(func() { doubts, losses, unreviewed = j.aside().reviewValues(c, from) })
	}
	// Sorting takes more disk, and only the source's own order tells the place of a culprit. So any failure is tried again.
	if order := c.keyOrder(); order == "" || j.exec(insert+" order by "+order) != nil {
		failure = j.exec(insert)
	}
	var rows int64
	if err := j.one("select count(*) from "+to, &rows); err != nil {
		return cmp.Or(failure, err)
	}
	reviewing.Wait()
	switch {
	case failure != nil:
		return j.blame(c, from, rows, failure, doubts)
	case c.to.name == timersTable:
		j.report.Timers = rows
	case !isLibrarys(c.to.name):
		j.report.Rows += rows
		j.report.Tables++
		ids, unread := j.reviewIDs(c, from, hasCounters)
		j.report.Warnings = slices.Concat(j.report.Warnings, doubts, ids)
		j.losses = append(j.losses, losses...)
		return cmp.Or(unreviewed, unread)
	}
	return nil
}

// keyOrder returns the terms that sort the rows for a table without rowids, or "". Rows in another order would each be
// written to a page that is no longer in memory.
func (c tableCopy) keyOrder() string {
	var terms []string
	for place := 1; !c.to.hasRowid; place++ {
		i := slices.IndexFunc(c.pairs, func(p pair) bool { return p.to.placeInKey == place })
		if i < 0 {
			break
		}
		terms = append(terms, fmt.Sprint(i+1, " collate binary"))
	}
	return strings.Join(terms, ", ")
}

// blame adds to SQLite's error what that leaves out. So many rows have passed before it.
func (j *job) blame(c tableCopy, from string, passed int64, failure error, doubts []string) error {
	switch text := failure.Error(); {
	case strings.Contains(text, "datatype mismatch"):
		return fmt.Errorf("%s.%s is an integer primary key, and the file has another value there", c.to.name, c.to.rowid)
	case strings.Contains(text, "cannot store"): // in a strict table
		return errors.New(strings.Join(append([]string{text}, doubts...), "\n  "))
	case !strings.Contains(text, "constraint failed"):
		return failure
	}
	var rowid int64
	const find = "select f.%s from %s limit 1 offset %d"
	if c.from.rowid == "" || j.one(fmt.Sprintf(find, quoted(c.from.rowid), from, passed), &rowid) != nil {
		return fmt.Errorf("%w, in row %d", failure, passed+1)
	}
	return fmt.Errorf("%w, in the row where %s = %d", failure, c.from.rowid, rowid)
}

// copyCounters keeps AUTOINCREMENT from using the id of a deleted row again. The inserts have given each such table a counter,
// even if they had no rows.
func (j *job) copyCounters(fromSource bool) error {
	const raise = `update main.sqlite_sequence as s set seq = max(seq,
		(select coalesce(max(cast(f.seq as integer)), 0) from source.sqlite_sequence f where f.name = s.name collate nocase));`
	script := "delete from main.sqlite_sequence where seq = 0"
	if fromSource {
		script = raise + script
	}
	if err := j.exec(script); err != nil {
		return err
	}
	return j.refuseAny("select name from main.sqlite_sequence where seq > "+counterMax,
		"the table %s has counted beyond "+counterMax+", where AUTOINCREMENT would run out")
}
