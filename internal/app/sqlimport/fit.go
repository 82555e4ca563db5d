package sqlimport

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// A fitting says which of the source's columns fill which of the machine's, and what does not fit.
type fitting struct {
	copies            []tableCopy
	misfits, warnings []string
	// hasMigrations and hasCounters say whether the source has these tables, and they are not dropped.
	hasMigrations, hasCounters bool

	drop   []string
	toDrop string // the first misfit that dropping would end
}

type tableCopy struct {
	to, from *table
	pairs    []pair
}

type pair struct {
	to   column
	from string
}

// fit matches tables and columns by their names. Whatever would lose data or lack it is a misfit.
func fit(state, source schema, drop []string) *fitting {
	f := &fitting{drop: drop}
	source = slices.DeleteFunc(slices.Clone(source), func(t *table) bool { return f.drops(t.name) })
	f.hasMigrations, f.hasCounters = source.find(migrationsTable) != nil, source.find(sequenceTable) != nil
	for _, from := range source {
		if state.find(from.name) == nil && !from.isView && !isSQLites(from.name) {
			f.surplus(from.name, "the machine has no such table")
		}
	}
	for _, to := range state {
		switch from := source.find(to.name); {
		case !isState(to.name):
		case from != nil:
			f.fitTable(to, from)
		case !isLibrarys(to.name):
			f.warnings = append(f.warnings, fmt.Sprintf("%s: the file has no such table, so it stays as the migrations leave it", to.name))
		}
	}
	if len(f.copies)+len(f.misfits) == 0 {
		f.misfits = append(f.misfits, "it has none of the machine's tables")
	}
	return f
}

func (f *fitting) fitTable(to, from *table) {
	c := tableCopy{to: to, from: from}
	for _, have := range from.columns {
		switch name, want := from.name+"."+have.name, to.find(have.name); {
		case f.drops(name):
		case want != nil && !want.isGenerated:
			c.pairs = append(c.pairs, pair{*want, have.name})
		case have.isGenerated:
		case want != nil:
			f.surplus(name, "the machine computes this column")
		default:
			f.surplus(name, "the machine has no such column")
		}
	}
	isFilled := func(name string) bool {
		return slices.ContainsFunc(c.pairs, func(p pair) bool { return p.to.name == name })
	}
	if len(c.pairs) == 0 {
		f.misfits = append(f.misfits, to.name+": the file has none of its columns")
		return
	}
	for _, want := range to.columns {
		switch name := to.name + "." + want.name; {
		case want.isGenerated || isFilled(want.name) || isLibrarys(to.name):
		case want.name == to.rowid:
			f.warnings = append(f.warnings, name+": the file has no such column, so it gets the rowids")
		case want.isRequired:
			f.misfits = append(f.misfits, name+": the file has no such column, and it is NOT NULL without a default")
		default:
			f.warnings = append(f.warnings, name+": the file has no such column, so it gets its default")
		}
	}
	if to.rowid != "" && from.rowid != "" && !isFilled(to.rowid) {
		c.pairs = append(c.pairs, pair{column{name: to.rowid}, from.rowid})
	}
	f.copies = append(f.copies, c)
}

func (f *fitting) drops(name string) bool {
	return slices.ContainsFunc(f.drop, func(d string) bool { return folded(d) == folded(name) })
}

func (f *fitting) surplus(name, why string) {
	if f.misfits = append(f.misfits, name+": "+why); f.toDrop == "" {
		f.toDrop = name
	}
}

// refusal has the warnings too, because a table or a column that was renamed shows in both lists.
func (f *fitting) refusal() error {
	text := "it does not fit the machine's schema:\n  " + strings.Join(f.misfits, "\n  ") + "\n"
	if len(f.warnings) > 0 {
		text += "Besides:\n  " + strings.Join(f.warnings, "\n  ") + "\n"
	}
	text += "Change the file or the migrations"
	if f.toDrop != "" {
		text += fmt.Sprintf(", or leave out each that the machine does not need, as with --drop-field '%s'", f.toDrop)
	}
	return errors.New(text)
}
