package compare

import (
	"slices"
	"strings"
	"testing"
)

// figures builds a Result whose engines are in the order of their first figure.
type figures struct{ Result }

var sound = Verdict{Checked: 1, Linearizable: "yes"}

func (f *figures) engine(name string) *Engine {
	if position(&f.Result, name) < 0 {
		f.Engines = append(f.Engines, Engine{Name: name, Settings: map[string]string{}, Group: "the block of " + name + "\n"})
	}
	return &f.Engines[position(&f.Result, name)]
}

func (f *figures) throughput(engine string, rounds ...float64) {
	l := Load{Engine: f.engine(engine).Name, Clients: 64}
	for _, x := range rounds {
		l.Rounds = append(l.Rounds, Round{PerSecond: x, Verdict: sound})
	}
	f.Loads = append(f.Loads, l)
}

func (f *figures) rate(engine string, rate, reached, p99 float64) {
	round := Round{Reached: reached, Latency: Latency{P99us: p99}, Verdict: sound}
	f.Loads = append(f.Loads, Load{Engine: f.engine(engine).Name, Rate: rate, Rounds: []Round{round, round}})
}

func (f *figures) outage(engine, fault string, seconds ...float64) *Fault {
	x := Fault{Engine: f.engine(engine).Name, Name: fault}
	for _, s := range seconds {
		x.Rounds = append(x.Rounds, FaultRound{FirstWriteS: s, Verdict: sound})
	}
	f.Faults = append(f.Faults, x)
	return &f.Faults[len(f.Faults)-1]
}

// place gives reads a tenth of the time of writes.
func (f *figures) place(engine, leader string, ms ...float64) *Placement {
	if f.Work.Layout == nil {
		f.Work.Layout = twoAndASmallThird()
	}
	p := Placement{Engine: f.engine(engine).Name, Leader: leader}
	for _, x := range ms {
		from := SiteLatency{Site: "east", Share: 1, Writes: &Latency{P50us: 1000 * x}, Reads: &Latency{P50us: 100 * x}}
		p.Rounds = append(p.Rounds, Round{From: []SiteLatency{from}, Verdict: sound})
	}
	f.Placements = append(f.Placements, p)
	return &f.Placements[len(f.Placements)-1]
}

func TestRecommend(t *testing.T) {
	const cannot = "This comparison cannot tell"
	for _, c := range []struct {
		what   string
		give   func(*figures)
		engine string
		begins string
		has    []string // in the text, the reasons or the set-up
	}{
		{"nothing", func(*figures) {}, "", cannot, nil},
		{"a clear winner", func(f *figures) {
			f.throughput("a", 100, 101, 99)
			f.throughput("b", 200, 202, 198)
		}, "b", "Use b.", []string{"For it: at 64 clients, operations a second are 200 with b and 100 with a.", "the block of b"}},
		{"noise", func(f *figures) {
			f.throughput("a", 100, 190, 120)
			f.throughput("b", 200, 110, 170)
		}, "b", cannot + " whether b or a is better: the noise", []string{"Not decisive"}},
		{"one round", func(f *figures) {
			f.throughput("a", 100)
			f.throughput("b", 900)
		}, "b", cannot + " whether b or a is better: one round", nil},
		{"two level engines ahead of a third", func(f *figures) {
			f.throughput("slow", 50, 51, 49)
			f.throughput("a", 100, 101, 99)
			f.throughput("b", 101, 102, 100)
		}, "b", cannot + " whether b or a is better: the difference is within", nil},
		{"a long outage outweighs a little speed", func(f *figures) {
			f.throughput("a", 120, 121, 119)
			f.throughput("b", 100, 101, 99)
			f.outage("a", "kill-leader", 3, 3.1, 2.9)
			f.outage("b", "kill-leader", 1, 1.1, 0.9)
			f.outage("a", "kill-leader"+EqualTimeouts, 0.5, 0.5, 0.5)
			f.outage("b", "kill-leader"+EqualTimeouts, 0.6, 0.6, 0.6)
		}, "b", "Use b.", []string{"Against it: at 64 clients", "(equal timeouts: 0.50 s with a and 0.60 s with b)"}},
		{"much speed outweighs a little outage", func(f *figures) {
			f.throughput("a", 300, 301, 299)
			f.throughput("b", 100, 101, 99)
			f.outage("a", "kill-leader", 1.3, 1.31, 1.29)
			f.outage("b", "kill-leader", 1, 1.01, 0.99)
		}, "a", "Use a.", []string{"Against it: when the leader was killed"}},
		{"pauses that nobody notices have no say", func(f *figures) {
			f.throughput("a", 120, 121, 119)
			f.throughput("b", 100, 101, 99)
			f.outage("a", "transfer", 0.05, 0.05, 0.05)
			f.outage("b", "transfer", 0.001, 0.001, 0.001)
		}, "a", "Use a.", nil},
		{"an engine that waits for the fault to end", func(f *figures) {
			f.throughput("a", 900, 901)
			f.throughput("b", 100, 101)
			x := f.outage("a", "lose-long-packets", 12, 12)
			x.Rounds[0].Outlasted, x.Rounds[1].Outlasted = true, true
			f.outage("b", "lose-long-packets", 6, 6)
		}, "b", "Use b.", []string{"as long as the fault lasted with a"}},
		{"an engine that never writes again", func(f *figures) {
			f.outage("a", "cut-leader", 0.2, -1, 0.2)
			f.outage("b", "cut-leader", 3, 3, 3)
		}, "b", "Use b.", []string{"the rest of a round with a"}},
		{"an engine that broke down before a fault", func(f *figures) {
			f.throughput("a", 900, 901)
			f.throughput("b", 100, 101)
			f.outage("b", "cut-leader", 3, 3)
		}, "b", cannot + " whether a would be better", nil},
		{"an engine that falls behind a rate", func(f *figures) {
			f.rate("a", 1000, 1, 500)
			f.rate("b", 1000, 1, 900)
			f.rate("a", 2000, 0.7, 1e6)
			f.rate("b", 2000, 1, 950)
		}, "b", "Use b.", []string{"a growing queue with a", "Against it: at 1,000 a second"}},
		{"engines that are no choice", func(f *figures) {
			for _, name := range []string{"wrong", "memory", "outside"} {
				f.throughput(name, 900, 901)
			}
			f.throughput("b", 100, 101)
			f.Loads[0].Rounds[1].Verdict.Lost = 1
			f.engine("memory").Settings["durability"], f.engine("outside").Outside = "memory", true
		}, "b", "Use b. There was no other", []string{"wrong is left out", "memory is left out", "outside is left out"}},
		{"the place of the leader", func(f *figures) {
			f.place("a", "east", 31, 31.1)
			f.place("a", "west", 29, 29.1)
			f.place("a", "small", 62, 62.1)
			f.place("b", "west", 41, 41.1, 1).Rounds[2].Problem = "the leader did not stay"
		}, "a", "Use a, with the leader in west.", []string{"29 ms with the leader in west, 31 ms in east", "--zone west,east"}},
		{"two places are level", func(f *figures) {
			f.place("a", "east", 30, 30.1)
			f.place("a", "west", 30.1, 30.2)
			f.place("a", "small", 62, 62.1)
		}, "a", cannot + " whether the leader is better in east or west", nil},
		{"noise hides the better of two places", func(f *figures) {
			f.place("a", "east", 18, 18.1)
			f.place("a", "west", 22, 39)
			f.place("a", "small", 62, 62.1)
		}, "a", cannot + " whether the leader is better in east or west: the noise between rounds hides", nil},
		{"a place without figures", func(f *figures) {
			f.place("a", "east", 50, 50.1)
			f.place("a", "west", 90, 90.1)
			f.place("a", "small", 1).Rounds[0].Problem = "the leader did not stay"
		}, "a", cannot + " whether the leader would be better in small: figures are missing", []string{"--zone east,west"}},
		{"reads count by their share", func(f *figures) {
			f.Work.Layout, f.Work.ReadPercent = layoutOf("east=3", ""), 50
			f.place("a", "east", 20, 20)
		}, "a", "Use a", []string{"takes 11 ms with a"}},
		{"the losses of sites count together", func(f *figures) {
			f.Work.Layout = twoAndASmallThird()
			f.outage("a", "lose-site east", 1, 3)
			f.outage("a", "lose-site west", 3, 1)
			f.outage("b", "lose-site east", 1, 1)
			f.outage("b", "lose-site west", 1, 1)
		}, "b", "Use b.", []string{"site was lost, writes stopped for 1.0 s with b and 2.0 s with a"}},
		{"an engine that broke down before the loss of a site", func(f *figures) {
			f.Work.Layout = twoAndASmallThird()
			f.outage("a", "lose-site east", 1, 1)
			f.outage("b", "lose-site east", 1, 1)
			f.outage("b", "lose-site west", 3, 3)
		}, "b", cannot + " whether a would be better", nil},
		{"a standby", func(f *figures) {
			f.Work.Layout = layoutOf("east=3 west=3*", "east-west=30")
			f.place("a", "east", 2, 2)
		}, "a", "Use a", []string{"Without east, writes stop until a person acts", "diarchy standby set west"}},
	} {
		f := &figures{}
		c.give(f)
		got := Recommend(&f.Result)
		all := strings.Join(append(got.Reasons, got.Text, got.Setup()), "\n")
		lacks := slices.DeleteFunc(c.has, func(want string) bool { return strings.Contains(all, want) })
		sure := !strings.HasPrefix(c.begins, cannot)
		if got.Engine != c.engine || !strings.HasPrefix(got.Text, c.begins) || got.Sure != sure || len(lacks) > 0 {
			t.Errorf("%s: %q, sure: %v; it lacks %q:\n%s", c.what, got.Engine, got.Sure, lacks, all)
		}
		var text strings.Builder
		if err := Table(&text, &f.Result, nil); err != nil || !strings.HasPrefix(text.String(), "Recommendation: ") || !strings.HasSuffix(strings.TrimSpace(text.String()), got.Setup()) {
			t.Errorf("%s: the table does not begin with the recommendation, and end with its settings: %v\n%s", c.what, err, &text)
		}
	}
}

// TestLossOfTheMajorityIsNotHidden: the seconds for a small site must not pass for those of the site that has the leader.
func TestLossOfTheMajorityIsNotHidden(t *testing.T) {
	f := &figures{}
	f.Work.Layout = layoutOf("east=2 west=1", "east-west=12")
	f.place("a", "east", 2, 2)
	f.outage("a", "lose-site west", 1, 1)
	const west = "when the leader was in west and that site was lost, writes stopped for 1.0 s with a"
	if got := Headline(&f.Result); !strings.HasSuffix(got, west+"; without east, they stop until a person acts.") {
		t.Error(got)
	}
	if got := strings.Join(Recommend(&f.Result).Reasons, "\n"); !strings.Contains(got, capital(west)) {
		t.Error(got)
	}
}

func TestSlowWritesAreNotCalledMissing(t *testing.T) {
	f := &figures{}
	f.outage("a", "narrow-leader", 8, 8)
	if got := (judge{Result: &f.Result}).outage("narrow-leader").Text; got != "a has only slow writes for 8.0 s." {
		t.Error(got)
	}
}

func TestAWrongAnswerFromASiteCounts(t *testing.T) {
	f := &figures{}
	f.place("a", "east", 10, 10).Rounds[1].Verdict.Linearizable = "no"
	if !Wrong(&f.Result)["a"] || Recommend(&f.Result).Engine != "" {
		t.Error("an engine whose clients saw no linearizable history is recommended")
	}
}

// TestLayoutAsABaseline: a layout survives its file, and only the same one can be compared with it.
func TestLayoutAsABaseline(t *testing.T) {
	was, now, dir := &figures{Result{Format: Format}}, &figures{}, t.TempDir()
	was.place("a", "east", 20, 20.1)
	now.place("a", "east", 40, 40.1)
	again := func() (*Result, error) {
		if err := Write(dir, &was.Result); err != nil {
			t.Fatal(err)
		}
		return Read(dir)
	}
	old, err := again()
	if err == nil {
		_, err = Baseline(old, &now.Result)
	}
	if err != nil {
		t.Fatal(err)
	}
	if got := Changed(Changes(old, &now.Result)); !strings.Contains(got, "leader in east: p50 2.0 times worse") {
		t.Error(got)
	}
	now.Work.Layout.RoundTrips[0].US = 13_000
	if _, err := Baseline(old, &now.Result); err == nil || !strings.Contains(err.Error(), "east-west 13 ms") {
		t.Errorf("another layout: %v", err)
	}
	for _, was.Work.Layout = range []*Layout{layoutOf("a=-1", ""), nil} {
		if _, err := again(); err == nil {
			t.Errorf("a file with the layout %v was read", was.Work.Layout)
		}
	}
}

func TestRecommendationSaysWhy(t *testing.T) {
	f := &figures{}
	f.throughput("a", 100, 190, 120)
	f.throughput("b", 200, 110, 170)
	f.outage("a", "kill-leader", 0.03, 0.03, 0.03)
	f.outage("b", "kill-leader", 0.06, 0.06, 0.06)
	f.outage("a", "kill-leader"+EqualTimeouts, 0.04, 0.04, 0.04)
	f.outage("b", "kill-leader"+EqualTimeouts, 0.25, 0.26, 0.27)
	got := Recommend(&f.Result)
	if !strings.HasSuffix(got.Why, "so the means decide. Its greatest lead: at 64 clients, operations a second are 155 with b and 132 with a.") {
		t.Error(got.Why)
	}
	if last := got.Figures[len(got.Figures)-1]; got.Engine != "b" || last.Ahead != "a" || !strings.Contains(last.Name, "equal timeouts") {
		t.Errorf("%s is recommended, and the last figure is %+v", got.Engine, last)
	}
	if notes := strings.Join(got.Notes, " "); !strings.Contains(notes, "equal timeouts do not count") || !strings.Contains(notes, "less than 0.10 s") {
		t.Error(notes)
	}
	f.outage("a", "cut-leader", 1, 1, 1)
	f.outage("b", "cut-leader", 3, 3, 3)
	if why := Recommend(&f.Result).Why; !strings.HasPrefix(why, "Why a: no other") || !strings.Contains(why, "1.0 s with a and 3.0 s with b") {
		t.Error(why)
	}
}

func TestSampleIsExplained(t *testing.T) {
	f := &figures{}
	f.throughput("a", 100)
	f.Loads[0].Rounds[0].Done = 50
	got := judge{Result: &f.Result}.promises().Text
	if !strings.HasPrefix(got, "Of 50 operations in all rounds, a sample of 1 was checked") || !strings.Contains(got, "too slow for all") {
		t.Error(got)
	}
}

func TestStallAfterTheFailoverIsNotHidden(t *testing.T) {
	for _, c := range []struct {
		from int // the first of four ticks without answers; the fault is at tick 20
		want string
	}{
		{31, "within 40 ms. In 1 of 2 rounds, a also stalled: for 0.40 s, from 1.1 s after the fault."},
		{20, "before the fault: a 0 %."}, // the failover itself
		{5, "before the fault: a 0 %."},
	} {
		f := &figures{}
		round := &f.outage("a", "kill-leader", 0.04, 0.03).Rounds[0]
		round.Dip = 1
		for i := range 50 {
			tick := Tick{AtS: float64(i-20) * tickS, Done: 100}
			if c.from <= i && i < c.from+4 {
				tick.Done = 0
			}
			round.Timeline = append(round.Timeline, tick)
		}
		if got := (judge{Result: &f.Result}).outage("kill-leader").Text; !strings.HasSuffix(got, c.want) {
			t.Errorf("from tick %d: %s", c.from, got)
		}
	}
}
