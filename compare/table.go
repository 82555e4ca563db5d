package compare

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/mitchellh/go-wordwrap"

	"github.com/diarchy/diarchy/internal/lab/figure"
)

// column is a column of a table. Its width is in characters and includes the space before it.
type column[T any] struct {
	name  string
	width int
	cell  func(T) string
}

const nameWidth = 20

// loadColumns and the engine's name together fit into 100 characters.
var loadColumns = []column[Load]{
	{"op/s", 9, func(l Load) string { return figure.Short(Typical(l.Believed(Round.perSecond))) }},
	{"±", 6, func(l Load) string { return spread(l.Believed(Round.perSecond)) }},
	{"p50", 9, latencyCell(func(l Latency) float64 { return l.P50us })},
	{"p99", 9, latencyCell(func(l Latency) float64 { return l.P99us })},
	{"p99.9", 9, latencyCell(func(l Latency) float64 { return l.P999us })},
	{"CPU", 9, costCell(figure.Micros, func(c Cost) *float64 {
		if us, known := c.CPUus(); known {
			return &us
		}
		return nil
	})},
	{"wire", 9, costCell(figure.Bytes, func(c Cost) *float64 { return c.WireBytes })},
	{"disk", 9, costCell(figure.Bytes, func(c Cost) *float64 { return c.DiskBytes })},
	{"syncs", 8, costCell(figure.Short, func(c Cost) *float64 { return c.Fsyncs })},
}

var excessColumns = []column[Excess]{
	{"least possible", 16, func(e Excess) string { return figure.Micros(e.LeastUS) }},
	{"p50", 9, func(e Excess) string { return figure.Micros(e.P50us) }},
	{"÷ least", 9, func(e Excess) string { return e.Times(e.P50us) }},
	{"p99", 9, func(e Excess) string { return figure.Micros(e.P99us) }},
	{"÷ least", 9, func(e Excess) string { return e.Times(e.P99us) }},
}

var reachColumns = []column[Reach]{
	{"write p50", 12, func(x Reach) string { return x.Write.Show(x.Write.P50us) }},
	{"p99", 9, func(x Reach) string { return x.Write.Show(x.Write.P99us) }},
	{"least", 9, func(x Reach) string { return x.Write.Show(x.Write.LeastUS) }},
	{"read p50", 14, func(x Reach) string { return x.Read.Show(x.Read.P50us) }},
	{"p99", 9, func(x Reach) string { return x.Read.Show(x.Read.P99us) }},
	{"least", 9, func(x Reach) string { return x.Read.Show(x.Read.LeastUS) }},
}

var faultColumns = []column[Fault]{
	{"next write", 13, Fault.Pause},
	{"slowest", 11, func(f Fault) string {
		seconds, _ := f.Outage()
		if len(seconds) == 0 {
			return "-"
		}
		return figure.Seconds(slices.Max(seconds))
	}},
	{"silence", 11, faultCell(func(r FaultRound) float64 { return r.SilenceS })},
	{"below 90 %", 12, faultCell(func(r FaultRound) float64 { return r.DipS })},
	{"errors", 9, func(f Fault) string {
		return figure.Whole(sumOf(f, func(r FaultRound) int64 { return total(r.Errors) }))
	}},
	{"retries", 10, func(f Fault) string { return figure.Whole(sumOf(f, func(r FaultRound) int64 { return r.Retries })) }},
}

// Table prints the result for a terminal of 100 columns: the recommendation, the tables, and one
// sentence for each topic. If baseline is not nil, Table also prints what has changed since
// the baseline. It ends with the settings of the recommended group.
func Table(w io.Writer, r, baseline *Result) error {
	t := &table{}
	advice := Recommend(r)
	t.paragraph("Recommendation: " + advice.Text + " " + advice.Why)
	for _, note := range advice.Notes {
		t.paragraph("- " + note)
	}
	if all := r.Work.Conditions(); len(all) > 0 {
		t.paragraph("Conditions: " + strings.Join(all, ", ") + ".")
	}
	t.text.WriteString("\n")
	addRows(t, reachColumns, Reaches(r), func(x Reach) (string, string) { return x.Title(), x.Engine }, func(Reach) []Share { return nil })
	loads := slices.Clone(r.Loads)
	slices.SortStableFunc(loads, func(a, b Load) int {
		return cmp.Or(cmp.Compare(a.Rate, b.Rate), cmp.Compare(a.Clients, b.Clients), position(r, a.Engine)-position(r, b.Engine))
	})
	addRows(t, loadColumns, loads, func(l Load) (string, string) { return l.At(), l.Engine }, Load.Shares)
	addRows(t, excessColumns, Excesses(r), func(e Excess) (string, string) { return e.Title(), e.Engine }, func(Excess) []Share { return nil })
	faults := slices.Clone(r.Faults)
	slices.SortStableFunc(faults, func(a, b Fault) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), position(r, a.Engine)-position(r, b.Engine))
	})
	addRows(t, faultColumns, faults, func(f Fault) (string, string) { return r.Title(f.Name), f.Engine }, Fault.Shares)
	for _, f := range Judge(r) {
		if f.Topic == Outages {
			f.Text = r.Title(f.Name) + ": " + f.Text
		}
		t.finding(f, advice.Notes)
	}
	for _, k := range faultKinds {
		if k.model != "" && slices.ContainsFunc(r.Faults, func(f Fault) bool { return trialNamed(f.Name).faultKind.name == k.name }) {
			t.paragraph("Note: " + k.name + " is a model. " + k.model)
		}
	}
	if baseline != nil {
		caution, err := Baseline(baseline, r)
		if err != nil {
			return err
		}
		t.paragraph("Since the baseline: " + Changed(Changes(baseline, r)) + " " + caution)
	}
	for _, p := range r.Problems {
		t.paragraph("Note: " + p + ".")
	}
	for _, x := range r.Recoveries {
		if x.Problem != "" {
			t.paragraph(fmt.Sprintf("Note: %s, recovery by %s: %s.", x.Engine, x.Way, x.Problem))
		}
	}
	if setup := advice.Setup(); setup != "" {
		t.text.WriteString("\n" + setup + "\n")
	}
	_, err := io.WriteString(w, t.text.String())
	return err
}

type table struct{ text strings.Builder }

// addRows prints one table. Rows with the same heading are grouped under it. Below each row
// are its shares of refused and failed operations.
func addRows[T any](t *table, columns []column[T], rows []T, names func(T) (heading, name string), shares func(T) []Share) {
	if len(rows) == 0 {
		return
	}
	t.text.WriteString(strings.Repeat(" ", nameWidth))
	for _, c := range columns {
		t.text.WriteString(right(c.name, c.width))
	}
	last := ""
	for _, row := range rows {
		heading, name := names(row)
		if heading != last {
			fmt.Fprintf(&t.text, "\n%s", heading)
			last = heading
		}
		t.text.WriteString("\n" + left("  "+name, nameWidth))
		for _, c := range columns {
			t.text.WriteString(right(c.cell(row), c.width))
		}
		for _, s := range shares(row) {
			t.text.WriteString("\n" + left("    "+s.Name, nameWidth) + s.Text)
		}
	}
	t.text.WriteString("\n\n")
}

const tableWidth = 100

// finding prints a finding with its notes and its table. It leaves out the notes that have been said.
func (t *table) finding(f Finding, said []string) {
	if len(f.Rows) > 0 && !strings.HasSuffix(t.text.String(), "\n\n") {
		t.text.WriteString("\n")
	}
	t.paragraph(f.Text)
	for _, note := range f.Notes {
		if !slices.Contains(said, note) {
			t.paragraph("- " + note)
		}
	}
	if len(f.Rows) > 0 {
		t.grid(f.Head, f.Rows)
	}
}

// grid prints rows in columns that are as wide as their cells. Headings are wrapped to fit.
func (t *table) grid(head []string, rows [][]string) {
	const widthMin = 8
	var lines [][]string
	for i, name := range head {
		width := widthMin
		for _, row := range rows {
			width = max(width, len([]rune(row[i])))
		}
		for n, part := range strings.Split(wordwrap.WrapString(name, uint(width)), "\n") {
			if n == len(lines) {
				lines = append(lines, make([]string, len(head)))
			}
			lines[n][i] = part
		}
	}
	w := tabwriter.NewWriter(&t.text, 0, 0, 2, ' ', 0)
	for _, cells := range append(lines, rows...) {
		fmt.Fprintln(w, "\t"+strings.Join(cells, "\t"))
	}
	_ = w.Flush() // cannot fail: it writes to memory
	t.text.WriteString("\n")
}

// paragraph prints text, wrapped to the table's width.
func (t *table) paragraph(text string) {
	length := 0
	for i, word := range strings.Fields(text) {
		n := len([]rune(word))
		switch {
		case i == 0:
		case length+1+n > tableWidth:
			t.text.WriteString("\n  ")
			length = 2
		default:
			t.text.WriteString(" ")
			length++
		}
		t.text.WriteString(word)
		length += n
	}
	t.text.WriteString("\n")
}

func right(s string, width int) string {
	return strings.Repeat(" ", max(1, width-len([]rune(s)))) + s
}

func left(s string, width int) string {
	return s + strings.Repeat(" ", max(0, width-len([]rune(s))))
}

// spread returns the greatest deviation of a round from the mean.
func spread(rounds []float64) string {
	if len(rounds) < 2 {
		return ""
	}
	return figure.Deviation(rounds, Typical(rounds))
}

func latencyCell(of func(Latency) float64) func(Load) string {
	return func(l Load) string {
		return figure.Micros(Typical(l.Believed(func(r Round) float64 { return of(r.Latency) })))
	}
}

func costCell(show func(float64) string, of func(Cost) *float64) func(Load) string {
	return func(l Load) string {
		var all []float64
		for _, r := range l.Rounds {
			if v := of(r.Cost); v != nil && r.Problem == "" {
				all = append(all, *v)
			}
		}
		if len(all) == 0 {
			return "-"
		}
		return show(Typical(all))
	}
}

func faultCell(of func(FaultRound) float64) func(Fault) string {
	return func(f Fault) string {
		var all []float64
		for _, r := range f.Rounds {
			all = append(all, of(r))
		}
		return figure.Seconds(Typical(all))
	}
}

func sumOf(f Fault, of func(FaultRound) int64) (n int64) {
	for _, r := range f.Rounds {
		n += of(r)
	}
	return n
}
