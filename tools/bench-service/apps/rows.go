//go:build linux

package main

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// A row is one client of one store.
type row struct {
	name   string
	client func(*bench, context.Context, row) (driver, error)
	store  string   // postgres, restate, or a key of machines
	beside []string // the rows that it is compared with
}

var rows = []row{
	{"python", (*bench).python, "python", []string{"asyncpg", "go-on-python"}},
	{"go-on-python", (*bench).golang, "python", []string{"asyncpg"}},
	{"python-sql", (*bench).python, "python-sql", []string{"asyncpg", "python"}},
	{"go-sql", (*bench).golang, "go-sql", []string{"asyncpg", "go-on-python"}},
	{"asyncpg", (*bench).python, postgres, nil},
	{"typescript", (*bench).typescript, "typescript", []string{"node-postgres", "go-on-typescript"}},
	{"go-on-typescript", (*bench).golang, "typescript", []string{"node-postgres"}},
	{"typescript-sql", (*bench).typescript, "typescript-sql", []string{"node-postgres", "typescript"}},
	{"node-postgres", (*bench).typescript, postgres, nil},
	{"http", (*bench).typescript, "typescript-http", nil},
	{"http-sessions", (*bench).typescript, "typescript-http", []string{"http", "restate"}},
	{"http-keys", (*bench).typescript, "typescript-http", []string{"http", "restate"}},
	{"http-keys-spread", (*bench).typescript, "typescript-http", []string{"restate"}},
	{"restate", (*bench).typescript, restate, nil},
}

// workerRows have a process for each caller, as a web application does. 'make bench-workers' measures them.
var workerRows = []row{
	{"python-blocking", (*bench).workers, "python", []string{"http.client", "psycopg"}},
	{"http.client", (*bench).workers, "python", nil},
	{"psycopg", (*bench).workers, postgres, nil},
}

// machines has the arguments of 'diarchy plugin new' for each machine. It must have the command "add" and the
// query "stock" of the templates.
var machines = map[string][]string{
	"go-sql":          {"--lang", "go", "--state", "sql"},
	"python":          {"--lang", "python"},
	"python-sql":      {"--lang", "python", "--state", "sql"},
	"typescript":      {"--lang", "typescript"},
	"typescript-http": {"--lang", "typescript"}, // apart, since http-sessions would evict the sessions of other rows
	"typescript-sql":  {"--lang", "typescript", "--state", "sql"},
}

func rowNames(rows []row) (names []string) {
	for _, r := range rows {
		names = append(names, r.name)
	}
	return names
}

// A tally has the sums of one or more turns.
type tally struct {
	done         int
	elapsed, cpu float64 // in seconds; cpu is the client's
}

func (t tally) rate() float64 { return float64(t.done) / t.elapsed }

// results has a tally for each round, by the row's name and the cell.
type results map[string]map[cell][]tally

// turnMax is short because the speed of a shared computer changes within seconds.
const turnMax = 250 * time.Millisecond

// measure lets the rows take turns in alternating order: A B B A. Each round has all cells.
func (b *bench) measure(ctx context.Context, drivers []driver) (results, error) {
	all := results{}
	for _, r := range b.rows {
		all[r.name] = map[cell][]tally{}
	}
	turns, passes := int((b.length+turnMax-1)/turnMax), 0
	for round := range b.rounds + 1 {
		for _, c := range b.cells {
			sums := make([]tally, len(b.rows))
			for range turns {
				passes++
				for k := range b.rows {
					if passes%2 == 0 {
						k = len(b.rows) - 1 - k
					}
					t, err := b.turn(ctx, b.rows[k], drivers[k], c, b.length/time.Duration(turns))
					if err != nil {
						return nil, fmt.Errorf("%s: %w", b.rows[k].name, err)
					}
					sums[k] = tally{sums[k].done + t.done, sums[k].elapsed + t.elapsed, sums[k].cpu + t.cpu}
				}
			}
			if round == 0 { // pools connect, and Node compiles
				continue
			}
			for k, r := range b.rows {
				all[r.name][c] = append(all[r.name][c], sums[k])
			}
		}
	}
	return all, nil
}

func (b *bench) turn(ctx context.Context, r row, d driver, c cell, length time.Duration) (tally, error) {
	ctx, cancel := context.WithTimeout(ctx, length+30*time.Second)
	defer cancel()
	t, err := d(ctx, c, length)
	if c.load == "add" {
		b.stores[r.store].acknowledged += t.done
	}
	return t, err
}

// report prints the medians of the rounds. A ratio is of two rates in the same round.
func (b *bench) report(all results) {
	for _, c := range b.cells {
		fmt.Printf("\n%s, %d callers\n%-18s %8s %10s  %s\n", c.load, c.callers, "", "op/s", "client µs", "op/s compared: median (range)")
		for _, r := range b.rows {
			own := all[r.name][c]
			rate, _, _ := spread(own, func(i int) float64 { return own[i].rate() })
			cpu, _, _ := spread(own, func(i int) float64 { return 1e6 * own[i].cpu / float64(own[i].done) })
			fmt.Printf("%-18s %8.0f %10.1f", r.name, rate, cpu)
			for _, name := range r.beside {
				if other := all[name][c]; other != nil {
					median, low, high := spread(own, func(i int) float64 { return own[i].rate() / other[i].rate() })
					fmt.Printf("  %.2f (%.2f to %.2f) of %s", median, low, high, name)
				}
			}
			fmt.Println()
		}
	}
}

func spread(rounds []tally, figure func(round int) float64) (median, low, high float64) {
	figures := make([]float64, len(rounds))
	for i := range figures {
		figures[i] = figure(i)
	}
	slices.Sort(figures)
	return (figures[(len(figures)-1)/2] + figures[len(figures)/2]) / 2, figures[0], figures[len(figures)-1]
}
