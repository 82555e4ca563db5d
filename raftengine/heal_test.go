package raftengine

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/hashicorp/raft"
)

// flip changes one byte at each place where a replica's files contain the given text.
func flip(t *testing.T, n *node, text string) {
	t.Helper()
	flips := 0
	err := filepath.WalkDir(n.Config.Dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		b, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		for from := 0; ; {
			i := bytes.Index(b[from:], []byte(text))
			if i < 0 {
				break
			}
			b[from+i+len(text)-1] ^= 1
			from, flips = from+i+len(text), flips+1
		}
		return os.WriteFile(path, b, 0o600)
	})
	if err != nil || flips == 0 {
		t.Fatalf("%d places of %q in %s, %v", flips, text, n.Config.Dir, err)
	}
}

// startTogether starts the given replicas in parallel. Without arguments, it starts all replicas
// of the cluster. They start in parallel because a damaged replica cannot start without the others.
func (c *cluster) startTogether(ns ...*node) {
	c.T.Helper()
	if len(ns) == 0 {
		ns = c.Nodes
	}
	done := make(chan error)
	for _, n := range ns {
		go func() { done <- n.TryStart() }()
	}
	for range ns {
		if err := <-done; err != nil {
			c.T.Error(err)
		}
	}
}

// waitForLogEnd waits until each log has saved where it ends.
func waitForLogEnd() { time.Sleep(time.Second) }

// An entry that is damaged on one of three replicas is restored from the others.
func TestDamagedEntriesAreRestored(t *testing.T) {
	for _, store := range []string{storeJournal, storeWAL, storeBolt} {
		t.Run(store, func(t *testing.T) {
			bubble(t, 3, func(t *testing.T, c *cluster) {
				c.option(logStoreOption, store).Start()
				c.Leader().Write("entry-a", "entry-b", "entry-c", "entry-d")
				waitForLogEnd()
				c.Close()
				flip(t, c.Nodes[0], "entry-b")
				c.startTogether()
				last := c.Leader().Write("after")
				for _, n := range c.Nodes {
					n.Host.UntilThrough(last)
					if got, want := n.Host.Data(), []string{"entry-a", "entry-b", "entry-c", "entry-d", "after"}; !slices.Equal(got, want) {
						t.Errorf("%s received %v", n.ID, got)
					}
				}
			})
		})
	}
}

// Each replica has lost a different entry. They repair each other before there is a leader.
func TestReplicasRepairEachOther(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.Start()
		c.Leader().Write("entry-a", "entry-b", "entry-c", "entry-d")
		waitForLogEnd()
		c.Close()
		for i, text := range []string{"entry-a", "entry-b", "entry-c"} {
			flip(t, c.Nodes[i], text)
		}
		c.startTogether()
		last := c.Leader().Write("after")
		for _, n := range c.Nodes {
			n.Host.UntilThrough(last)
			if got := n.Host.Data(); len(got) != 5 {
				t.Errorf("%s received %v", n.ID, got)
			}
		}
	})
}

// Two of three replicas acknowledged the newest entry. One of them loses it and the other is
// stopped. No replica may lead without that entry.
func TestNoLeaderWithoutAnAcknowledgedEntry(t *testing.T) {
	for _, store := range []string{storeJournal, storeWAL, storeBolt} {
		t.Run(store, func(t *testing.T) {
			bubble(t, 3, func(t *testing.T, c *cluster) {
				c.option(logStoreOption, store).Start()
				l := c.Leader()
				l.Write("before")
				behind, damaged := c.Others(l)[0], c.Others(l)[1]
				behind.Stop()
				l.Write("entry-last")
				waitForLogEnd()
				l.Stop()
				damaged.Stop()
				flip(t, damaged, "entry-last")
				damaged.Start()
				behind.Start()
				time.Sleep(time.Minute)
				for _, n := range []*node{damaged, behind} {
					if s := n.E.Status(); s.Role == engine.RoleLeader {
						t.Errorf("%s leads without the acknowledged entry", n.ID)
					}
				}
				if w := damaged.E.Status().Warning; !strings.Contains(w, "lost") {
					t.Errorf("the damaged replica says %q", w)
				}
				l.Start()
				last := c.Leader().Write("after")
				for _, n := range c.Nodes {
					n.Host.UntilThrough(last)
					if got := n.Host.Data(); !slices.Contains(got, "entry-last") {
						t.Errorf("%s received %v", n.ID, got)
					}
				}
				c.Until("its log is complete again", func() bool { return damaged.E.Status().Warning == "" })
			})
		})
	}
}

// A group with only one replica has no other copy of a damaged entry.
func TestSingleReplicaReportsALostEntry(t *testing.T) {
	for _, text := range []string{"entry-a", "entry-b"} {
		bubble(t, 1, func(t *testing.T, c *cluster) {
			c.Start()
			n := c.Leader()
			n.Write("entry-a", "entry-b")
			waitForLogEnd()
			n.Stop()
			flip(t, n, text)
			if err := n.TryStart(); err == nil || !strings.Contains(err.Error(), "damaged") {
				t.Fatalf("start without %s: %v", text, err)
			}
			if _, err := n.recover(engine.Member{ID: n.ID}); err != nil {
				t.Fatal(err)
			}
			n.Start()
			c.Leader().Write("after the loss was accepted")
		})
	}
}

// The readable part of the log ends before the snapshot, like a log that an install has replaced. But the rest may not.
func TestLogOfUnknownEndIsNotTakenForReplaced(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		c.Start()
		n := c.Leader()
		n.Write("entry-a")
		n.Host.UntilThrough(n.Write("entry-b"))
		n.Snapshot("state")
		last := n.Write("entry-c")
		n.Stop()
		name := filepath.Join(n.Config.Dir, "journal", "log", "0000000000000000.seg")
		whole, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, content := range [][]byte{whole[:bytes.Index(whole, []byte("entry-b"))], whole} {
			if err := os.WriteFile(name, content, 0o600); err != nil {
				t.Fatal(err)
			}
			if err := n.TryStart(); engine.IsBeyondRepair(err) != (len(content) < len(whole)) {
				t.Fatalf("start with %d of %d bytes: %v", len(content), len(whole), err)
			}
		}
		if got := n.E.Status().Last; got < last {
			t.Errorf("the log ends at %d, before %d", got, last)
		}
	})
}

// The node must not count on a replica that only a leader can repair.
func TestReplicaWithoutItsEndAwaitsRepair(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.Start()
		n := c.Leader()
		n.Write("a")
		c.Close()
		if err := os.Remove(filepath.Join(n.Config.Dir, "journal", "log", "0000000000000000.seg")); err != nil {
			t.Fatal(err)
		}
		if err := n.TryStart(); !errors.Is(err, engine.ErrAwaitsRepair) || !strings.Contains(err.Error(), "the end of the log is unknown") {
			t.Errorf("alone: %v", err)
		}
		c.startTogether()
		n.Host.UntilThrough(c.Leader().Write("b"))
	})
}

// A replica that has lost its log store must not start. The store also contained the replica's
// votes, and without them the replica could vote twice in a term.
func TestReplicaWithoutItsLogDoesNotStart(t *testing.T) {
	for store, place := range storePlaces {
		bubble(t, 1, func(t *testing.T, c *cluster) {
			c.option(logStoreOption, store).Start()
			n := c.Leader()
			n.Write("a")
			n.Stop()
			if err := os.RemoveAll(filepath.Join(n.Config.Dir, place)); err != nil {
				t.Fatal(err)
			}
			if err := n.TryStart(); err == nil || !strings.Contains(err.Error(), "group replace") {
				t.Errorf("%s: %v, want it to recommend 'group replace'", store, err)
			}
		})
	}
}

// The journal's scrubber finds damage while the replicas run. The damaged replica then gets the
// entries from the others, so that it can later start alone.
func TestDamageIsRepairedWhileRunning_extended(t *testing.T) {
	for _, cached := range []bool{true, false} {
		bubble(t, 3, func(t *testing.T, c *cluster) {
			c.Start()
			l := c.Leader()
			l.Write("entry-a", "entry-b", "entry-c", "entry-d")
			f := c.Others(l)[0]
			f.Host.UntilThrough(l.Write("entry-e"))
			waitForLogEnd()
			flip(t, f, "entry-b")
			flip(t, f, "entry-c")
			if !cached {
				f.E.store.cache.mu.Lock()
				f.E.store.cache.empty()
				f.E.store.cache.mu.Unlock()
			}
			time.Sleep(time.Hour)
			c.Close()
			b, err := openLog(storeJournal, &f.Config)
			if err != nil {
				t.Fatal(err)
			}
			if d, err := b.(logstore.Repairer).Damage(0); err != nil || len(d.Lost) > 0 || d.Uncertain {
				t.Errorf("after an hour: %+v, %v", d, err)
			}
			if err := b.Close(); err != nil {
				t.Error(err)
			}
		})
	}
}

// A replica that has lost all its data must not vote.
func TestReplicaThatLostItsDataDoesNotVote(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.Start()
		l := c.Leader()
		behind, wiped := c.Others(l)[0], c.Others(l)[1]
		behind.Stop()
		l.Write("acknowledged by two")
		c.Close()
		if err := os.RemoveAll(wiped.Config.Dir); err != nil {
			t.Fatal(err)
		}
		if err := os.MkdirAll(wiped.Config.Dir, 0o700); err != nil {
			t.Fatal(err)
		}
		wiped.Config.Bootstrap = nil // as a node does for a replica that ran before
		wiped.Start()
		behind.Start()
		time.Sleep(time.Minute)
		if s := behind.E.Status(); s.Role == engine.RoleLeader {
			t.Error("it leads with the vote of a replica that lost all its data")
		}
		if w := wiped.E.Status().Warning; !strings.Contains(w, "lost what it kept") {
			t.Errorf("the wiped replica says %q", w)
		}
	})
}

// An entry that only one replica has is damaged while that replica runs. As a leader it could never
// commit again, so it stops. The next start removes the entry.
func TestReplicaStopsForADamagedEntryThatNoOtherHas(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.Start()
		l := c.Leader()
		f := c.Others(l)[0]
		f.Host.UntilThrough(l.Write("entry-a"))
		end := f.E.store.end()
		if err := f.E.store.append([]*raft.Log{{Index: end.Index + 1, Term: end.Term, Data: []byte("entry-alone")}}); err != nil {
			t.Fatal(err)
		}
		waitForLogEnd()
		flip(t, f, "entry-alone")
		f.E.store.cache.mu.Lock()
		f.E.store.cache.empty()
		f.E.store.cache.mu.Unlock()
		if err := f.E.healer.RepairEntry(end.Index + 1); err == nil {
			t.Fatal("the entry was repaired")
		}
		c.Until("the replica stops", func() bool { return f.E.Status().Role == engine.RoleStopped })
		f.Stop()
		f.Start()
		f.Host.UntilThrough(c.Leader().Write("entry-b"))
	})
}

func TestRepairSucceedsBesideASilentPeer(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		for _, n := range c.Nodes {
			n.Config.ShortOfMemory = func() bool { return true } // so the cache has only the last entry
		}
		l := c.startAndWrite()
		f, silent := c.Others(l)[0], c.Others(l)[1]
		l.Write("entry-a")
		f.Host.UntilThrough(l.Write("entry-b"))
		time.Sleep(5 * time.Second) // the journal forgets what it has read ahead
		silent.Cut()
		flip(t, f, "entry-a")
		if _, _, err := f.E.Entries(1, 1<<20); err != nil {
			t.Error(err)
		}
	})
}

// The entries after the damaged one may be the only copy.
func TestReadableEntriesAreNotTruncatedWithoutTheOthers(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		l := c.startAndWrite()
		l.Write("entry-a")
		last := l.Write("entry-b")
		waitForLogEnd()
		c.Close()
		flip(t, l, "entry-a")
		if err := l.TryStart(); err == nil {
			t.Fatalf("it starts with a log up to %d, of %d", l.E.Status().Last, last)
		}
	})
}
