package report

import (
	"fmt"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/compare"
	"github.com/diarchy/diarchy/compare/internal/planted"
)

// spreadOver returns a comparison on sites with so many nodes. Neighbours are 10 ms apart, and the second engine is the faster.
func spreadOver(nodes ...int) *compare.Result {
	r := planted.Result(planted.Two, planted.Options{Faults: []string{"lose-site site-1"}, Rounds: 3, Noise: 0.02})
	l := &compare.Layout{}
	for i, n := range nodes {
		l.Sites = append(l.Sites, compare.Site{Name: fmt.Sprint("site-", i), Nodes: n, Clients: i != 3})
		for j, other := range l.Sites[:i] {
			l.RoundTrips = append(l.RoundTrips, compare.RoundTrip{A: other.Name, B: l.Sites[i].Name, US: float64(i-j) * 10_000})
		}
	}
	r.Work.Layout = l
	for i, e := range r.Engines {
		r.Engines[i].Group = "the block of " + e.Name + "\n"
		for _, leader := range l.Sites {
			round := compare.Round{Done: 100, Verdict: compare.Verdict{Checked: 10, Linearizable: "yes"}}
			for _, from := range l.Sites {
				least := 10_000 + l.RTTus(leader.Name, from.Name)
				took := &compare.Latency{P50us: least + 5000 - 4000*float64(i), P99us: 2 * least}
				got := compare.SiteLatency{Site: from.Name, Share: 1 / float64(len(nodes)), Writes: took, Reads: took, LeastWriteUS: least, LeastReadUS: least}
				round.From = append(round.From, got)
			}
			rounds := []compare.Round{round, round}
			r.Placements = append(r.Placements, compare.Placement{Engine: e.Name, Leader: leader.Name, Rounds: rounds})
		}
	}
	return r
}

func TestPageShowsTheLayout(t *testing.T) {
	page, err := Page(spreadOver(3, 1, 1), nil)
	if err != nil {
		t.Fatal(err)
	}
	_, picture, _ := strings.Cut(string(page), `<section id="layout">`)
	picture, _, _ = strings.Cut(picture, "</svg>")
	for want, times := range map[string]int{
		`class="node"`: 5, `<path class="trip"`: 3, "site leads": 1, ">if lost<": 1, "a person must act": 1, "writes go on": 1,
		">11 ms<": 2, ">21 ms<": 4, // the faster engine, with the leader in the middle
	} {
		if got := strings.Count(picture, want); got != times {
			t.Errorf("the picture has %q %d times, expected %d", want, got, times)
		}
	}
	end := string(page[strings.LastIndex(string(page), "<section"):])
	if first, _, _ := strings.Cut(string(page), "</section>"); !strings.Contains(first, "with the leader in site-1") {
		t.Errorf("the page does not begin with the recommendation:\n%s", first)
	}
	if !strings.Contains(end, "the block of vsr") {
		t.Errorf("the page does not end with the recommended settings:\n%s", end)
	}
	if !strings.Contains(string(page), "3 nodes in site-0, site-1 and site-2; clients in site-0 (33") {
		t.Error("the page does not begin with the sites and their shares")
	}
	if !strings.Contains(string(page), "Before the fault, the clients got up to") {
		t.Error("the charts of the fault do not name their rate")
	}
	if first, _, _ := strings.Cut(string(page), "</section>"); !strings.Contains(first, "its own timeouts") {
		t.Error("the recommendation does not say that the timeouts may differ")
	}
	if !strings.Contains(string(page), "This fault is a model.") {
		t.Error("the page does not say what the model of the fault leaves out")
	}
}

func TestOnlyWholeNamesAreColored(t *testing.T) {
	p := &page{Result: spreadOver(3)}
	for text, names := range map[string]int{"raft, vsr: raft's (vsr) raft.": 5, "kraft, raft-1, eu.vsr, vsr.eu and vsr2": 0} {
		if got := p.Colored(text); strings.Count(string(got), "<b ") != names {
			t.Errorf("expected %d engines: %s", names, got)
		}
	}
}
