package compare_test

import (
	"context"
	"fmt"
	"testing"

	"go.uber.org/goleak"

	"github.com/diarchy/diarchy/compare"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/vsrengine"
)

// TestRun_extended compares both engines, with all nodes in this process.
func TestRun_extended(t *testing.T) {
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	eventually.WithMoreTime(t, func(factor int) error { return runBoth(t, 0.3*float64(factor)) })
}

// runBoth returns an error if a round has measured too little, as it may on a busy computer.
func runBoth(t *testing.T, roundS float64) (lacks error) {
	r, err := compare.Run(t.Context(), compare.Config{
		Contestants: []compare.Contestant{
			compare.InProcess{Name: "raft", Driver: raftengine.Driver()}.Contestant(),
			compare.InProcess{Name: "vsr", Driver: vsrengine.Driver()}.Contestant(),
		},
		Work:  compare.Work{RoundS: roundS, Repeats: 1, ReadPercent: 20, Keys: 100},
		Loads: []compare.Offered{{Clients: 4}, {Rate: 200}},
		Dir:   t.TempDir(),
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(r.Loads) != 4 {
		return fmt.Errorf("%d loads; %q", len(r.Loads), r.Problems)
	}
	for _, l := range r.Loads {
		for _, x := range l.Rounds {
			if x.Verdict.Broken() {
				t.Errorf(mark.Unsafe+"%s with %d clients: %s", l.Engine, l.Clients, x.Verdict.Why)
			}
			if x.Done == 0 || x.Verdict.Checked == 0 || !x.Verdict.Good() || x.Cost.WireBytes == nil || x.Cost.Fsyncs == nil {
				lacks = fmt.Errorf("%s with %d clients, rate %g: %+v", l.Engine, l.Clients, l.Rate, x)
			}
		}
	}
	return lacks
}

// TestRunFarApart: the conditions apply to nodes in this process, and still do after faults.
func TestRunFarApart(t *testing.T) {
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	farApart(t, compare.InProcess{Name: "vsr", Driver: vsrengine.Driver()}.Contestant())
}

// farApart checks that no operation is faster than the conditions allow. A busy computer only
// makes operations slower, so it cannot fail the test.
func farApart(t *testing.T, x compare.Contestant) {
	t.Helper()
	start := x.Start
	x.Start = func(ctx context.Context, dir string, w compare.Work) (compare.Cluster, error) {
		c, err := start(ctx, dir, w)
		for _, fault := range []string{"slow-network", "slow-disk"} {
			if err != nil {
				break
			}
			var undo func(context.Context) error
			eventually.NoError(t, "a leader for the fault "+fault, func() (err error) {
				undo, err = c.(compare.Breakable).Break(ctx, fault, func() {})
				return err
			})
			err = undo(ctx)
		}
		return c, err
	}
	eventually.WithMoreTime(t, func(factor int) error { return runFarApart(t, x, 0.6*float64(factor)) })
}

// runFarApart returns an error if the round has measured too little, as it may on a busy computer.
func runFarApart(t *testing.T, x compare.Contestant, roundS float64) error {
	r, err := compare.Run(t.Context(), compare.Config{
		Contestants: []compare.Contestant{x}, Loads: []compare.Offered{{Rate: 100}}, Dir: t.TempDir(),
		Work: compare.Work{
			RoundS: roundS, Repeats: 1, ReadPercent: 50, Keys: 100,
			RTTus: 30_000, LossPercent: 0.1, SyncUS: 20_000, TLS: true, Arrivals: compare.Random,
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(r.Loads) == 0 {
		return fmt.Errorf("no load; %q", r.Problems)
	}
	all, round := compare.Excesses(r), r.Loads[0].Rounds[0]
	if round.Verdict.Broken() {
		t.Fatal(mark.Unsafe + round.Verdict.Why)
	}
	if len(all) != 2 || !round.Verdict.Good() || round.Cost.WireBytes == nil {
		return fmt.Errorf("%+v; %+v", all, round)
	}
	for i, least := range []float64{50_000, 30_000} { // a write, a read
		if e := all[i]; e.LeastUS < least || e.P50us < least {
			t.Errorf("faster than %g µs: %+v", least, e)
		}
	}
	return nil
}

func TestSwitchEngineInThisProcess(t *testing.T) {
	x := compare.InProcess{Name: "vsr", Driver: vsrengine.Driver(), Durability: "memory", Options: map[string]string{"pipeline": "4"}}.Contestant()
	c, err := x.Start(t.Context(), t.TempDir(), compare.Work{Nodes: 3, Machine: "builtin:kv"})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close(context.Background())
	faults := 0
	undo, err := c.(compare.Breakable).Break(t.Context(), "switch-engine", func() { faults++ })
	if err == nil {
		err = undo(t.Context())
	}
	if err != nil || faults != 1 {
		t.Errorf("%d faults, %v", faults, err)
	}
}
