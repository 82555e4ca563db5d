package compare_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/compare"
	"github.com/diarchy/diarchy/compare/internal/planted"
)

// quiet is a comparison with so little noise that all differences are clear.
var quiet = planted.Options{Clients: []int{1, 64}, Faults: []string{"kill-leader", "kill-follower"}, Rates: []float64{5000, 20000},
	Ways: []string{"log", "new"}, Rounds: 4, Noise: 0.02, Seed: 3}

// found returns the finding on a topic.
func found(t *testing.T, r *compare.Result, topic compare.Topic, name string) compare.Finding {
	t.Helper()
	for _, f := range compare.Judge(r) {
		if f.Topic == topic && f.Name == name {
			return f
		}
	}
	t.Fatalf("no finding on %s %s", topic, name)
	return compare.Finding{}
}

func TestSentences(t *testing.T) {
	noisy, once := quiet, quiet
	noisy.Noise, noisy.Seed = 0.5, 5
	once.Rounds = 1
	tie := once
	tie.Noise = 0
	twins := []planted.Engine{planted.Two[0], planted.Two[0]}
	twins[1].Name = "twin"
	for _, c := range []struct {
		name    string
		engines []planted.Engine
		options planted.Options
		topic   compare.Topic
		fault   string
		want    []string
	}{
		{"all well", planted.Two, quiet, compare.Promises, "", []string{"operations checked: linearizable, none lost, none doubled."}},
		{"clear", planted.Two, quiet, compare.Throughput, "", []string{"vsr is ahead at 1 and 64 clients:", "times raft's throughput ("}},
		{"clear", planted.Two, quiet, compare.SlowAnswers, "", []string{"vsr is faster", "raft's p99 is", "times as long"}},
		{"clear", planted.Two, quiet, compare.Costs, "", []string{"vsr takes the least CPU", "raft takes"}},
		{"clear", planted.Two, quiet, compare.Rates, "", []string{"vsr keeps up with 20,000 operations a second, raft with 5,000."}},
		{"clear", planted.Two, quiet, compare.Outages, "kill-leader", []string{"vsr acknowledges writes again after 0.", ", raft after 1.", "times as long ("}},
		{"clear", planted.Two, quiet, compare.Outages, "kill-follower", []string{"always acknowledged within", "in any round, compared with before the fault: raft 8"}},
		{"seen once", planted.Two, quiet, compare.Recoveries, "", []string{"vsr", "by its log and as a new replica"}},
		{"equal", twins, quiet, compare.Throughput, "", []string{"are equal in throughput at 1 and 64 clients: no difference beyond the noise, 1.0"}},
		{"noisy", twins, noisy, compare.Throughput, "", []string{"No clear winner between", "in throughput", "the noise hides differences of up to"}},
		{"one round", planted.Two, once, compare.Throughput, "", []string{"No clear winner", "after a single round, which favoured vsr", "times raft's throughput."}},
		{"a tie in one round", twins, tie, compare.SlowAnswers, "", []string{"raft and twin were equal in p99 at 1 and 64 clients, in a single round."}},
		{"one engine", planted.Two[1:], quiet, compare.Throughput, "", []string{"vsr at 64 clients: ", "operations a second."}},
		{"four", planted.Four, quiet, compare.Throughput, "", []string{"vsr is ahead", "times raft's throughput"}},
	} {
		got := found(t, planted.Result(c.engines, c.options), c.topic, c.fault)
		for _, part := range c.want {
			if !strings.Contains(got.Text, part) {
				t.Errorf("%s: %q does not say %q", c.name, got.Text, part)
			}
		}
	}
}

// The fastest engine lost writes. It must be reported and excluded from all rankings.
func TestWrongEngineIsNotRecommended(t *testing.T) {
	r := planted.Result(planted.Two, quiet)
	for i := range r.Faults {
		if r.Faults[i].Engine == "vsr" {
			r.Faults[i].Rounds[0].Verdict = compare.Verdict{Checked: 5000, Linearizable: "no", Lost: 3}
		}
	}
	all := compare.Judge(r)
	if first := all[0]; !first.Bad || !strings.HasPrefix(first.Text, "vsr lost 3 acknowledged writes and gave answers that are not linearizable (kill-leader)") {
		t.Errorf("the first finding is %+v", first)
	}
	for _, f := range all[1:] {
		if strings.Contains(f.Text, "vsr") {
			t.Errorf("%s still mentions vsr: %s", f.Topic, f.Text)
		}
	}
}

func TestRoundsWithProblemsAreNotCounted(t *testing.T) {
	r := planted.Result(planted.Two, quiet)
	for i, l := range r.Loads {
		if l.Engine == "raft" {
			r.Loads[i].Rounds[0].PerSecond *= 100
			r.Loads[i].Rounds[0].Problem = "a node ended"
		}
	}
	if got := found(t, r, compare.Throughput, ""); got.Standings[0].Ahead() != "vsr" {
		t.Errorf("a round with a problem was counted: %s", got.Text)
	}
}

func TestNothingToJudge(t *testing.T) {
	for _, r := range []*compare.Result{{}, {Engines: []compare.Engine{{Name: "vsr"}}, Loads: []compare.Load{{Engine: "vsr", Clients: 1}},
		Faults: []compare.Fault{{Engine: "vsr", Name: "x"}}, Recoveries: []compare.Recovery{{Engine: "vsr"}}}} {
		if all := compare.Judge(r); all[0].Bad || !strings.Contains(all[0].Text, "nothing was checked") {
			t.Errorf("an empty result: %+v", all)
		}
	}
}

func TestTwoRunsOfOneEngineShowNoWinner(t *testing.T) {
	again := quiet
	again.Seed++
	old, now := planted.Result(planted.Two, quiet), planted.Result(planted.Two, again)
	changes := compare.Changes(old, now)
	if got := compare.Changed(changes); !strings.HasPrefix(got, "No change beyond noise in 12 figures") {
		t.Errorf("two runs of the same: %s", got)
	}
	slower := slices.Clone(planted.Two)
	slower[1].Most *= 0.7
	got := compare.Changed(compare.Changes(old, planted.Result(slower, again)))
	if !strings.Contains(got, "vsr at 64 clients: throughput 1.") || !strings.Contains(got, "times worse") || strings.Contains(got, "raft") {
		t.Errorf("expected only that vsr has become slower: %s", got)
	}
}

func TestBaselineThatDoesNotFit(t *testing.T) {
	now := planted.Result(planted.Two, quiet)
	for _, c := range []struct {
		name, refused, caution string
		change                 func(*compare.Result)
	}{
		{"the same", "", "", func(r *compare.Result) { r.Work.Repeats, r.Host.Busy = 9, 0.3 }},
		{"another format", "format 7", "", func(r *compare.Result) { r.Format = 7 }},
		{"other work", "nodes was 5, is 3", "", func(r *compare.Result) { r.Work.Nodes = 5 }},
		{"another state machine", "", "ran plugin:kv and", func(r *compare.Result) { r.Work.Machine = "plugin:kv" }},
		{"another computer", "", "cpu was Z80", func(r *compare.Result) { r.Host.CPU = "Z80" }},
	} {
		old := planted.Result(planted.Two, quiet)
		c.change(old)
		caution, err := compare.Baseline(old, now)
		if c.refused == "" && err != nil || c.refused != "" && (err == nil || !strings.Contains(err.Error(), c.refused)) {
			t.Errorf("%s: error %v, want %q", c.name, err, c.refused)
		}
		if !strings.Contains(caution, c.caution) || c.caution == "" && caution != "" {
			t.Errorf("%s: caution %q, want %q", c.name, caution, c.caution)
		}
	}
}
