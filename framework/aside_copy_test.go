package framework_test

import (
	"bytes"
	"context"
	"io"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/server"
	"github.com/diarchy/diarchy/storage/memfs"
)

// gradual takes its memory while it reads a snapshot, at 100 kB a second. It is loading for a moment longer,
// so that its node sees it do so with all of the state.
type gradual struct{ *weighed }

func (m gradual) Restore(ctx context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	var all bytes.Buffer
	for ; ; time.Sleep(100 * time.Millisecond) {
		if _, err := io.CopyN(&all, r, 10_000); err == io.EOF {
			defer time.Sleep(300 * time.Millisecond)
			return m.weighed.Restore(ctx, info, &all)
		} else if err != nil {
			return err
		}
		m.hold(int64(all.Len()))
	}
}

// snapshotAndStop stops all nodes, once each has a snapshot of the present state.
func (c *tightCluster) snapshotAndStop() {
	for i, n := range c.nodes {
		if !c.status(i).Machine.Aside {
			_, err := n.TakeSnapshot(c.t.Context(), "kv")
			c.must(err)
		}
	}
	time.Sleep(time.Minute)
	for _, m := range c.rig.Running() {
		c.rig.Stop(m)
	}
}

// startAgain starts nodes with gradual machines, and lets a minute pass.
func (c *tightCluster) startAgain(nodes ...int) {
	for _, i := range nodes {
		c.confs[i].Machines = func(string, string) (fsm.Factory, error) {
			return func(context.Context) (fsm.Machine, error) {
				return gradual{&weighed{Machine: kv.New(), heap: c.heaps[i]}}, nil
			}, nil
		}
		c.nodes[i] = c.rig.Serve(c.confs[i], server.Config{}).Node
	}
	time.Sleep(time.Minute)
}

func TestRestartWithAStateThatFillsNodes_long(t *testing.T) {
	for name, r := range map[string]struct{ small, first, then []int }{
		"the small node alone":   {[]int{2}, []int{2}, []int{0, 1}},
		"the small node and all": {[]int{2}, []int{2, 0, 1}, nil},
		"equal nodes":            {[]int{0, 1, 2}, []int{0, 1, 2}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			onEngines(t, func(t *testing.T, engineName string) {
				c := newTightCluster(t, engineName, 3, newKV)
				c.lead(0)
				for _, i := range r.small {
					c.heaps[i].limit.Store(1e6)
				}
				time.Sleep(3 * time.Second)
				shrink, _ := c.grow(200)
				c.snapshotAndStop()
				c.startAgain(r.first...)
				c.startAgain(r.then...)
				for i := range c.nodes {
					if m := c.status(i).Machine; m.Aside != (len(r.small) == 1 && i == 2) {
						t.Errorf("the machine on n%d: %+v", i+1, m)
					}
				}
				c.must(c.propose(shrink))
				c.awaitWell()
			})
		})
	}
}

func TestRestartOfALeaderWithoutMemory_extended(t *testing.T) {
	onEngines(t, func(t *testing.T, name string) {
		for _, nodes := range [][]int{{0}, {0, 1, 2}} {
			c := newTightCluster(t, name, len(nodes), newKV)
			shrink, err := c.grow(100)
			c.must(err)
			c.snapshotAndStop()
			for _, short := range c.short {
				short.Store(true)
			}
			c.startAgain(nodes...)
			c.must(c.propose(shrink))
		}
	})
}

func isStaging(op memfs.Op) bool {
	return op.Kind == memfs.Open && strings.Contains(filepath.ToSlash(op.Name), "/staged/tmp-")
}

func (c *tightCluster) awaitCopy() {
	c.t.Helper()
	eventually.True(c.t, "the state is copied", func() bool { return c.status(2).Snapshot >= c.status(0).Snapshot })
}

func TestCopiesWaitForDiskAndAfterFailures_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := withOneAside(t, "raft", newKV)
		var copies atomic.Int32
		c.disks[2].Hook(func(op memfs.Op) error {
			if !isStaging(op) {
				return nil
			}
			copies.Add(1)
			return syscall.EIO
		})
		c.disks[2].Put("/ballast", make([]byte, 32<<20))
		c.disks[2].Space(2 << 20)
		time.Sleep(5 * time.Second)
		_, err := c.nodes[0].TakeSnapshot(t.Context(), "kv")
		c.must(err)
		if time.Sleep(time.Minute); copies.Load() != 0 {
			t.Errorf("%d copies to a disk without room", copies.Swap(0))
		}
		c.disks[2].Space(-1)
		if time.Sleep(2 * time.Minute); copies.Load() < 2 || copies.Load() > 7 {
			t.Errorf("%d copies have failed", copies.Load())
		}
		c.disks[2].Hook(nil)
		time.Sleep(2 * time.Minute)
		c.awaitCopy()
	})
}

func TestCopiesPruneThePayloadsOfRestores(t *testing.T) {
	onEngines(t, func(t *testing.T, name string) {
		c := withOneAside(t, name, newKV)
		var dir atomic.Value
		c.disks[2].Hook(func(op memfs.Op) error {
			if isStaging(op) {
				dir.Store(filepath.Dir(op.Name))
			}
			return nil
		})
		for range 5 {
			var backup bytes.Buffer
			_, err := c.nodes[0].Backup(t.Context(), "kv", &backup)
			c.must(err)
			_, err = c.nodes[0].Restore(t.Context(), "kv", &backup, service.RestoreOptions{})
			c.must(err)
			c.awaitPut(nil)
		}
		_, err := c.nodes[0].TakeSnapshot(t.Context(), "kv")
		c.must(err)
		c.awaitCopy()
		synctest.Wait()
		if files, err := c.disks[2].ReadDir(dir.Load().(string)); err != nil || len(files) != 2 {
			t.Errorf("%d payloads, want 2: %v", len(files), err)
		}
		c.short[2].Store(false)
		c.awaitWell()
	})
}
