package replica

import (
	"context"
	"errors"
	"io"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// expectServing checks a command and a linearizable read on a leader.
func (r *rig) expectServing(when string, want error) {
	r.t.Helper()
	last := r.g.Status().Last
	if _, err := r.g.Propose(context.Background(), service.Command{Data: num(1)}); !errors.Is(err, want) {
		r.t.Errorf("%s, a command: %v, want %v", when, err, want)
	}
	if want != nil && r.g.Status().Last != last {
		r.t.Errorf("%s, the refused command is in the log", when)
	}
	if _, err := r.g.Query(context.Background(), service.ReadQuery{Consistency: service.Linearizable}); !errors.Is(err, want) {
		r.t.Errorf("%s, a linearizable read: %v, want %v", when, err, want)
	}
}

// newDispute returns three voters that have computed three results, and compute the same from now on.
func newDispute(t *testing.T, set func(*rig)) trio {
	all := newTrio(t, set)
	all.execute(t, 10)
	all[1].wrongBy(1)
	all[2].wrongBy(2)
	all.execute(t, 5)
	all[1].wrongBy(0)
	all[2].wrongBy(0)
	if d := all[0].g.Status().Digests; all.quarantined(t) != nil || d.Disputed() != 3 {
		t.Fatalf("%+v", d)
	}
	return all
}

func TestDisputeStopsTheGroupUntilARebuildMakesAMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := newDispute(t, func(r *rig) { r.shared.durable = true })
		all[0].expectServing("in the dispute", engine.ErrHalted)
		for _, level := range []service.Consistency{service.Stale, service.FromLeader} {
			if _, err := all[0].g.Query(context.Background(), service.ReadQuery{Consistency: level}); err != nil {
				t.Errorf("a read with consistency %v: %v", level, err)
			}
		}
		if _, err := all[0].g.Select(context.Background(), service.SelectQuery{Statement: "select 1"}); !errors.Is(err, engine.ErrHalted) {
			t.Errorf("a linearizable statement: %v", err)
		}
		if _, err := all[0].g.Backup(context.Background(), io.Discard); err != nil {
			t.Errorf("a backup: %v", err)
		}

		all[1].close()
		all[1].open()
		all.execute(t, 0)
		all.setLeader(1)
		all[1].expectServing("on a restarted leader", engine.ErrHalted)
		all.setLeader(0)

		all.rebuild(t, 1)
		all[0].expectServing("after a rebuild", nil)
		all.execute(t, 5)
		if d := all[0].g.Status().Digests; !slices.Equal(all.quarantined(t), []engine.NodeID{"c"}) || d.Disputed() != 0 {
			t.Errorf("with a majority: %+v", d)
		}
	})
}

func TestStatesThatDifferStopTheGroupAlthoughResultsAgree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCheckedTrio(t, nil)
		leader := c.trio[0]
		c.disks[1].spoil(t, flippedRow)
		c.disks[2].spoil(t, zeroedPage)
		leader.outcomes()
		leader.expectServing("while two voters differ", engine.ErrHalted)
		if _, err := leader.g.Backup(t.Context(), io.Discard); err != nil {
			t.Errorf("a backup: %v", err)
		}
		leader.must(leader.g.Rebuild(t.Context(), "b", func(ctx context.Context) error { return leader.cfg.SendState(ctx, "b") }))
		leader.expectServing("after a rebuild", nil)
	})
}

func TestRestoreEndsADispute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := newDispute(t, nil)
		all.restoreAfter(t, 0)
		all[0].expectServing("after a restore", nil)
	})
}

func TestDisputeDoesNotStopTheSystemGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := newDispute(t, func(r *rig) { r.cfg.Identity.Name = service.SystemGroup })
		all[0].expectServing("in the dispute", nil)
	})
}

// A new leader may take a command before it has applied the entry that begins the dispute.
func TestCommandInTheLogBehindADisputeIsNotAcknowledged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := newDispute(t, nil)
		leader := all[0]
		dispute := leader.g.a.compared.Swap(new(service.DigestReport))
		leader.engine.Hold()
		done := make(chan error, 1)
		leader.g.ProposeAsync(context.Background(), []service.Command{{Data: num(1)}}, func(_ int, _ service.Receipt, err error) { done <- err })
		synctest.Wait()
		leader.g.a.compared.Store(dispute)
		leader.engine.Release()
		if err := <-done; !errors.Is(err, engine.ErrMaybe) {
			t.Error(err)
		}
	})
}

func TestReturningVoterEndsADispute(t *testing.T) {
	for name, x := range map[string]struct {
		wrongBy     uint64 // the returning voter; the leader is right, and b is wrong by 1
		quarantined []engine.NodeID
		leader      int
		want        error
	}{
		"it agrees with the leader":   {0, []engine.NodeID{"b"}, 0, nil},
		"it agrees with the follower": {1, []engine.NodeID{"a"}, 1, nil},
		"it agrees with neither":      {2, nil, 0, engine.ErrHalted},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				all := newTrio(t, nil)
				all[2].close()
				all[1].wrongBy(1)
				all[2].wrongBy(x.wrongBy)
				all.execute(t, 5)
				all[0].expectServing("while the third voter is down", engine.ErrHalted)
				all[2].open()
				all.execute(t, 0)
				if got := all.quarantined(t); !slices.Equal(got, x.quarantined) {
					t.Errorf("quarantined: %v, want %v", got, x.quarantined)
				}
				all.setLeader(x.leader)
				all[x.leader].expectServing("after its return", x.want)
			})
		})
	}
}
