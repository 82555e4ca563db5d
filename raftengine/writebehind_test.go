package raftengine

import (
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/hashicorp/raft"
)

// A leader counts toward the majority only once its own write is durable. Until then the entry
// is not committed, even if the followers have it.
func TestLeaderCommitsOnlyDurableEntries(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		l := c.Leader()
		before := l.Write("before")
		release := l.disk.hang()
		ref := l.Send("x")[0]
		time.Sleep(defaultStallAfter / 2)
		for _, n := range c.Nodes {
			s := n.E.Status()
			if s.Last <= before {
				t.Errorf("%s did not get the entry while the leader was writing it", n.ID)
			}
			if s.Commit > before || n.Host.Through() > before {
				t.Errorf("%s: committed up to %d, announced up to %d; the leader has written up to %d", n.ID, s.Commit, n.Host.Through(), before)
			}
		}
		release()
		o := l.Outcome(ref)
		if o.Err != nil {
			t.Fatal(o.Err)
		}
		for _, n := range c.Nodes {
			n.Host.UntilThrough(o.Position)
		}
	})
}

// If a leader's background write fails, the proposal's outcome is "may have happened". In
// this test the entry does get committed: the followers have it, and one of them becomes
// the leader.
func TestBackgroundWriteFails(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		old := c.Leader()
		before := old.Write("before")
		old.disk.fail("StoreLogs")
		if o := old.Outcome(old.Send("x")[0]); o.Err == nil {
			t.Error("a failed write is reported as committed")
		}
		now := c.Leader(c.Others(old)...)
		if s := now.E.Status(); s.Last <= before {
			t.Error("the new leader lacks the entry")
		}
		if r := old.E.Status().Role; r != engine.RoleStopped {
			t.Errorf("the replica whose disk failed is %s", r)
		}
		now.Write("after")
	})
}

// While its disk hangs, a replica starts one election after the other, and the new leader keeps
// sending it entries. The goroutines that wait for the disk must not pile up.
func TestRequestsDoNotPileUpWhileTheDiskHangs(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		old := c.Leader()
		release := old.disk.hang()
		old.Send("stuck")
		now := c.Leader(c.Others(old)...)
		time.Sleep(time.Minute)
		before := runtime.NumGoroutine()
		time.Sleep(10 * time.Minute)
		if n := runtime.NumGoroutine() - before; n > 20 {
			t.Errorf("%d more goroutines after ten minutes", n)
		}
		release()
		old.Host.UntilThrough(now.Write("after"))
	})
}

// The second write must not make the entries of the first count as durable.
func TestNoBackgroundWriteFollowsAFailedOne(t *testing.T) {
	disk := &faultyBackend{backend: memoryBackend{raft.NewInmemStore()}}
	s := must(openStore(disk, newStallWatch(time.Hour, func() {}), &configHistory{}))
	defer s.watch.stop()
	disk.fail("StoreLogs")
	_ = s.appendInBackground(entries(1, 1, 1))
	if err := s.appendInBackground(entries(1, 2, 2)); err == nil || s.awaitDurable(1) {
		t.Errorf("error %v, durable up to %d", err, s.durableIndex())
	}
}

func TestDurableEntryDoesNotWaitForTheNextWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &store{writeDone: make(chan struct{})}
		s.firstUnwritten.Store(5)
		if !s.awaitDurable(4) {
			t.Error("entry 4 is not durable")
		}
		go func() {
			synctest.Wait()
			s.firstUnwritten.Store(6) // the next write has begun already
			close(s.writeDone)
		}()
		if !s.awaitDurable(5) {
			t.Error("entry 5 is not durable")
		}
	})
}

func TestWhatIsNotAnnounced(t *testing.T) {
	for name, harm := range map[string]func(e *replica, next uint64){
		"an entry whose write has failed": func(e *replica, next uint64) { e.store.firstUnwritten.Store(next) },
		"an entry that was announced":     func(e *replica, next uint64) { e.fsm.through.Store(next) },
		"an entry after Close":            func(e *replica, _ uint64) { e.fsm.mute() },
	} {
		bubble(t, 1, func(t *testing.T, c *cluster) {
			n := c.settled()
			before := n.E.fsm.through.Load()
			harm(n.E, before+1)
			if n.E.fsm.ApplyBatch(entries(n.E.ledTerm(), before+1, before+1)); uint64(n.Host.Through()) != before {
				t.Errorf("%s is announced", name)
			}
		})
	}
}
