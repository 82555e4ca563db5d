package framework

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/system/race"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/residue"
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

// savedAdder is an adder with snapshots.
type savedAdder struct{ adder }

func (a *savedAdder) Snapshot(context.Context) (fsm.Snapshot, error) { return fsm.SnapshotJSON(a.sum) }

func (a *savedAdder) Restore(_ context.Context, _ fsm.SnapshotInfo, r io.Reader) (err error) {
	a.sum, err = fsm.RestoreJSON[byte](r)
	return err
}

func withSavedAdders(c *NodeConfig) {
	c.Machines = func(string, string) (fsm.Factory, error) {
		return func(context.Context) (fsm.Machine, error) { return new(savedAdder), nil }, nil
	}
}

func TestDestroyedGroupLeavesTheSharedLog(t *testing.T) {
	const secret = "\x00ines.7Qx@example.org" // as a command, it adds 0
	dir, disk := withoutRealFiles(t), memfs.New()
	expectErased := func(n memoryNode, disk *memfs.FS, when string) {
		time.Sleep(2 * time.Minute) // virtual
		if left, err := residue.Find(disk, dir, secret); err != nil || len(left) > 0 {
			n.t.Errorf("%s: left in %v, %v", when, left, err)
		}
		if sum := n.addTo(1, 0); sum != busyRounds {
			n.t.Errorf("%s: another group has the sum %d, want %d", when, sum, busyRounds)
		}
	}
	destroy := func(n memoryNode, group string) {
		n.must("destroy", func(ctx context.Context) error { return n.DestroyGroup(ctx, group, group) })
		time.Sleep(5 * time.Second)
	}
	var cut *memfs.FS
	runOn(t, disk, dir, "vsr", func(n memoryNode) {
		n.form()
		n.keepBusy()
		destroy(n, "g4") // so the next erasure has to wait
		for range busyRounds {
			for g := range busyGroups - 1 {
				n.addTo(g, 0)
			}
		}
		n.must("add", func(ctx context.Context) error {
			_, err := n.Propose(ctx, "g0", service.Command{Data: []byte(secret)})
			return err
		})
		destroy(n, "g0")
		cut = disk.Crash(rand.New(rand.NewPCG(1, 1)))
		if held, _ := residue.Find(cut, filepath.Join(dir, "shared-log"), secret); len(held) == 0 {
			n.t.Fatal("the command is not in the shared log")
		}
		expectErased(n, disk, "on the running node")
	})
	runOn(t, cut, dir, "vsr", func(n memoryNode) { expectErased(n, cut, "after a power cut before the erasure") })
}

// A power cut follows each step of a purge that syncs or removes something, while the shared log has the newest writes of
// other groups too.
func TestPowerCutAtEveryStepOfAPurge_extended(t *testing.T) {
	const secret = "\x00ines.7Qx@example.org" // as a command, it adds 0
	for name := range realEngines {
		t.Run(name, func(t *testing.T) {
			dir, disk := withoutRealFiles(t), memfs.New()
			expectPurged := func(n memoryNode, disk *memfs.FS) {
				n.must("purge", func(ctx context.Context) error { _, err := n.Purge(ctx, "g0", false); return err })
				if left, err := residue.Find(disk.Crash(rand.New(rand.NewPCG(1, 1))), dir, secret); err != nil || len(left) > 0 {
					n.t.Fatalf("left in %v, %v", left, err)
				}
			}
			var mu sync.Mutex
			var cuts []*memfs.FS
			runOn(t, disk, dir, name, func(n memoryNode) {
				n.form()
				n.keepBusy()
				n.must("add", func(ctx context.Context) error {
					_, err := n.Propose(ctx, "g0", service.Command{Data: []byte(secret)})
					return err
				})
				if held, _ := residue.Find(disk, filepath.Join(dir, "shared-log"), secret); len(held) == 0 {
					n.t.Fatal("the command is not in the shared log")
				}
				disk.Hook(func(op memfs.Op) error {
					if op.Kind == memfs.Remove || op.Kind == memfs.SyncDir || op.Kind == memfs.Sync && strings.Contains(op.Name, "shared-log") {
						mu.Lock()
						defer mu.Unlock()
						cuts = append(cuts, disk.Crash(rand.New(rand.NewPCG(uint64(len(cuts)), 1))))
					}
					return nil
				})
				expectPurged(n, disk)
				disk.Hook(nil)
				writes := n.sharedLog.Stats().Writes
				if n.expectBusySums("after the purge"); n.sharedLog.Stats().Writes == writes {
					t.Error("the shared log stays out of use")
				}
			}, withSavedAdders)
			for i, cut := range cuts {
				if race.Enabled && i%8 != 0 {
					continue
				}
				runOn(t, cut, dir, name, func(n memoryNode) {
					eventually.NoError(n.t, "the group serves", func() error { // the end of a switch may cost a command its result
						_, err := n.Propose(n.t.Context(), "g0", service.Command{Data: number(0)})
						return err
					})
					n.expectBusySums(fmt.Sprint("after power cut ", i))
					if i%4 == 0 {
						expectPurged(n, cut)
					}
				}, withSavedAdders)
			}
		})
	}
}
