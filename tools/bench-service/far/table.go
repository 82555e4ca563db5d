//go:build linux

package main

import (
	"fmt"
	"io"
	"strings"
	"time"
)

// A table prints Markdown row by row, and counts goals. All its rows have the same columns.
type table struct {
	out          io.Writer
	begun        bool
	heads, cells []string
	held, goals  int
}

// add adds a cell to the current row.
func (t *table) add(head, cell string) {
	t.heads, t.cells = append(t.heads, head), append(t.cells, cell)
}

// judge adds a cell that says whether a goal holds.
func (t *table) judge(head, cell string, holds bool) {
	t.goals++
	if holds {
		t.held++
		t.add(head, cell+" holds")
	} else {
		t.add(head, cell+" **misses**")
	}
}

func (t *table) endRow() {
	if !t.begun {
		fmt.Fprintf(t.out, "| %s |\n|%s\n", strings.Join(t.heads, " | "), strings.Repeat("---|", len(t.heads)))
	}
	fmt.Fprintf(t.out, "| %s |\n", strings.Join(t.cells, " | "))
	t.begun, t.heads, t.cells = true, nil, nil
}

// ms formats a time in milliseconds, with about three digits.
func ms(d time.Duration) string {
	digits := 0
	if d < 10*time.Millisecond {
		digits = 2
	} else if d < 100*time.Millisecond {
		digits = 1
	}
	return fmt.Sprintf("%.*f", digits, d.Seconds()*1e3)
}

// setting formats a time that a flag has given.
func setting(d time.Duration) string { return fmt.Sprintf("%g ms", float64(d.Microseconds())/1e3) }

func ratio(a, b time.Duration) float64 { return float64(a) / float64(b) }
