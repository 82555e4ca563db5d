package framework_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
)

// stateMiB is the size of the state in newFullCluster.
const stateMiB = 4

// newFullCluster has nodes with so many MiB of memory, of which the first leads, and returns a backup.
func newFullCluster(t *testing.T, engineName string, machine func() fsm.Machine, limits ...int64) (*tightCluster, []byte) {
	c := newTightCluster(t, engineName, len(limits), machine)
	for i := range 2 * stateMiB {
		c.must(c.propose(kv.Put(fmt.Sprint(i), make([]byte, 512<<10), 0)))
	}
	if len(limits) > 1 {
		c.lead(0)
	}
	var backup bytes.Buffer
	_, err := c.nodes[0].Backup(t.Context(), "kv", &backup)
	c.must(err)
	for i, limit := range limits {
		c.heaps[i].limit.Store(limit << 20)
	}
	c.awaitWell()
	return c, backup.Bytes()
}

func (c *tightCluster) restore(backup []byte) (service.SnapshotReport, error) {
	return c.nodes[len(c.nodes)-1].Restore(c.t.Context(), "kv", bytes.NewReader(backup), service.RestoreOptions{})
}

func (c *tightCluster) machinesStarted() (n int64) {
	for _, h := range c.heaps {
		n += h.machines.Load()
	}
	return n
}

func TestRestoreIsTriedWhereItFits_extended(t *testing.T) {
	for _, want := range []struct {
		name      string
		limits    []int64
		tried     bool
		suspended int64
	}{
		{"on the leader", []int64{64, 7, 7}, true, 0},
		{"on a follower", []int64{7, 7, 64}, true, 0},
		{"in place of a follower's state", []int64{7, 7, 7}, true, 1},
		{"not on a single node", []int64{7}, false, 0},
	} {
		t.Run(want.name, func(t *testing.T) {
			onEngines(t, func(t *testing.T, name string) {
				c, backup := newFullCluster(t, name, newKV, want.limits...)
				before := c.machinesStarted()
				rep, err := c.restore(backup)
				c.must(err)
				c.awaitWell()
				// Each node starts a machine for its trial, and one for the restore. A suspension costs two more.
				suspended := (c.machinesStarted()-before)/2 - int64(len(c.nodes))
				if (rep.NotTried == "") != want.tried || suspended != want.suspended {
					t.Errorf("%d suspensions; not tried: %q", suspended, rep.NotTried)
				}
			})
		})
	}
}

func TestNoFollowerIsSuspendedAtTheCostOfTheQuorum_extended(t *testing.T) {
	onEngines(t, func(t *testing.T, name string) {
		c, backup := newFullCluster(t, name, newKV, 7, 7, 7)
		c.short[2].Store(true)
		c.awaitAside(2)
		if rep, err := c.restore(backup); err != nil || !strings.Contains(rep.NotTried, "too little memory") {
			t.Errorf("%v; not tried: %q", err, rep.NotTried)
		}
		c.short[2].Store(false)
		c.awaitWell()
	})
}

// choosyKV cannot load a state while "refusals" is positive, and counts that down.
type choosyKV struct {
	*kv.Machine
	refusals *atomic.Int64
}

func (m choosyKV) Restore(ctx context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	if m.refusals.Add(-1) >= 0 {
		return errors.New("a bad key")
	}
	return m.Machine.Restore(ctx, info, r)
}

func TestSuspendedFollowerRefusesABadBackup_extended(t *testing.T) {
	onEngines(t, func(t *testing.T, name string) {
		var refusals atomic.Int64
		c, backup := newFullCluster(t, name, func() fsm.Machine { return choosyKV{kv.New(), &refusals} }, 5, 5, 5)
		history := c.status(0).History
		refusals.Store(1)
		if _, err := c.restore(backup); !errors.Is(err, engine.ErrInvalid) || !strings.Contains(err.Error(), "a bad key") {
			t.Errorf("got %v", err)
		}
		c.awaitWell()
		if c.status(0).History != history {
			t.Error("the group was restored")
		}
	})
}

func TestBackupLargerThanTheNodeIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, backup := newFullCluster(t, "vsr", newKV, 64)
		for i := range 2 * stateMiB {
			c.must(c.propose(kv.Delete(fmt.Sprint(i))))
		}
		c.heaps[0].limit.Store(3 << 20)
		if _, err := c.restore(backup); !errors.Is(err, engine.ErrNoRoom) {
			t.Errorf("got %v", err)
		}
		c.awaitWell()
	})
}

func TestUpgradeNeedsMemoryOnEveryReplica_extended(t *testing.T) {
	onEngines(t, func(t *testing.T, name string) {
		c, _ := newFullCluster(t, name, newKV, 12, 12, 7)
		_, err := c.nodes[0].Upgrade(t.Context(), "kv", "plugin:kv@2", service.UpgradeOptions{})
		if !errors.Is(err, engine.ErrNoRoom) || !strings.Contains(err.Error(), "n3 has too little memory") {
			t.Errorf("got %v", err)
		}
		c.heaps[2].limit.Store(12 << 20) // two copies fit, but not the three of a rehearsal
		rep, err := c.nodes[0].Upgrade(t.Context(), "kv", "plugin:kv@2", service.UpgradeOptions{DryRun: true})
		c.must(err)
		if !strings.Contains(fmt.Sprint(rep.Trial.Differences), "no command was executed again") {
			t.Errorf("the dry run reports %+v", rep.Trial)
		}
		_, err = c.nodes[0].Upgrade(t.Context(), "kv", "plugin:kv@2", service.UpgradeOptions{})
		c.must(err)
		c.awaitWell()
	})
}
