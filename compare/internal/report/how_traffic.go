package report

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/compare"
	"github.com/diarchy/diarchy/internal/lab/figure"
	"github.com/diarchy/diarchy/internal/trace"
)

// tracedLoad is a load with its engine.
type tracedLoad struct {
	compare.TracedLoad
	engine string
}

// each divides a count by the operations.
func (l tracedLoad) each(n int64) float64 { return float64(n) / float64(l.Operations) }

// carrier returns the kind of message that has carried the most commands.
func (l tracedLoad) carrier() (m trace.Messages, ok bool) {
	for _, x := range l.Messages {
		if x.Commands > m.Commands && x.Count > 0 {
			m = x
		}
	}
	return m, m.Commands > 0
}

// batch and overhead describe the average message of a kind: its commands, and its other bytes.
func batch(m trace.Messages) float64    { return float64(m.Commands) / float64(m.Count) }
func overhead(m trace.Messages) float64 { return float64(m.Bytes-m.PayloadBytes) / float64(m.Count) }

func (p *page) traffic() []section {
	var loads []tracedLoad
	for _, e := range p.Explanations {
		for _, l := range e.Loads {
			if l.Operations > 0 && l.Total().Count > 0 {
				loads = append(loads, tracedLoad{l, e.Engine})
			}
		}
	}
	if len(loads) == 0 {
		return nil
	}
	slices.SortStableFunc(loads, func(a, b tracedLoad) int {
		return cmp.Or(cmp.Compare(a.Rate, b.Rate), cmp.Compare(a.Clients, b.Clients))
	})
	s := section{ID: "traffic", Title: "Messages, bytes and syncs", Says: whyFewerBytes(loads)}
	s.Table = &table{Head: []string{"", "", "per operation", "bytes per operation", "of those, headers", "commands in each", "headers in each"}}
	for _, l := range loads {
		s.Table.Rows = append(s.Table.Rows, p.trafficRows(l)...)
	}
	s.Table.grouped()
	s.Points = p.copies(loads[len(loads)-1])
	for _, e := range p.Explanations {
		if text := headersOf(e.Engine, loads); text != "" {
			s.Points = append(s.Points, strings.TrimSpace(text+" "+p.notesOn(e.Engine).format))
		}
	}
	s.Note = "All replicas together. Headers are all bytes but the commands. Rare kinds of message count only in the sums. " +
		"TCP, TLS, gossip and other groups are not counted."
	return []section{s}
}

// copies explains why an operation's bytes of commands are not the size of a write.
func (p *page) copies(l tracedLoad) []string {
	m, ok := l.carrier()
	if !ok {
		return nil
	}
	return []string{fmt.Sprintf("Each follower gets a copy of each write, and none of a read: %s copies per operation. "+
		"A copy has %s, because the command wraps the %s of data with a key or other fields.",
		figure.Short(l.each(m.Commands)), figure.Bytes(float64(m.PayloadBytes)/float64(m.Commands)), figure.Bytes(float64(p.Work.SizeBytes)))}
}

// rare is the share of messages and of bytes below which a kind gets no row.
const rare = 0.01

func (p *page) trafficRows(l tracedLoad) []row {
	named := func(name string, cells ...string) row {
		r := p.row(l.At(), l.engine, cells...)
		r.Part = name
		return r
	}
	sum := l.Total()
	cells := func(m trace.Messages) []string {
		return []string{figure.Short(l.each(m.Count)), figure.Bytes(l.each(m.Bytes)), figure.Bytes(l.each(m.Bytes - m.PayloadBytes)), "", ""}
	}
	rows := []row{named("", cells(sum)...)}
	rows[0].Engine += ", all messages"
	for _, m := range l.Messages {
		if float64(m.Count) < rare*float64(sum.Count) && float64(m.Bytes) < rare*float64(sum.Bytes) || m.Count == 0 {
			continue
		}
		r := named(m.Name, cells(m)...)
		if m.Commands > 0 {
			r.Cells[3] = figure.Short(batch(m))
		}
		r.Cells[4] = figure.Bytes(overhead(m))
		rows = append(rows, r)
	}
	if l.Syncs > 0 {
		rows = append(rows, named("syncs", figure.Short(l.each(l.Syncs)), "", "", figure.Short(float64(l.SyncedCommands)/float64(l.Syncs)), ""))
	}
	return rows
}

// whyFewerBytes divides the bytes at the greatest load of all engines into commands and headers.
func whyFewerBytes(loads []tracedLoad) string {
	var most []tracedLoad
	for _, l := range loads {
		if same := slices.DeleteFunc(slices.Clone(loads), func(o tracedLoad) bool { return o.At() != l.At() }); len(same) >= len(most) {
			most = same
		}
	}
	var parts []string
	for _, l := range most {
		sum := l.Total()
		parts = append(parts, fmt.Sprintf("%s sends %s of commands and %s of headers", l.engine,
			figure.Bytes(l.each(sum.PayloadBytes)), figure.Bytes(l.each(sum.Bytes-sum.PayloadBytes))))
	}
	return fmt.Sprintf("For an operation at %s, %s.", most[0].At(), strings.Join(parts, "; "))
}

// headersOf says how an engine's headers depend on the size of a batch, from its smallest and its largest batches.
func headersOf(engine string, loads []tracedLoad) string {
	var all []trace.Messages
	for _, l := range loads {
		if m, ok := l.carrier(); ok && l.engine == engine && (len(all) == 0 || m.Name == all[0].Name) {
			all = append(all, m)
		}
	}
	if len(all) == 0 {
		return ""
	}
	slices.SortFunc(all, func(a, b trace.Messages) int { return cmp.Compare(batch(a), batch(b)) })
	small, large := all[0], all[len(all)-1]
	text := fmt.Sprintf("In %s, each %s has %s of headers when it carries %s", engine, small.Name, figure.Bytes(overhead(small)), counted(int(math.Round(batch(small))), "command"))
	if more := batch(large) - batch(small); more >= 1 {
		text += fmt.Sprintf(". Each further command in the same message adds about %s", figure.Bytes(max(overhead(large)-overhead(small), 0)/more))
	}
	return text + "."
}
