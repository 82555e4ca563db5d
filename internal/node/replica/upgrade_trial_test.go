package replica

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/staging"
)

// snapshotCounts are those of all machines of a replica.
type snapshotCounts struct{ taken, held, heldAtApply atomic.Int64 }

type countingMachine struct {
	fsm.Machine
	*snapshotCounts
}

func (m countingMachine) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	m.heldAtApply.Add(m.held.Load())
	return m.Machine.Apply(ctx, b, results)
}

func (m countingMachine) Snapshot(ctx context.Context) (fsm.Snapshot, error) {
	s, err := m.Machine.Snapshot(ctx)
	m.taken.Add(1)
	m.held.Add(1)
	return countingSnapshot{s, m.snapshotCounts}, err
}

type countingSnapshot struct {
	fsm.Snapshot
	*snapshotCounts
}

func (s countingSnapshot) Release() { s.held.Add(-1); s.Snapshot.Release() }

// newRig returns an idle replica whose countingMachine has executed one command.
func (c *snapshotCounts) newRig(t *testing.T, shortOfDisk func() bool) *rig {
	r := newRig(t, func(r *rig) {
		r.cfg.Machines = func(string) (fsm.Factory, error) {
			return func(ctx context.Context) (fsm.Machine, error) {
				m, err := newSumShared().factory(ctx)
				return countingMachine{m, c}, err
			}, nil
		}
		r.cfg.TempBudget = staging.NewBudget(func() service.Room {
			if !shortOfDisk() {
				return service.Room{}
			}
			return service.Room{Size: 1 << 30, Free: 1 << 20, Reserve: 2 << 20}
		})
	})
	if err := r.upgradeTo("sum@2"); err != nil {
		t.Fatal(err)
	}
	r.mustAdd(1, service.Session{})
	if _, err := r.g.Snapshot(t.Context()); err != nil { // it waits for the snapshot after the upgrade
		t.Fatal(err)
	}
	synctest.Wait()
	return r
}

// A machine's Apply may wait for Release, as bbolt waits for its readers before it grows.
func TestDryRunHoldsNoSnapshotWhileItExecutes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c snapshotCounts
		r := c.newRig(t, func() bool { return false })
		c.heldAtApply.Store(0)
		_, rep, err := Trial{Machine: "sum@3", CompareFields: true, UpgradeOptions: service.UpgradeOptions{DryRun: true}}.Run(t.Context(), r.g)
		if err != nil || rep.Commands != 1 || c.heldAtApply.Load() != 0 || c.held.Load() != 0 {
			t.Errorf("%+v, %v; snapshots held at Apply: %d, in the end: %d", rep, err, c.heldAtApply.Load(), c.held.Load())
		}
	})
}

func TestKeptStateGivesWayWhenTheDiskRunsShort(t *testing.T) {
	for _, c := range []struct {
		while string
		held  int64
		kept  bool
	}{{"never", -1, true}, {"the snapshot is written", 1, false}, {"the archive is written", 0, false}} {
		synctest.Test(t, func(t *testing.T) {
			var n snapshotCounts
			var last atomic.Int64
			last.Store(-1)
			r := n.newRig(t, func() bool { return n.taken.Load() == last.Load() && n.held.Load() == c.held })
			last.Store(n.taken.Load() + 2) // the first goes to the new machine
			if err := r.upgradeTo("sum@3"); err != nil {
				t.Fatal(err)
			}
			if path := r.g.KeptState(t.Context()); (path != "") != c.kept {
				t.Errorf("%s: kept in %q", c.while, path)
			}
			if k := r.g.Status().Machine.Kept; (k.File != "") != c.kept || (k.Err == "") != c.kept {
				t.Errorf("%s: the status has %+v", c.while, k)
			}
		})
	}
}

func TestRefusalWithoutAStateNamesReplay(t *testing.T) {
	withSpoiling(t, staysIntact, func(t *testing.T, s *spoiling) {
		s.spoil()
		_, err := s.upgradeWith("mended", service.UpgradeOptions{})
		s.expectRefusal(err, engine.ErrConflict, "--replay")
	})
}
