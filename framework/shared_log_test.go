package framework

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/storage/memfs"
)

const (
	busyGroups = 5
	busyRounds = 4
)

func (n memoryNode) addTo(group int, x byte) (sum byte) {
	n.must("add", func(ctx context.Context) error {
		r, err := n.Propose(ctx, fmt.Sprint("g", group), service.Command{Data: number(x)})
		if err == nil {
			sum = total(r)
		}
		return err
	})
	return sum
}

// keepBusy creates several groups, and adds 1 to each in every round.
func (n memoryNode) keepBusy() {
	for g := range busyGroups {
		n.must("create", func(ctx context.Context) error {
			_, err := n.Ensure(ctx, service.GroupSpec{Name: fmt.Sprint("g", g), Engine: n.cfg.SystemEngine, Machine: "builtin:sum", Replicas: 1})
			return err
		})
	}
	for range busyRounds {
		for g := range busyGroups {
			n.addTo(g, 1)
		}
		time.Sleep(300 * time.Millisecond)
	}
}

func (n memoryNode) expectBusySums(when string) {
	for g := range busyGroups {
		if sum := n.addTo(g, 0); sum != busyRounds {
			n.t.Errorf("%s: group %d has the sum %d, want %d", when, g, sum, busyRounds)
		}
	}
}

func TestPowerCutWithASharedLog(t *testing.T) {
	for name := range realEngines {
		t.Run(name, func(t *testing.T) {
			dir, disk := withoutRealFiles(t), memfs.New()
			head := filepath.Join(dir, "shared-log.head")
			var cut *memfs.FS
			runOn(t, disk, dir, name, func(n memoryNode) {
				n.form()
				n.keepBusy()
				if s := n.sharedLog.Stats(); s.Writes < busyGroups || s.Checkpoints > 0 {
					t.Fatalf("the newest writes should be only in the shared log: %+v", s)
				}
				cut = disk.Crash(rand.New(rand.NewPCG(1, 1)))
			})
			if disk.Bytes(head) != nil {
				t.Error("a clean stop has left the shared log")
			}
			runOn(t, disk, dir, name, func(n memoryNode) { n.expectBusySums("after a clean stop") })
			runOn(t, cut.Clone(), dir, name, func(n memoryNode) { n.expectBusySums("after a power cut") })

			recovered := cut.Clone()
			id, _ := LoadNodeIDOn(recovered, dir)
			err := RecoverGroup(t.Context(), RecoverConfig{DataDir: dir, FS: recovered, Group: "g2", Peers: []engine.NodeID{id}, AcceptLoss: true, Engines: realEngines})
			if err != nil {
				t.Fatal(err)
			}
			runOn(t, recovered, dir, name, func(n memoryNode) { n.expectBusySums("after a recovery") })

			if err := cut.Remove(head); err != nil {
				t.Fatal(err)
			}
			runOn(t, cut, dir, name, func(n memoryNode) {
				n.settle()
				r := n.replicas.All().ByName["g2"]
				if err := r.Failure(); !engine.IsBeyondRepair(err) {
					t.Errorf("without the shared log, the only replica of a group says: %v", err)
				}
			})
		})
	}
}

func TestSharedLogNeedsItsLevel(t *testing.T) {
	dir, disk := withoutRealFiles(t), memfs.New()
	runOn(t, disk, dir, "vsr", func(n memoryNode) {
		ids := []engine.NodeID{n.ID()}
		n.must("form", func(ctx context.Context) error {
			return n.identity.Adopt(ctx, catalogue.ClusterID(ids), ids, level.SharedLog-1)
		})
		n.must("register", n.AwaitRegistered)
		n.keepBusy()
		if s := n.sharedLog.Stats(); s.Writes > 0 || n.identity.Level() >= level.SharedLog {
			t.Errorf("at level %d: %+v", n.identity.Level(), s)
		}
	}, func(c *NodeConfig) { c.ManualUpgrade = true })
}
