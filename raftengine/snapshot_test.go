package raftengine

import (
	"errors"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/testkit/enginerig"
)

func (n *node) payload() (engine.Position, string) {
	n.c.T.Helper()
	at, payload, err := enginerig.ReadSnapshot(n.E)
	if err != nil {
		n.c.T.Fatal(err)
	}
	return at, payload
}

func TestSnapshotAndItsLog(t *testing.T) {
	for _, store := range []string{storeWAL, storeBolt, storeMemory} {
		t.Run(store, func(t *testing.T) {
			bubble(t, 1, func(t *testing.T, c *cluster) {
				if store == storeMemory {
					c.inMemory()
				}
				c.option(logStoreOption, store).option(trailingLogsOption, "5").Start()
				n := c.Leader()
				if _, _, err := n.E.OpenSnapshot(); !errors.Is(err, engine.ErrNoSnapshot) {
					t.Errorf("without a snapshot: %v", err)
				}
				n.Write(numbered("a", 50)...)
				first := n.Snapshot("first")
				if s := n.E.Status(); s.First != 1 || s.Snapshot != first {
					t.Errorf("after the first snapshot: %+v", s)
				}
				n.Write(numbered("b", 50)...)
				second := n.Snapshot("second")
				if at, p := n.payload(); at != second || p != "second" {
					t.Errorf("the newest is %q at %d", p, at)
				}
				// Entries from the older snapshot on are kept, since the newest snapshot may be
				// damaged.
				if s := n.E.Status(); s.First != first || s.Snapshot != second {
					t.Errorf("after the second snapshot at %d: %+v", second, s)
				}
				var gone *engine.CompactedError
				if _, _, err := n.E.Entries(first-1, 1<<20); !errors.As(err, &gone) || gone.Oldest != first {
					t.Errorf("Entries from %d: %v", first-1, err)
				}
				entries, through, err := n.E.Entries(second+1, 1<<20)
				if err != nil || len(entries) != 0 || through != second {
					t.Errorf("Entries from the end: %d, %d, %v", len(entries), through, err)
				}
				entries, _, err = n.E.Entries(first+1, 10)
				if err != nil || len(entries) != 5 || string(entries[0].Data) != "b0" {
					t.Errorf("Entries of 10 bytes: %v, %v", entries, err)
				}
				// A snapshot that is older than the newest one is ignored. A snapshot at a position that
				// the log has not reached is refused.
				if err := n.E.Snapshot(n.ctx(within), first, text("late")); err != nil {
					t.Errorf("a snapshot older than the newest: %v", err)
				}
				if err := n.E.Snapshot(n.ctx(within), second+100, text("early")); !errors.Is(err, engine.ErrInvalid) {
					t.Errorf("a snapshot at a future position: %v", err)
				}
				n.Write("c")
				n.Snapshot("third")
				if s := n.E.Status(); s.First > s.Last-4 {
					t.Errorf("trailing_logs = 5, but %d to %d are kept", s.First, s.Last)
				}
			})
		})
	}
}

type failing struct{ err error }

func (f failing) WriteTo(w io.Writer) (int64, error) {
	n, _ := io.WriteString(w, "half of ")
	return int64(n), f.err
}

func TestFailedSnapshotLeavesNothing(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		c.Start()
		n := c.Leader()
		at := n.Write("a")
		broken := errors.New("the machine is gone")
		if err := n.E.Snapshot(n.ctx(within), at, failing{broken}); !errors.Is(err, broken) {
			t.Errorf("a payload that fails: %v", err)
		}
		ended := n.ctx(0)
		if err := n.E.Snapshot(ended, at, text("x")); !errors.Is(err, ended.Err()) {
			t.Errorf("a context that has ended: %v", err)
		}
		if _, _, err := n.E.OpenSnapshot(); !errors.Is(err, engine.ErrNoSnapshot) {
			t.Errorf("a failed snapshot can be opened: %v", err)
		}
		if s := n.E.Status(); s.Snapshot != 0 || s.First != 1 {
			t.Errorf("status after failed snapshots: %+v", s)
		}
	})
}

// The engine truncates the log without raft's knowledge. If a follower needs entries that the
// leader no longer has, the leader must send its snapshot once, and then the entries after it. A
// restarted or newly elected leader must do the same.
func TestCatchUpBySnapshot(t *testing.T) {
	for _, store := range []string{storeWAL, storeBolt} {
		t.Run(store, func(t *testing.T) {
			bubble(t, 3, func(t *testing.T, c *cluster) {
				c.option(logStoreOption, store).option(trailingLogsOption, "0").Start()
				l := c.Leader()
				f := c.Others(l)[0]
				f.Stop()
				shorten := func() (at engine.Position) {
					for _, s := range []string{"a", "b", "c"} {
						last := l.Write(numbered(s, 100)...)
						for _, n := range c.Nodes {
							if n.E == nil {
								continue
							}
							n.Host.UntilThrough(last)
							at = n.Snapshot("state of " + s)
						}
					}
					return at
				}
				at := shorten()
				f.Start()
				f.Host.UntilThrough(l.Write("after"))
				if got := f.Host.Installs(); !slices.Equal(got, []engine.Position{at}) {
					t.Errorf("installs %v, want one at %d", got, at)
				}
				if _, p := f.payload(); p != "state of c" {
					t.Errorf("it holds %q", p)
				}
				if m := f.E.Status().Membership; m.ID != 1 || len(m.Members) != 3 || !m.Committed {
					t.Errorf("membership from the snapshot: %+v", m)
				}
				// After a restart, each replica can lead and bring a new member up to date.
				c.Close()
				c.Start()
				l = c.Leader()
				l.Write("restarted")
				n := c.add("", nil)
				n.Config.Options, n.Config.Dir = nil, ""
				n.Start()
				for _, op := range []engine.ChangeOp{engine.AddLearner, engine.Promote} {
					if err := l.E.Change(l.ctx(within), engine.Change{Op: op, Node: n.ID}, 0); err != nil {
						t.Fatal(err)
					}
				}
				n.Host.UntilThrough(l.Write("joined"))
				c.Until("the new replica may lead", func() bool { return n.E.Status().Warning == "" })
				if err := l.E.Transfer(l.ctx(within), n.ID); err != nil {
					t.Fatal(err)
				}
				c.Leader(n)
				last := n.Write("led by the new one")
				for _, n := range c.Nodes {
					n.Host.UntilThrough(last)
				}
			})
		})
	}
}

// The log must keep the entry at the newest snapshot's index. The leader needs the term of that
// entry when it sends the next entry. Without the term, raft would send the snapshot again and
// again.
func TestLogKeepsTheEntryAtTheSnapshot(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.option(trailingLogsOption, "0").Start()
		l := c.Leader()
		f := c.Others(l)[0]
		f.Stop()
		for _, s := range []string{"a", "b"} {
			l.Write(numbered(s, 100)...)
			l.Snapshot(s)
		}
		if s := l.E.Status(); s.First > s.Snapshot {
			t.Fatalf("the log begins at %d, the snapshot is at %d", s.First, s.Snapshot)
		}
		f.Start()
		f.Host.Until("an install", func() bool { return len(f.Host.Installs()) > 0 })
		time.Sleep(10 * time.Second)
		synctest.Wait()
		p := l.E.trans.peers
		p.mu.Lock()
		defer p.mu.Unlock()
		if times := p.known["n"+f.E.id[1:]].installedTimes; times != 1 {
			t.Errorf("the snapshot was sent %d times", times)
		}
	})
}

// A snapshot contains the membership in force at its position, not the newest one.
func TestSnapshotContainsItsMembership(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		c.Start()
		n := c.Leader()
		at := n.Write("before")
		for _, id := range []engine.NodeID{"x", "y"} {
			if err := n.E.Change(n.ctx(within), engine.Change{Op: engine.AddLearner, Node: id}, 0); err != nil {
				t.Fatal(err)
			}
		}
		if err := n.E.Snapshot(n.ctx(within), at, text("state")); err != nil {
			t.Fatal(err)
		}
		meta := n.E.snaps.Intact()[0]
		if meta.Index != uint64(at) || len(meta.Configuration.Servers) != 1 || meta.ConfigurationIndex != 1 {
			t.Errorf("the snapshot's metadata: %+v", meta)
		}
		n.Stop()
		n.Start()
		if m := n.E.Status().Membership; len(m.Members) != 3 {
			t.Errorf("after a restart: %+v", m)
		}
	})
}

// The host's first choice stands for the whole log, and has the index 0.
func TestRetainedLogIsKeptWhole(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		c.Nodes[0].Config.Retain = func([]engine.StoredSnapshot) []int { return []int{0} }
		n := c.option(trailingLogsOption, "0").startAndWrite()
		for _, payload := range numbered("state", 3) {
			n.Write("x")
			n.Snapshot(payload)
		}
		if s := n.E.Status(); s.First != 1 {
			t.Errorf("the log begins at %d", s.First)
		}
	})
}
