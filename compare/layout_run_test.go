//go:build unix

package compare_test

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/compare"
	"github.com/diarchy/diarchy/internal/base/system/race"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/partial"
	"github.com/diarchy/diarchy/internal/testkit/program"
	"github.com/diarchy/diarchy/raftengine"
)

func agents(t *testing.T, engines ...string) (out []compare.Contestant) {
	t.Helper()
	if race.Enabled {
		t.Skip("the race detector does not watch the nodes")
	}
	diarchy := filepath.Join(t.TempDir(), "diarchy")
	if err := program.Diarchy(diarchy); err != nil {
		t.Fatal(err)
	}
	for _, e := range engines {
		out = append(out, compare.Agents{Name: e, Program: diarchy, Driver: e}.Contestant())
	}
	return out
}

// runChecked runs a comparison, in which no engine may be wrong.
func runChecked(t *testing.T, c compare.Config) *compare.Result {
	t.Helper()
	c.Dir, c.Work.Repeats, c.Work.Keys = t.TempDir(), 1, 100
	r, err := compare.Run(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	for _, v := range compare.Verdicts(r) {
		if v.Broken() {
			t.Fatalf(mark.Unsafe+"%s, %s: %s", v.Engine, v.At, v.Why)
		}
	}
	return r
}

// measured returns an error if a run has measured too little, as it may on a busy computer. No operation may be faster than
// the layout allows, and a busy computer cannot cause that.
func measured(t *testing.T, r *compare.Result, reaches int) error {
	t.Helper()
	all := compare.Reaches(r)
	if len(all) != reaches || slices.ContainsFunc(compare.Verdicts(r), func(v compare.Where) bool { return !v.Good() }) {
		return fmt.Errorf("%d of %d latencies; %+v; %q", len(all), reaches, compare.Verdicts(r), r.Problems)
	}
	for _, x := range all {
		if x.Write.P50us == 0 || x.Read.P50us == 0 {
			return fmt.Errorf("no answers: %+v", x)
		}
		if x.Write.P50us < x.Write.LeastUS || x.Read.P50us < x.Read.LeastUS || x.Write.LeastUS == 0 {
			t.Errorf("faster than the layout allows: %+v", x)
		}
	}
	return nil
}

// TestLayout_extended: the distances apply between nodes and to clients, wherever the leader is.
func TestLayout_extended(t *testing.T) {
	c := compare.Config{Contestants: agents(t, "vsr"), Work: compare.Work{ReadPercent: 50}}
	c.Work.Layout = &compare.Layout{
		Sites: []compare.Site{{Name: "east", Nodes: 2}, {Name: "west", Nodes: 1, Clients: true}, {Name: "office", Clients: true}},
		RoundTrips: []compare.RoundTrip{
			{A: "east", B: "west", US: 20_000}, {A: "east", B: "office", US: 10_000}, {A: "west", B: "office", US: 30_000},
		},
	}
	eventually.WithMoreTime(t, func(factor int) error {
		c.Work.RoundS = 0.6 * float64(factor)
		return measured(t, runChecked(t, c), 4)
	})
}

// TestLossOfSites_alone needs a quiet computer, like TestFaults_alone. The group must go on without each site that has no
// majority, also without its standby.
func TestLossOfSites_alone(t *testing.T) {
	c := compare.Config{Contestants: agents(t, "raft", "vsr"), Faults: []string{"lose-site"}, Work: compare.Work{RoundS: 1, ReadPercent: 50}}
	c.Work.Layout = &compare.Layout{
		Sites: []compare.Site{{Name: "east", Nodes: 2, Clients: true}, {Name: "west", Nodes: 1}, {Name: "far", Nodes: 2, Standby: true}},
		RoundTrips: []compare.RoundTrip{
			{A: "east", B: "east", US: 1000}, {A: "east", B: "west", US: 10_000},
			{A: "east", B: "far", US: 30_000}, {A: "west", B: "far", US: 30_000},
		},
	}
	r := runChecked(t, c)
	if err := measured(t, r, 4); err != nil {
		t.Error(err)
	}
	for _, e := range r.Engines {
		_, east := r.LossOf(e.Name, "east")
		west, _ := r.LossOf(e.Name, "west")
		far, _ := r.LossOf(e.Name, "far")
		if east || len(west.Rounds) != 1 || len(far.Rounds) != 1 || west.Outlasted()+far.Outlasted() > 0 {
			t.Fatalf("%s: the loss of east was injected: %v; %+v; %+v; %q", e.Name, east, west, far, r.Problems)
		}
		if r := west.Rounds[0]; r.Leader != "east" || len(r.During) != 1 || r.During[0].Writes == nil || r.During[0].Writes.P50us < 2000 {
			t.Errorf("%s, without west: the leader is in %q, and the clients saw %+v", e.Name, r.Leader, r.During)
		}
		// No reset may tell the others of the loss, so they must wait for a timeout.
		if s := west.Rounds[0].FirstWriteS; s < 0.4 {
			t.Errorf("%s: a write %g s after the leader's site fell silent", e.Name, s)
		}
	}
}

// TestSlowFollower_long: without its nearest follower, a leader must wait for the far one. A busy computer only adds to that.
func TestSlowFollower_long(t *testing.T) {
	c := compare.Config{Contestants: agents(t, "vsr"), Faults: []string{"slow-follower"}, Loads: []compare.Offered{{Rate: 100}}, Work: compare.Work{RoundS: 1.5}}
	c.Work.Layout = &compare.Layout{
		Sites:      []compare.Site{{Name: "east", Nodes: 2, Clients: true}, {Name: "west", Nodes: 1}},
		RoundTrips: []compare.RoundTrip{{A: "east", B: "west", US: 60_000}},
	}
	r := runChecked(t, c)
	if len(r.Faults) != 1 || len(r.Loads) != 1 || r.Placements[0].Rate != 100 {
		t.Fatalf("%+v; %q", r.Placements, r.Problems)
	}
	if writes := r.Faults[0].Rounds[0].During[0].Writes; writes == nil || writes.P50us < 60_000 {
		t.Errorf("writes took %+v", writes)
	}
}

// The nodes in this process run the group system on the engine too.
func TestPartialEngine_long(t *testing.T) {
	d := partial.Driver(raftengine.Driver(), partial.All, func(err error) { t.Error(err) })
	x := compare.InProcess{Name: "partial", Driver: d, Options: partial.KeepLog()}.Contestant()
	if why := x.Suffers("transfer", compare.Work{}); !strings.Contains(why, "cannot transfer") {
		t.Errorf("the fault transfer: %q", why)
	}
	r := runChecked(t, compare.Config{Contestants: []compare.Contestant{x}, Faults: []string{"cut-leader"}})
	if len(r.Faults) != 1 || r.Faults[0].Rounds[0].Verdict.Checked == 0 {
		t.Errorf("%+v; %q", r.Faults, r.Problems)
	}
}

// TestHalfWorkingNetwork_long: each fault stops writes, in node processes and in this one, and they come back.
// A busy computer only adds pauses.
func TestHalfWorkingNetwork_long(t *testing.T) {
	faults := []string{"forget-connections", "lose-long-packets", "narrow-leader", "flap-leader"}
	for _, x := range append(agents(t, "vsr"), compare.InProcess{Name: "raft", Driver: raftengine.Driver()}.Contestant()) {
		t.Run(x.Name, func(t *testing.T) {
			t.Parallel()
			r := runChecked(t, compare.Config{Contestants: []compare.Contestant{x}, Faults: faults})
			if len(r.Faults) != len(faults) {
				t.Errorf("%d faults; %q", len(r.Faults), r.Problems)
			}
			for _, f := range r.Faults {
				round := f.Rounds[0]
				t.Logf("%s: %.2f s in %v", f.Name, round.FirstWriteS, round.Pauses)
				if round.FirstWriteS < 0.4 || round.Verdict.Checked == 0 {
					t.Errorf("%s: no writes for %g s; %+v", f.Name, round.FirstWriteS, round.Verdict)
				}
			}
		})
	}
}
