package bench

import (
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/internal/lab/figure"
)

// Table compares the target of each row with a reference target, for each number of
// clients. Each round of a row is paired with a round of the reference, and the two take
// short turns (A B B A …). Ratios are calculated only within a pair, so changes in the computer's
// speed do not distort them. The target of a row runs only while that row is measured: an idle
// engine also has goroutines and a heap, which would slow the others down.
type Table struct {
	Title     string
	Reference Named
	Rows      []Named
	Clients   []int
	// Command makes the bytes of a client's i-th command; nil means Commands(CommandBytes).
	Command func(client, i int) []byte
	// OwnProcess runs the reference in a process of its own. In one process, the target with the larger heap
	// decides how often the garbage collector runs for both. The other process runs the same benchmark,
	// so this benchmark should do nothing but run such tables, each with another title.
	OwnProcess bool
}

// noisy is the largest acceptable width of a ratio's range, as a fraction of the median.
// Wider ranges are marked in the table.
const noisy = 0.2

// Run runs the rounds and prints the table, in markdown that is also readable as text.
func (t Table) Run(b *testing.B) {
	if t.Command == nil {
		t.Command = Commands(CommandBytes)
	}
	reference := t.startReference(b)
	if reference == nil {
		return
	}
	paired := map[int][]round{} // the rounds of the reference, for each number of clients
	cells := map[string]map[int]cell{t.Reference.Name: {}}
	for _, r := range t.Rows {
		cells[r.Name] = map[int]cell{}
		b.Run(metricName(r.Name), func(b *testing.B) {
			row := t.player(b, r)
			for _, n := range t.Clients {
				b.Run(strconv.Itoa(n), func(b *testing.B) {
					for range b.N { // use -benchtime 1x, because each iteration is a whole cell
						own, other := compare(b, n, row, reference)
						cells[r.Name][n] = cellOf(own, other)
						paired[n] = append(paired[n], other...)
					}
					b.ReportMetric(cells[r.Name][n].ratio.median, "ratio")
					b.ReportMetric(cells[r.Name][n].rate.median, "op/s")
					b.ReportMetric(0, "ns/op")
				})
			}
		})
	}
	for n, rounds := range paired {
		cells[t.Reference.Name][n] = cellOf(rounds, nil)
	}
	t.print(os.Stdout, cells)
}

// metricName turns the name of a row into the name of a sub-benchmark: it removes commas,
// and replaces blanks by hyphens.
func metricName(s string) string {
	return strings.Join(strings.Fields(strings.ReplaceAll(s, ",", "")), "-")
}

// cell is the result of one target with one number of clients.
type cell struct {
	rate  spread
	p50   time.Duration
	ratio spread // ratio to the reference; empty for the reference itself
}

// spread is a median with its range. Package compare, whose rounds are not paired,
// calculates confidence intervals instead.
type spread struct{ low, median, high float64 }

func spreadOf(values []float64) spread {
	if len(values) == 0 {
		return spread{}
	}
	values = slices.Sorted(slices.Values(values))
	n := len(values)
	return spread{values[0], (values[(n-1)/2] + values[n/2]) / 2, values[n-1]}
}

func (s spread) noisy() bool { return s.high-s.low > noisy*s.median }

// compare returns the rounds of a row and the paired rounds of the reference.
func compare(b *testing.B, clients int, row, reference player) (own, paired []round) {
	rounds, length := roundsOf(b)
	turns := int((length + turnMax - 1) / turnMax)
	each := turn{Clients: clients, Length: length / time.Duration(turns)}
	first := each
	first.WarmUp = true
	reference(b, first)
	row(b, first)
	for i := range rounds {
		var ownTurns, pairedTurns []round
		for k := range turns {
			if (i*turns+k)%2 == 0 {
				pairedTurns = append(pairedTurns, reference(b, each))
				ownTurns = append(ownTurns, row(b, each))
			} else {
				ownTurns = append(ownTurns, row(b, each))
				pairedTurns = append(pairedTurns, reference(b, each))
			}
		}
		own, paired = append(own, joinTurns(ownTurns)), append(paired, joinTurns(pairedTurns))
	}
	return own, paired
}

// turnMax is the longest time that a target runs before the other one takes its turn. The speed of a
// shared computer changes within seconds, and both targets must see the same changes.
const turnMax = 200 * time.Millisecond

// joinTurns returns the round that consists of these turns. Its rate counts every command and all the
// time, so a target cannot hide a stall in one turn.
func joinTurns(turns []round) (whole round) {
	var seconds float64
	var p50s []float64
	for _, t := range turns {
		whole.ops += t.ops
		seconds += float64(t.ops) / t.rate
		p50s = append(p50s, float64(t.p50))
	}
	whole.rate, whole.p50 = float64(whole.ops)/seconds, time.Duration(spreadOf(p50s).median)
	return whole
}

func cellOf(own, paired []round) cell {
	var rates, ratios, p50s []float64
	for i, r := range own {
		rates, p50s = append(rates, r.rate), append(p50s, float64(r.p50))
		if paired != nil {
			ratios = append(ratios, r.rate/paired[i].rate)
		}
	}
	return cell{spreadOf(rates), time.Duration(spreadOf(p50s).median), spreadOf(ratios)}
}

func (t Table) print(w io.Writer, cells map[string]map[int]cell) {
	rounds, length := os.Getenv("BENCH_ROUNDS"), os.Getenv("BENCH_ROUND")
	fmt.Fprintf(w, "\n%s%s\n\n", t.Title, lengths(rounds, length))
	fmt.Fprintf(w, "| clients |")
	for _, n := range t.Clients {
		fmt.Fprintf(w, " %d |", n)
	}
	fmt.Fprintf(w, "\n|---|%s\n", strings.Repeat("---|", len(t.Clients)))
	for _, r := range append([]Named{t.Reference}, t.Rows...) {
		fmt.Fprintf(w, "| %s |", r.Name)
		for _, n := range t.Clients {
			fmt.Fprintf(w, " %s |", cells[r.Name][n])
		}
		fmt.Fprintln(w)
	}
	fmt.Fprintln(w)
}

func lengths(rounds, length string) string {
	if rounds == "" && length == "" {
		return ""
	}
	return fmt.Sprintf(" (BENCH_ROUNDS=%s BENCH_ROUND=%s)", rounds, length)
}

func (c cell) String() string {
	if c.rate.median == 0 {
		return "not run"
	}
	s := fmt.Sprintf("%s op/s (%s to %s), p50 %s", thousands(c.rate.median), thousands(c.rate.low), thousands(c.rate.high), short(c.p50))
	if c.ratio.median != 0 {
		s += "; **" + c.ratio.String() + "**"
	}
	return s
}

// String formats a ratio.
func (s spread) String() string {
	out := fmt.Sprintf("%.2f (%.2f to %.2f)", s.median, s.low, s.high)
	if s.noisy() {
		out += " too noisy"
	}
	return out
}

func thousands(v float64) string { return figure.Whole(int64(math.Round(v))) }

func short(d time.Duration) string { return figure.Micros(float64(d) / float64(time.Microsecond)) }

// Compare runs a table with one row.
func Compare(b *testing.B, clients []int, x, y Named, command func(client, i int) []byte) {
	b.Helper()
	Table{Title: x.Name + " and " + y.Name, Reference: x, Rows: []Named{y}, Clients: clients, Command: command}.Run(b)
}
