package report

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/net/html"

	"github.com/diarchy/diarchy/compare"
	"github.com/diarchy/diarchy/compare/internal/planted"
	"github.com/diarchy/diarchy/internal/trace"
	"github.com/diarchy/diarchy/internal/trace/diagram"
)

// explained returns an engine whose messages have 100 bytes of headers and some more for each command of 200 bytes.
func explained(name string, detectionUS, electionUS float64, perCommand int64) compare.Explanation {
	scene := compare.Scene{
		Lanes: []diagram.Lane{{Node: "n1"}, {Node: "n2"}},
		Steps: []diagram.Step{{Kind: diagram.Message, Node: "n1", Peer: "n2", End: 40, Text: "<Accept>"}},
	}
	e := compare.Explanation{Engine: name, Write: &scene}
	for _, batch := range []int64{1, 10} {
		m := trace.Messages{Name: "Accept", Count: 2, Commands: 2 * batch, PayloadBytes: 400 * batch, Bytes: 2 * (100 + (200+perCommand)*batch)}
		e.Loads = append(e.Loads, compare.TracedLoad{Clients: int(batch), Operations: batch, Traffic: compare.Traffic{Messages: []trace.Messages{m}}})
	}
	one := compare.Failover{DetectionUS: detectionUS, ElectionUS: electionUS, FirstCommitUS: 1000, Reasons: []string{"suspects"}, Scene: scene}
	e.Failovers = []compare.TracedFailovers{{Fault: "kill-leader", Rounds: []compare.Failover{one, one}}}
	return e
}

func TestPageSaysWhyEnginesDiffer(t *testing.T) {
	r := planted.Result(planted.Four, planted.Options{Clients: []int{1}, Rounds: 1})
	r.Explanations = []compare.Explanation{
		explained("raft", 20_000, 90_000, 50), explained("vsr", 30_000, 5000, 2), {Engine: "etcd", Missing: "the engine reports no trace"},
	}
	dir := t.TempDir()
	if err := Write(dir, r, nil); err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile(filepath.Join(dir, File))
	if err != nil {
		t.Fatal(err)
	}
	check(t, "explained", page)
	for _, want := range []string{
		"vsr failed over sooner than raft, mostly because its election took 5.0 ms instead of 90 ms.",
		"After kill-leader, a follower of raft suspects.", "2.0 copies per operation. A copy has 200 B",
		"at 10 clients, raft sends 400 B of commands and 120 B of headers; vsr sends 400 B of commands and 24 B of headers.",
		"In raft, each Accept has 150 B of headers when it carries 1 command. Each further command in the same message adds about 50 B.",
		"n1→n2 <Accept>", "etcd is missing here, or shown only in part: the engine reports no trace.",
	} {
		if !strings.Contains(visibleText(page), want) {
			t.Errorf("the page does not say %q", want)
		}
	}
	if files, _ := filepath.Glob(filepath.Join(dir, "*.svg")); len(files) != 2 {
		t.Errorf("expected the diagrams of the write and the failover: %v", files)
	}
}

func TestFailoversWithinTheNoiseHaveNoWinner(t *testing.T) {
	traced := func(engine string, ms ...float64) tracedFailovers {
		f := tracedFailovers{engine: engine}
		for _, x := range ms {
			f.rounds = append(f.rounds, compare.Failover{DetectionUS: 900 * x, ElectionUS: 100 * x})
		}
		return f
	}
	for _, all := range [][]tracedFailovers{
		{traced("raft", 38, 189, 194), traced("vsr", 107, 143, 213)},
		{traced("raft", 10), traced("vsr", 900)},
	} {
		if got := whySooner(all); !strings.Contains(got, "no clear winner") {
			t.Error(got)
		}
	}
}

func TestPageExplainsItsFiguresOnce(t *testing.T) {
	r := planted.Result(planted.Two, planted.Options{Clients: []int{1, 64}, Faults: []string{"kill-leader", "kill-leader" + compare.EqualTimeouts}, Rounds: 2})
	r.Problems = []string{"others use 13 % of the CPU"}
	for i, e := range r.Engines {
		r.Engines[i].Settings = map[string]string{"engine": e.Name}
		x := explained(e.Name, 50_000, 4000, 2)
		x.Write.Lanes[0].Role = diagram.Leader
		x.Write.Steps = append(x.Write.Steps, diagram.Step{Kind: diagram.Message, Node: "n2", Peer: "n1", At: 50, End: 60, Text: "Notice"})
		x.Failovers[0].Rounds[0].Scene = *x.Write
		x.Failovers = append(x.Failovers, compare.TracedFailovers{Fault: "kill-leader" + compare.EqualTimeouts, Rounds: x.Failovers[0].Rounds})
		r.Explanations = append(r.Explanations, x)
		r.PowerCuts = append(r.PowerCuts, compare.PowerCut{Engine: e.Name, Rounds: []compare.PowerCutRound{{Done: 1234}}})
	}
	page, err := Page(r, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"Why vsr:", "No acknowledged write was lost when all nodes lost power.", "the disks of all nodes fail",
		"In vsr, suspect_after becomes 500 ms", "A killed leader's port", "Red band", "that is nearest to the mean, without",
		"a follower of raft suspects", "a Notice tells", "the leader of raft sent 1 message and", "names of its fields",
		"CPU time per operation at 1 client", "CPU time per operation at 64 clients", "Memory of the largest node",
	} {
		if n := strings.Count(visibleText(page), want); n != 1 {
			t.Errorf("the page says %q %d times", want, n)
		}
	}
	for want, times := range map[string]int{`class="legend"`: 1, "13\u00a0%": 1, "separate runs, so their times": 2, "ms to 55": 0} {
		if n := bytes.Count(page, []byte(want)); n != times {
			t.Errorf("the page has %q %d times, expected %d", want, n, times)
		}
	}
}

func visibleText(page []byte) string {
	var text strings.Builder
	z := html.NewTokenizer(bytes.NewReader(page))
	for kind := z.Next(); kind != html.ErrorToken; kind = z.Next() {
		if kind == html.TextToken {
			text.Write(z.Text())
		}
	}
	return strings.Join(strings.Fields(text.String()), " ")
}
