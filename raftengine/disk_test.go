package raftengine

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/raftengine/internal/snapstore"
	"github.com/diarchy/diarchy/storage"
	"github.com/hashicorp/raft"
)

// When a leader's disk hangs, the other replicas elect a new leader. The old leader reports the
// hung disk, but does not report any write as failed. When the disk works again, the old leader
// becomes a follower.
func TestLeaderWithAHungDisk(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		old := c.Leader()
		old.Write("before")
		term := old.E.Status().Term
		release := old.disk.hang()
		since := time.Now()
		stuck := old.Send("stuck")[0]
		time.Sleep(time.Millisecond)
		waiting := old.Send("waiting")[0] // has to wait for the hung disk
		if o := old.Outcome(stuck); !errors.Is(o.Err, engine.ErrMaybe) {
			t.Errorf("the write in progress: %v, want ErrMaybe", o.Err)
		}
		if o := old.Outcome(waiting); o.Err == nil {
			t.Error("the write after it was committed")
		}
		if d := time.Since(since); d < defaultStallAfter || d > defaultStallAfter+time.Second {
			t.Errorf("answered after %v, want %v", d, defaultStallAfter)
		}
		s := old.E.Status()
		if s.Role == engine.RoleLeader || !strings.Contains(s.Warning, "storage") {
			t.Errorf("while the disk hangs: %v, warning %q", s.Role, s.Warning)
		}
		refused := old.Outcome(old.Send("later")[0])
		if !errors.Is(refused.Err, engine.ErrNotLeader) || !strings.Contains(refused.Err.Error(), "storage") {
			t.Errorf("a proposal while the disk hangs: %v", refused.Err)
		}
		if _, err := old.E.ReadIndex(old.ctx(time.Second)); !errors.Is(err, engine.ErrNotLeader) {
			t.Errorf("a read while the disk hangs: %v", err)
		}
		now := c.Leader(c.Others(old)...)
		last := now.Write("after")
		time.Sleep(30 * time.Second)
		if s := now.E.Status(); s.Role != engine.RoleLeader || s.Term != term+1 {
			t.Errorf("30 s later: %v in term %d, elected in %d", s.Role, s.Term, term+1)
		}
		release()
		old.Host.UntilThrough(last)
		if s := old.E.Status(); s.Warning != "" || s.Leader != now.ID {
			t.Errorf("after the disk works again: warning %q, leader %s", s.Warning, s.Leader)
		}
		if got := old.Host.Data(); slices.Contains(got, "waiting") || !slices.Contains(got, "after") {
			t.Errorf("it holds %v", got)
		}
		if n := old.E.store.watch.count(); n != 1 {
			t.Errorf("%d stalls counted", n)
		}
	})
}

// Without this engine's checks, hashicorp/raft keeps a leader whose disk hangs, because
// heartbeats do not wait for the disk. If this test fails, raft was fixed, and the engine may
// no longer need its checks.
func TestRaftKeepsALeaderWithAHungDisk(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory()
		for _, n := range c.Nodes {
			n.Config.StallAfter = time.Hour
		}
		c.Start()
		old := c.Leader()
		release := old.disk.hang()
		old.Send("stuck")
		time.Sleep(30 * time.Second)
		for _, n := range c.Others(old) {
			if s := n.E.Status(); s.Leader != old.ID {
				t.Errorf("%s follows %q, not %s", n.ID, s.Leader, old.ID)
			}
		}
		release()
		c.Leader()
	})
}

func TestFollowerWithAHungDiskDoesNotCampaign(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		l := c.Leader()
		f := c.Others(l)[0]
		term := l.E.Status().Term
		release := f.disk.hang()
		l.Write("a")
		time.Sleep(time.Minute)
		if s := f.E.Status(); s.Warning == "" || s.Role == engine.RoleCandidate {
			t.Errorf("the follower: %v, warning %q", s.Role, s.Warning)
		}
		release()
		f.Host.UntilThrough(l.Write("b"))
		if s := l.E.Status(); s.Role != engine.RoleLeader || s.Term != term {
			t.Errorf("the leader: %v in term %d, was in %d", s.Role, s.Term, term)
		}
	})
}

func TestFailedDiskStopsTheReplica(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		old := c.Leader()
		old.disk.fail("StoreLogs")
		changed := old.E.Changed()
		if o := old.Outcome(old.Send("x")[0]); engine.HappenedOf(o.Err) != engine.Maybe {
			t.Errorf("the write: %v", o.Err)
		}
		<-changed
		c.Until("it has stopped", func() bool { return old.E.Status().Role == engine.RoleStopped })
		s := old.E.Status()
		if s.Err == nil || !strings.Contains(s.Err.Error(), "no space left") {
			t.Errorf("the reason given: %v", s.Err)
		}
		o := old.Outcome(old.Send("y")[0])
		if !errors.Is(o.Err, engine.ErrStopped) || !strings.Contains(o.Err.Error(), "no space left") {
			t.Errorf("a later proposal: %v", o.Err)
		}
		if _, err := old.E.ReadIndex(context.Background()); !errors.Is(err, engine.ErrStopped) {
			t.Errorf("a read: %v", err)
		}
		for _, err := range []error{
			old.E.Change(context.Background(), engine.Change{Op: engine.Remove, Node: old.ID}, 0),
			old.E.Transfer(context.Background(), ""),
			old.E.Snapshot(context.Background(), 1, text("")),
		} {
			if !errors.Is(err, engine.ErrStopped) {
				t.Errorf("a call: %v", err)
			}
		}
		now := c.Leader(c.Others(old)...)
		now.Write("after")
	})
}

// raft panics if it cannot store its term or read a committed entry. The process must survive
// both failures, since it may host other groups.
func TestDiskFailureDoesNotPanic(t *testing.T) {
	for _, call := range []string{"SetUint64", "GetLog"} {
		t.Run(call, func(t *testing.T) {
			bubble(t, 3, func(t *testing.T, c *cluster) {
				c.inMemory().Start()
				old := c.Leader()
				old.Write("a")
				f := c.Others(old)[0]
				if call == "GetLog" {
					f.Cut()
					old.Write("b")
					// Shrink the cache to one entry, so that entries are read from the disk.
					cache := f.E.store.cache
					cache.mu.Lock()
					cache.empty()
					cache.ring = make([]*raft.Log, 1)
					cache.mu.Unlock()
				}
				f.disk.fail(call)
				f.Heal()
				old.Cut() // so that the others begin a new term
				old.Send(numbered("x", 50)...)
				if call == "GetLog" {
					old.Heal()
				}
				c.Until("it has stopped", func() bool { return f.E.Status().Role == engine.RoleStopped })
				if s := f.E.Status(); s.Err == nil || !strings.Contains(s.Err.Error(), "injected") {
					t.Errorf("the reason given: %v", s.Err)
				}
				old.Heal()
				c.Leader(c.Others(f)...).Write("goes on")
			})
		})
	}
}

func TestCloseWhileTheDiskHangs(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		n := c.Leader()
		release := n.disk.hang()
		ref := n.Send("stuck")[0]
		time.Sleep(time.Second)
		if err := n.E.Close(n.ctx(time.Second)); err == nil || !strings.Contains(err.Error(), "storage") {
			t.Errorf("Close: %v", err)
		}
		if o := n.Outcome(ref); engine.HappenedOf(o.Err) != engine.Maybe {
			t.Errorf("the write: %v", o.Err)
		}
		release()
		<-n.E.Done()
		if err := n.E.Close(n.ctx(time.Second)); err != nil {
			t.Errorf("Close once more: %v", err)
		}
	})
}

// Close with a context that has already ended still releases everything.
func TestCloseWithAnEndedContext(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.Start()
		l := c.Leader()
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		if err := l.E.Close(ctx); err != nil {
			t.Error(err)
		}
		_ = l.Streams.Close()
		l.Start()
		c.Leader()
	})
}

func TestTwoReplicasInOneDirectory(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		c.Start()
		_, err := directoryOf(&c.Nodes[0].Config).lock("other")
		if err == nil || !strings.Contains(err.Error(), "node n1") {
			t.Errorf("a second start: %v, want an error that names the first node", err)
		}
	})
}

func TestDamagedSnapshotLosesNothing(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		c.option(trailingLogsOption, "0").Start()
		n := c.Leader()
		n.Write("a")
		first := n.Snapshot("first")
		n.Write("b")
		n.Snapshot("second")
		n.Write("c")
		damageNewest(t, n)
		if _, _, err := n.E.OpenSnapshot(); err == nil {
			t.Error("the damage was not found")
		}
		if at, r, err := n.E.OpenSnapshot(); err != nil || at != first {
			t.Errorf("the previous snapshot: %d, %v", at, err)
		} else {
			_ = r.Close()
		}
		n.Stop()
		n.Start()
		c.Leader()
		if !slices.Equal(n.Host.Installs(), []engine.Position{first}) {
			t.Errorf("it restarted from snapshot %v, want %d", n.Host.Installs(), first)
		}
		if got := n.Host.Data(); !slices.Equal(got, []string{"b", "c"}) {
			t.Errorf("after the restart it received %v", got)
		}
	})
}

func damageNewest(t *testing.T, n *node) {
	t.Helper()
	all := n.E.snaps.Intact()
	path := filepath.Join(n.Config.Dir, snapstore.Dir, all[0].ID, "state.bin")
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	data[0] ^= 1
	if err := os.WriteFile(path, data, 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestLogWithoutItsSnapshotIsRefused(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		c.option(trailingLogsOption, "0").option(logStoreOption, storeWAL).Start()
		n := c.Leader()
		for _, s := range []string{"a", "b", "c"} {
			n.Write(s)
			n.Snapshot(s)
		}
		n.Stop()
		if err := os.RemoveAll(filepath.Join(n.Config.Dir, snapstore.Dir)); err != nil {
			t.Fatal(err)
		}
		if err := n.TryStart(); err == nil || !strings.Contains(err.Error(), "restore a backup") {
			t.Errorf("start: %v", err)
		}
	})
}

func TestAnotherLogStoreIsRefused(t *testing.T) {
	for _, order := range [][2]string{{storeWAL, storeBolt}, {storeBolt, storeWAL}} {
		bubble(t, 1, func(t *testing.T, c *cluster) {
			c.option(logStoreOption, order[0]).Start()
			n := c.Leader()
			n.Stop()
			c.option(logStoreOption, order[1])
			if err := n.TryStart(); err == nil || !strings.Contains(err.Error(), order[0]) {
				t.Errorf("from %s to %s: %v", order[0], order[1], err)
			}
		})
	}
}

func TestCrashDuringBootstrap(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		n := c.Nodes[0]
		n.disk = &faultyBackend{}
		n.hooks.backend = func(b backend) backend {
			n.disk = &faultyBackend{backend: b}
			n.disk.fail("StoreLogs")
			return n.disk
		}
		if err := n.TryStart(); err == nil {
			t.Fatal("it started without a log")
		}
		n.hooks.backend = nil
		n.Start()
		c.Leader().Write("a")
	})
}

// raft computes its own checksum of a snapshot from the state only. So raft would not notice a
// flipped byte in meta.json that changes the membership or the snapshot's index.
func TestDamagedSnapshotMetadata(t *testing.T) {
	for _, part := range []string{`"Index":`, `"ID":"n1"`, `"ConfigurationIndex":`} {
		bubble(t, 1, func(t *testing.T, c *cluster) {
			c.Start()
			n := c.Leader()
			n.Write("a")
			n.Snapshot("first")
			n.Write("b")
			id := n.E.snaps.Intact()[0].ID
			n.Stop()
			path := filepath.Join(n.Config.Dir, snapstore.Dir, id, snapstore.MetaFile)
			b := must(os.ReadFile(path))
			b[strings.Index(string(b), part)+len(part)-1] ^= 1 // the last character of part
			if err := os.WriteFile(path, b, 0o600); err != nil {
				t.Fatal(err)
			}
			n.Start()
			c.Leader().Write("c")
			if got := n.Host.Data(); !slices.Equal(got, []string{"a", "b", "c"}) {
				t.Errorf("with %s damaged it received %v, but the log holds all entries", part, got)
			}
		})
	}
}

// limitedFS is a file system that refuses new data while it is full.
type limitedFS struct {
	storage.FS
	full atomic.Bool
}

type limitedFile struct {
	storage.File
	on *limitedFS
}

func (d *limitedFS) OpenFile(name string, flag int) (storage.File, error) {
	f, err := d.FS.OpenFile(name, flag)
	return &limitedFile{f, d}, err
}

func (f *limitedFile) Preallocate(n int64) error {
	if f.on.full.Load() {
		return syscall.ENOSPC
	}
	return f.File.Preallocate(n)
}

// A replica whose disk is full reports the full disk and stores nothing. The replica
// continues by itself when there is space again.
func TestAFullDisk(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.Start()
		first := c.Leader()
		full := c.Others(first)[0]
		full.Stop()
		disk := &limitedFS{FS: storage.OS}
		full.Config.FS = disk
		full.Start()
		full.Host.UntilThrough(first.Write("before"))
		disk.full.Store(true)
		for range 100 { // more than fits into the preallocated files
			first.Write(strings.Repeat("x", 10_000))
		}
		c.Until("it says that its disk is full", func() bool { return strings.Contains(full.E.Status().Warning, "the disk is full") })
		disk.full.Store(false)
		full.Host.UntilThrough(first.Write("after"))
		if s := full.E.Status(); s.Warning != "" || s.Err != nil {
			t.Errorf("with free space again: %q, %v", s.Warning, s.Err)
		}
	})
}
