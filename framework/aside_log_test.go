package framework_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/server"
)

// smallDisk is the free space that these tests give n3.
const smallDisk = 4 << 20

// withSmallDisk returns a cluster in which n1 leads "kv", and n3 follows with a small disk.
func withSmallDisk(t *testing.T, engineName string) *tightCluster {
	c := newTightCluster(t, engineName, 3, newKV)
	c.lead(0)
	c.disks[2].Space(smallDisk)
	time.Sleep(3 * time.Second)
	return c
}

// fillUntil adds values that cannot be compressed, and returns a command that deletes them.
func (c *tightCluster) fillUntil(enough func(bytes int) bool) (shrink []byte) {
	c.t.Helper()
	random, value := rand.NewChaCha8([32]byte{}), make([]byte, 15<<10)
	var undo kv.Txn
	for i := 0; !enough(i * len(value)); i++ {
		if i*len(value) > 4*smallDisk {
			c.t.Fatalf("%d values are not enough; the small node: %+v", i, c.status(2))
		}
		_, _ = random.Read(value)
		c.must(c.propose(kv.Put(fmt.Sprint(i), value, 0)))
		undo.Then = append(undo.Then, kv.Delete(fmt.Sprint(i)))
		time.Sleep(20 * time.Millisecond)
	}
	return undo.Command()
}

func (c *tightCluster) ids(nodes ...int) (ids []engine.NodeID) {
	for _, i := range nodes {
		ids = append(ids, c.nodes[i].Self().ID)
	}
	return ids
}

func (c *tightCluster) dataDir(i int) string { return filepath.Join(c.rig.Dir, c.confs[i].Name) }

func (c *tightCluster) freeDisk(i int) uint64 {
	free, _, _ := c.disks[i].Free(c.dataDir(i))
	return free
}

// leftByLogs is the free space with that of the snapshots. A replica takes one at the beginning of a shortage if it
// happens to fit, and the reserve is for that.
func (c *tightCluster) leftByLogs(i int) uint64 {
	left := c.freeDisk(i)
	for dirs := []string{c.dataDir(i)}; len(dirs) > 0; dirs = dirs[1:] {
		entries, _ := c.disks[i].List(dirs[0])
		for _, e := range entries {
			if info, err := e.Info(); e.IsDir() {
				dirs = append(dirs, filepath.Join(dirs[0], e.Name()))
			} else if err == nil && filepath.Ext(e.Name()) == ".snap" {
				left += uint64(info.Size())
			}
		}
	}
	return left
}

func (c *tightCluster) logStandsAside() bool { return c.status(2).Warning == health.WarningLogAside }

func TestStateOutgrowsOneDisk_extended(t *testing.T) {
	onEngines(t, func(t *testing.T, name string) {
		c := withSmallDisk(t, name)
		_, err := c.nodes[0].Ensure(t.Context(), service.GroupSpec{Name: "alone", Engine: name, Machine: "builtin:kv", Replicas: 1, Nodes: c.ids(2)})
		c.must(err)
		shrink := c.fillUntil(func(bytes int) bool { return bytes > 3*smallDisk/2 })
		time.Sleep(30 * time.Second)
		if got := c.problems(); !slices.Contains(got, "stands-aside") || c.leftByLogs(2) < smallDisk/8 {
			t.Fatalf("the logs have left %d bytes; problems: %v", c.leftByLogs(2), got)
		}

		c.rig.Stop(c.rig.Running()[2])
		c.nodes[2] = c.rig.Serve(c.confs[2], server.Config{}).Node
		if time.Sleep(30 * time.Second); !c.logStandsAside() || c.leftByLogs(2) < smallDisk/8 {
			t.Fatalf("after a restart the logs have left %d bytes: %+v", c.leftByLogs(2), c.status(2))
		}

		c.must(c.propose(shrink))
		c.awaitWell()
		eventually.NoError(t, "the other group", func() error {
			_, err := c.nodes[0].Propose(t.Context(), "alone", service.Command{Data: kv.Put("k", nil, 0)})
			return err
		})
	})
}

func TestLogThatCatchesUpStopsAtTheReserve_extended(t *testing.T) {
	onEngines(t, func(t *testing.T, name string) {
		c := withSmallDisk(t, name)
		c.disks[2].Space(3 * smallDisk) // a log that catches up takes large batches, and large files
		heal := c.rig.Cut([]string{"n3"}, []string{"n1", "n2"})
		shrink := c.fillUntil(func(bytes int) bool { return bytes > 7*smallDisk/2 })
		heal()
		eventually.True(t, "the log stands aside", c.logStandsAside)
		time.Sleep(10 * time.Second)
		c.must(c.propose(shrink))
		c.awaitWell()
	})
}

func TestLogComesBackWhenItsGroupNeedsIt_extended(t *testing.T) {
	onEngines(t, func(t *testing.T, name string) {
		c := withSmallDisk(t, name)
		shrink := c.fillUntil(func(int) bool { time.Sleep(100 * time.Millisecond); return c.logStandsAside() })
		c.awaitPut(nil)
		time.Sleep(5 * time.Second) // now it is behind
		c.rig.Stop(c.rig.Running()[1])
		eventually.NoError(t, "a delete", func() error {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			_, err := c.nodes[0].Propose(ctx, "kv", service.Command{Data: shrink})
			return err
		})
	})
}

func TestMovedReplicaIsDeletedInAShortage_extended(t *testing.T) {
	onEngines(t, func(t *testing.T, name string) {
		c := newTightCluster(t, name, 4, newKV)
		ctx, n := t.Context(), c.nodes[0]
		moved, err := n.Ensure(ctx, service.GroupSpec{Name: "moved", Engine: name, Machine: "builtin:kv", Replicas: 3, Nodes: c.ids(0, 1, 2)})
		c.must(err)
		eventually.NoError(t, "the move", func() error { return n.Replace(ctx, "moved", "n3", "n4", false) })
		eventually.NoError(t, "a removal", func() error {
			return n.ChangeMembership(ctx, "kv", service.ChangeRequest{Op: engine.Remove, Node: "n3"})
		})
		shrunk, err := n.GroupStatus(ctx, "kv")
		c.must(err)
		expect := func(when string, want ...bool) {
			t.Helper()
			time.Sleep(30 * time.Second)
			for i, g := range []service.GroupInfo{moved, shrunk.GroupInfo} {
				all, err := c.disks[2].List(filepath.Join(c.dataDir(2), "groups"))
				c.must(err)
				if has := strings.Contains(fmt.Sprint(all), g.ID.String()); has != want[i] {
					t.Errorf("%s, n3 has files of %s: %t", when, g.Name, has)
				}
			}
		}
		expect("with room", true, true)
		heal := c.rig.Cut([]string{"n4"}, []string{"n1", "n2", "n3"})
		c.disks[2].Space(0)
		expect("without the replacement", true, true)
		heal()
		expect("in the end", false, true)

		c.disks[2].Space(-1)
		eventually.NoError(t, "the move back", func() error { return n.Replace(ctx, "moved", "n4", "n3", false) })
	})
}

// expectNoSnapshotIsFetched watches n3, which needs a snapshot that cannot fit.
func (c *tightCluster) expectNoSnapshotIsFetched() {
	c.t.Helper()
	time.Sleep(15 * time.Second)
	before := c.freeDisk(2)
	for range 600 {
		if time.Sleep(50 * time.Millisecond); !c.logStandsAside() || c.freeDisk(2) < before/2 {
			c.t.Fatalf("%d of %d bytes are still free: %+v", c.freeDisk(2), before, c.status(2))
		}
	}
}

// dropLog makes the given nodes take snapshots until a replica that is behind needs one.
func (c *tightCluster) dropLog(nodes ...int) {
	c.t.Helper()
	for range 2 {
		for range 130 {
			c.awaitPut(nil)
		}
		for _, i := range nodes {
			_, err := c.nodes[i].TakeSnapshot(c.t.Context(), "kv")
			c.must(err)
		}
	}
}

func TestSnapshotThatCannotFitIsNotFetched_extended(t *testing.T) {
	for cause, letLogGoOn := range map[string]func(*tightCluster){
		"the group needs the replica for a while": func(c *tightCluster) {
			c.rig.Stop(c.rig.Running()[1])
			time.Sleep(10 * time.Second)
			c.nodes[1] = c.rig.Serve(c.confs[1], server.Config{}).Node
		},
		"the disk grows, but too little": func(c *tightCluster) { c.disks[2].Space(7 * smallDisk / 4) },
	} {
		t.Run(cause, func(t *testing.T) {
			onEngines(t, func(t *testing.T, name string) {
				c := withSmallDisk(t, name)
				shrink := c.fillUntil(func(bytes int) bool { return bytes > 5*smallDisk/2 })
				c.dropLog(0, 1)
				letLogGoOn(c)
				c.expectNoSnapshotIsFetched()
				c.must(c.propose(shrink))
				c.awaitWell()
			})
		})
	}
}

func TestOlderSnapshotMakesRoomForANewOne_extended(t *testing.T) {
	onEngines(t, func(t *testing.T, name string) {
		c := newTightCluster(t, name, 3, newKV)
		c.lead(0)
		c.putRandom(1, 20)
		var shrink []byte
		for range 2 {
			shrink = c.fillUntil(func(bytes int) bool { return bytes > smallDisk })
			_, err := c.nodes[2].TakeSnapshot(t.Context(), "kv")
			c.must(err)
		}
		c.must(c.propose(shrink))
		time.Sleep(time.Minute) // the log's unused files go
		state := c.status(2).Usage.Size
		c.disks[2].Space(state / 2)
		eventually.True(t, "the old snapshots are gone", func() bool { time.Sleep(time.Second); return c.freeDisk(2) > 2*smallDisk })

		c.rig.Stop(c.rig.Running()[2])
		c.nodes[2] = c.rig.Serve(c.confs[2], server.Config{}).Node
		c.awaitPut(nil)
		c.awaitWell()
	})
}
