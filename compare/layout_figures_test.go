package compare

import (
	"slices"
	"strings"
	"testing"
)

// threeRegions has most of its clients in eu, which is far from the nearest majority.
func threeRegions(sites string) *figures {
	f := &figures{}
	f.Work.Layout, f.Work.ReadPercent = layoutOf(sites, "east-west=60 east-eu=80 west-eu=140"), 50
	f.Work.Layout.Sites[2].ClientPercent = 70
	return f
}

// measure adds the placements of an engine that takes 1 ms more than the least possible, or forwards its reads.
func (f *figures) measure(engine string, forwards bool) {
	t := f.Work.Layout.topology()
	for _, leader := range t.Places() {
		round := Round{Verdict: sound, Reached: 1}
		for _, c := range t.Clients {
			s := SiteLatency{Site: c.Site, Share: c.Share, LeastWriteUS: t.Write(leader, c.Site), LeastReadUS: t.Read(leader, c.Site, "")}
			s.Writes, s.Reads = &Latency{P50us: s.LeastWriteUS + 1000}, &Latency{P50us: s.LeastReadUS + 1000}
			if forwards {
				s.Reads.P50us = t.ForwardedRead(leader, c.Site, "") + 1000
			}
			round.From = append(round.From, s)
		}
		f.Placements = append(f.Placements, Placement{Engine: f.engine(engine).Name, Leader: leader, Rate: 300, Rounds: []Round{round, round}})
	}
}

// expectInTable checks the terminal's output, with single spaces between its words.
func (f *figures) expectInTable(t *testing.T, wanted ...string) {
	t.Helper()
	var text strings.Builder
	err := Table(&text, &f.Result, nil)
	for _, want := range wanted {
		if err != nil || !strings.Contains(strings.Join(strings.Fields(text.String()), " "), want) {
			t.Errorf("%v; %q is missing in\n%s", err, want, &text)
		}
	}
}

func TestLeadersPlaceDependsOnTheMix(t *testing.T) {
	f := threeRegions("east=1 west=1 eu=1")
	f.measure("a", false)
	f.expectInTable(t,
		"For a write-heavy service (10 % reads) on a, the leader is best in eu. For a read-heavy service (90 % reads) on a, the leader is best in east.",
		"leader in east a 121 ms 100 ms best place: 80 ms", "exceed the least possible by at most 1.0 ms on a.")
}

// West is the second best place while east is up. Without east, the clients of eu are better off with their own leader.
func TestSecondZoneIsBestWithoutTheFirst(t *testing.T) {
	f := threeRegions("east=1 west=1 eu=1")
	f.place("a", "east", 10, 10)
	f.place("a", "west", 20, 20)
	f.place("a", "eu", 30, 30)
	f.expectInTable(t, "--zone east,eu")
}

func TestMeanNeedsNearlyAllMedians(t *testing.T) {
	from := []SiteLatency{{Share: 0.9, Writes: &Latency{P50us: 100}, Reads: &Latency{P50us: 100}}, {Share: 0.1, Reads: &Latency{P50us: 100}}}
	if rare, common := meanUS(from, 99), meanUS(from, 10); len(rare) != 1 || int(rare[0]+0.5) != 100 || common != nil {
		t.Errorf("without a site's writes: %v if they are rare, and otherwise %v", rare, common)
	}
}

func TestForwardedReadsAreExplained(t *testing.T) {
	f := threeRegions("east=1 west=1 eu=1")
	f.measure("a", false)
	f.measure("b", true)
	found, _ := judge{Result: &f.Result}.againstLeast()
	const want = "On b, the median read reaches 221 ms where 140 ms is possible (leader in eu, clients in west). That is the time of a read that is forwarded"
	if len(found.Notes) != 1 || !strings.HasPrefix(found.Notes[0], want) {
		t.Errorf("%q", found.Notes)
	}
}

func TestNumberOfVoters(t *testing.T) {
	threeRegions("east=2 west=2 eu=1").expectInTable(t,
		"3 voters (1 in east, 1 in west and 1 in eu) are enough", "Both survive the loss of any site.",
		"3: 1+1+1 1 node or a site", "(yours) 2 nodes or a site", "But without eu, writes then stop", "1 node, not eu")
	two := &figures{}
	two.Work.Layout = layoutOf("a=2 b=2", "a-b=10")
	two.expectInTable(t, "voters must be in three sites", "2+2 (yours) 1 node, not a or b")
	five := &figures{}
	five.Work.Layout = layoutOf("a=1 b=1 c=1 d=1 e=1", "a-b=9 a-c=9 a-d=9 a-e=9 b-c=9 b-d=9 b-e=9 c-d=9 c-e=9 d-e=9")
	five.expectInTable(t, "are faster than 3: 9.7 ms instead of 13 ms for a read-heavy service.")
	one := &figures{}
	one.Work.Layout = layoutOf("a=1", "")
	one.expectInTable(t, "1: 1 (yours) nothing")
}

func during(leader string, ms float64) FaultRound {
	took := func(ms float64) []SiteLatency { return []SiteLatency{{Share: 1, Writes: &Latency{P50us: 1000 * ms}}} }
	return FaultRound{FirstWriteS: 0.01, Leader: leader, Before: took(20), During: took(ms), Verdict: sound}
}

func TestLatencyWhileASiteIsDown(t *testing.T) {
	f := threeRegions("east=1 west=1 eu=1")
	f.outage("a", "lose-site east").Rounds = []FaultRound{during("eu", 170), during("west", 260), during("eu", 170)}
	f.expectInTable(t, "without east a 10 ms west (1 of 3) 260 ms 255 ms", "eu (2 of 3) 170 ms 165 ms", "Without east, the worst place that an election chose was west")
}

func TestSlowFollowerCountsByLatency(t *testing.T) {
	f := &figures{}
	f.outage("a", "slow-follower").Rounds = slices.Repeat([]FaultRound{during("", 120)}, 2)
	f.outage("b", "slow-follower").Rounds = slices.Repeat([]FaultRound{during("", 20.1)}, 2)
	f.expectInTable(t, "Use b.", "took 120 ms instead of 20 ms with a (6.0 times as long) and 20 ms instead of 20 ms with b (no clear change).")
}

func TestLoadOfThePlacementsIsCheckedOnce(t *testing.T) {
	f := threeRegions("east=1 west=1 eu=1")
	f.measure("a", false)
	rounds := f.Placements[0].Rounds
	f.Loads = []Load{{Engine: "a", Rate: 300, Rounds: rounds}, {Engine: "a", Rate: 900, Rounds: rounds}}
	if verdicts, reaches := len(Verdicts(&f.Result)), Reaches(&f.Result); verdicts != 8 || len(reaches) != 12 || reaches[11].Load != "900 a second" {
		t.Errorf("%d verdicts, and %+v", verdicts, reaches)
	}
	f.Loads[0].Rounds = []Round{{BeganS: 9, Verdict: Verdict{Lost: 1}}}
	if !Wrong(&f.Result)["a"] {
		t.Error("a further round of that load is not checked")
	}
}
