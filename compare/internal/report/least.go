package report

import (
	"slices"

	"github.com/diarchy/diarchy/compare"
	"github.com/diarchy/diarchy/internal/lab/figure"
)

// againstLeast compares latencies with the least possible. The charts show the load that the
// finding is about, and the table shows all loads.
func (p *page) againstLeast() []section {
	i := slices.IndexFunc(p.findings, func(f compare.Finding) bool { return f.Topic == compare.Least })
	if i < 0 || p.Work.Layout != nil {
		return nil
	}
	at, says := p.findings[i].Name, p.findings[i].Text
	s := section{ID: "least", Title: "Latency against the least possible", Says: says, Points: p.findings[i].Notes, Halves: true,
		Note: "Dark: the least possible. A write needs one round trip and one sync, and a linearizable read one round trip. Pale: the rest, so shorter is better."}
	t := &table{Head: []string{"", "", "least possible", "p50", "p50 ÷ least", "p99", "p99 ÷ least"}}
	shown := map[string][]compare.Excess{}
	for _, e := range compare.Excesses(p.Result) {
		t.Rows = append(t.Rows, p.row(e.Title(), e.Engine,
			figure.Micros(e.LeastUS), figure.Micros(e.P50us), e.Times(e.P50us), figure.Micros(e.P99us), e.Times(e.P99us)))
		if e.At == at {
			shown[e.Kind] = append(shown[e.Kind], e)
		}
	}
	s.Table = t.grouped()
	for _, kind := range []string{"write", "read"} {
		var p50, p99 []bar
		for _, e := range shown[kind] {
			p50, p99 = append(p50, p.excessBar(e, e.P50us)), append(p99, p.excessBar(e, e.P99us))
		}
		if len(p50) > 0 {
			s.Pictures = append(s.Pictures, barPicture(half, "Median "+kind, at, says, p50), barPicture(half, "p99 of "+kind+"s", at, says, p99))
		}
	}
	return []section{p.checked(s, func(w compare.Where) bool { return w.At == at })}
}

func (p *page) excessBar(e compare.Excess, us float64) bar {
	parts := []float64{min(e.LeastUS, us), 0, max(us-e.LeastUS, 0)} // the third part has the palest shade
	return bar{p.marked(e.Engine), engineInk(p.engine(e.Engine)), parts, figure.Micros(us) + ", " + e.Times(us) + " times", p.wrong[e.Engine]}
}
