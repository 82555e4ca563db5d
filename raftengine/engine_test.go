package raftengine

import (
	"errors"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/raftengine/internal/journallog"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
)

func TestReplicates(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		l := c.Leader()
		want := numbered("x", 2000)
		last := l.Write(want...)
		for _, n := range c.Nodes {
			n.Host.UntilThrough(last)
			if got := n.Host.Data(); !slices.Equal(got, want) {
				t.Errorf("%s was announced %d entries, want %d in order", n.ID, len(got), len(want))
			}
		}
	})
}

func TestControlEntriesKeepTheirKind(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		l := c.Leader()
		l.E.Propose([]engine.Proposal{
			{Kind: engine.KindCommand, Data: []byte("a"), Ref: 1},
			{Kind: engine.KindControl, Data: []byte("b"), Ref: 2},
			{Kind: engine.KindCommand, Ref: 3},
		})
		last := l.Outcome(3).Position
		for _, n := range c.Nodes {
			n.Host.UntilThrough(last)
			read, through, err := n.E.Entries(1, 1<<20)
			if err != nil || through < last {
				t.Fatalf("Entries: through %d, %v", through, err)
			}
			for _, got := range [][]engine.Entry{n.Host.Told().Entries, read} {
				var kinds []engine.Kind
				for _, e := range got {
					kinds = append(kinds, e.Kind)
				}
				want := []engine.Kind{engine.KindCommand, engine.KindControl, engine.KindCommand}
				if !slices.Equal(kinds, want) {
					t.Errorf("%s: kinds %v, want %v", n.ID, kinds, want)
				}
			}
		}
	})
}

func TestFailsOver(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		old := c.Leader()
		old.Write("before")
		term := old.E.Status().Term
		old.Cut()
		now := c.Leader(c.Others(old)...)
		if s := now.E.Status(); s.Term <= term {
			t.Errorf("the new leader's term is %d, the old one's was %d", s.Term, term)
		}
		last := now.Write("after")
		old.Heal()
		old.Host.UntilThrough(last)
		if got := old.Host.Data(); !slices.Equal(got, []string{"before", "after"}) {
			t.Errorf("the old leader holds %v", got)
		}
	})
}

// A new leader appends a no-op, which raft hides from its FSM. If nothing was written, ReadIndex may
// return the no-op's index. The engine must announce this index to the host all the same.
func TestEveryPositionIsAnnouncedWithoutWrites(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		l := c.Leader()
		at, err := l.E.ReadIndex(l.ctx(within))
		if err != nil || at == 0 {
			t.Fatalf("ReadIndex: %d, %v", at, err)
		}
		for _, n := range c.Nodes {
			n.Host.UntilThrough(at)
		}
	})
}

func TestEveryPositionIsAnnouncedAfterARestart(t *testing.T) {
	for _, store := range []string{storeWAL, storeBolt} {
		t.Run(store, func(t *testing.T) {
			bubble(t, 1, func(t *testing.T, c *cluster) {
				c.option(logStoreOption, store).Start()
				n := c.Leader()
				n.Write("a", "b")
				at := n.Snapshot("state")
				n.Stop()
				n.Start()
				if !slices.Equal(n.Host.Installs(), []engine.Position{at}) {
					t.Errorf("installs %v, want one at %d", n.Host.Installs(), at)
				}
				c.Leader()
				read, err := n.E.ReadIndex(n.ctx(within))
				if err != nil || read <= at {
					t.Fatalf("ReadIndex: %d, %v; the snapshot is at %d", read, err, at)
				}
				n.Host.UntilThrough(read)
				if got := n.Host.Data(); len(got) != 0 {
					t.Errorf("announced again: %v", got)
				}
			})
		})
	}
}

// raft's RestoreCommittedLogs would hang in this test, since more than 128 * 64 entries follow
// the snapshot.
func TestRestartWithManyEntriesAfterTheSnapshot(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		c.Start()
		n := c.Leader()
		n.Write("first")
		n.Snapshot("state")
		want := numbered("x", 9000)
		n.Write(want...)
		n.Stop()
		n.Start()
		n.Host.Until("all entries", func() bool { return len(n.Host.Told().Entries) == len(want) })
		if got := n.Host.Data(); !slices.Equal(got, want) {
			t.Error("the entries are not the ones written")
		}
	})
}

// raft finds a configuration in the middle of the log, although it gets the commands only once.
func TestRestartReadsCommandsOnce(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		c.Start()
		n := c.Leader()
		want := numbered("x", 1000)
		n.Write(want[:500]...)
		if err := n.E.Change(n.ctx(within), engine.Change{Op: engine.AddLearner, Node: "learner"}, 0); err != nil {
			t.Fatal(err)
		}
		n.Write(want[500:]...)
		n.Stop()
		n.Start()
		n.Host.UntilThrough(c.Leader().Write("last"))
		if got := n.Host.Data(); !slices.Equal(got, append(want, "last")) {
			t.Error("the entries are not the ones written")
		}
		if servers := n.E.raft.Load().GetConfiguration().Configuration().Servers; len(servers) != 2 {
			t.Errorf("raft has the members %v", servers)
		}
		n.Stop()
		if reads := n.disk.reads; reads > len(want)*11/10 {
			t.Errorf("%d reads for %d commands", reads, len(want))
		}
	})
}

func TestRestartOfAllWithNewAddresses(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.Start()
		c.Leader().Write("a")
		c.Close()
		c.Start()
		last := c.Leader().Write("b")
		for _, n := range c.Nodes {
			n.Host.UntilThrough(last)
			if got := n.Host.Data(); !slices.Equal(got, []string{"a", "b"}) {
				t.Errorf("%s: %v", n.ID, got)
			}
		}
	})
}

func TestStatusAndChanged(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		changed := make([]<-chan struct{}, 3)
		for i, n := range c.Nodes {
			changed[i] = n.E.Changed()
		}
		l := c.Leader()
		last := l.Write("a")
		for i, n := range c.Nodes {
			<-changed[i] // every waiting caller is woken
			n.Host.UntilThrough(last)
		}
		time.Sleep(time.Second) // for a round of heartbeats
		synctest.Wait()
		for _, n := range c.Nodes {
			s := n.E.Status()
			if s.Leader != l.ID || s.Term == 0 || s.Last != last || s.Commit != last || s.First != 1 || s.Err != nil || s.Warning != "" {
				t.Errorf("%s: %+v", n.ID, s)
			}
			if !s.Membership.Committed || s.Membership.Voters() != 3 || s.Membership.ID != 1 {
				t.Errorf("%s: membership %+v", n.ID, s.Membership)
			}
			if time.Since(s.LeaderContact) > time.Second {
				t.Errorf("%s: leader heard of at %v", n.ID, s.LeaderContact)
			}
			if n != l {
				continue
			}
			for _, p := range s.Peers {
				if p.Match != last || time.Since(p.Contact) > time.Second {
					t.Errorf("peer %+v, want match %d", p, last)
				}
			}
			if len(s.Peers) != 2 {
				t.Errorf("%d peers", len(s.Peers))
			}
		}
	})
}

// Leadership changes quickly. A goroutine that waits on Changed and reads Status may miss some
// changes, but must have seen the newest status in the end.
func TestChangedMissesNoLeadershipChange(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		type view struct {
			role engine.Role
			term engine.Term
		}
		seen := make([]view, 3)
		stop := make(chan struct{})
		ended := make(chan struct{}, 3)
		for i, n := range c.Nodes {
			go func() {
				defer func() { ended <- struct{}{} }()
				for {
					changed := n.E.Changed()
					s := n.E.Status()
					seen[i] = view{s.Role, s.Term}
					select {
					case <-changed:
					case <-stop:
						return
					}
				}
			}()
		}
		for range 5 {
			l := c.Leader()
			l.Cut()
			c.Leader(c.Others(l)...)
			l.Heal()
			time.Sleep(3 * time.Second)
		}
		c.Leader()
		time.Sleep(3 * time.Second)
		synctest.Wait()
		for i, n := range c.Nodes {
			if s := n.E.Status(); seen[i] != (view{s.Role, s.Term}) {
				t.Errorf("%s: the watcher saw %v last, but the status is %v in term %d", n.ID, seen[i], s.Role, s.Term)
			}
		}
		close(stop)
		for range c.Nodes {
			<-ended
		}
	})
}

func TestCloseAnswersEverything(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		l := c.Leader()
		l.Cut() // nothing is committed from now on
		refs := l.Send(numbered("x", 5000)...)
		synctest.Wait() // raft has some of the proposals; the others are in the inbox
		e, host := l.E, l.Host
		l.Stop()
		for _, ref := range refs {
			if o, ok := host.Outcome(ref); !ok || o.Err == nil {
				t.Fatalf("proposal %d: %v, answered %v", ref, o, ok)
			}
		}
		if s := e.Status(); s.Role != engine.RoleStopped || s.Err != nil {
			t.Errorf("after Close: %v, %v", s.Role, s.Err)
		}
		if err := e.Close(l.ctx(within)); err != nil {
			t.Errorf("second Close: %v", err)
		}
		l.c.Ref++
		e.Propose([]engine.Proposal{{Kind: engine.KindCommand, Ref: l.c.Ref}})
		if o, _ := host.Outcome(l.c.Ref); engine.HappenedOf(o.Err) != engine.No {
			t.Errorf("a proposal after Close: %v", o.Err)
		}
	})
}

// failsDisk makes the disk fail when the replica registers its metrics. This is the last step of a
// start.
type failsDisk struct {
	prometheus.Registerer
	n *node
}

func (r failsDisk) Register(c prometheus.Collector) error {
	r.n.disk.fail("SetUint64")
	time.Sleep(time.Minute) // until raft has campaigned
	return r.Registerer.Register(c)
}

// After a start that failed at its last step, the next start must succeed.
func TestStartAfterAFailedStart(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		n, metrics := c.Nodes[0], prometheus.NewRegistry()
		n.Config.Metrics = failsDisk{metrics, n}
		if err := n.TryStart(); err == nil || !strings.Contains(err.Error(), "injected") {
			t.Fatalf("%v", err)
		}
		n.Config.Metrics = metrics
		n.Start()
		c.Leader().Write("a")
	})
}

// The second one would take the place of the older snapshot.
func TestSnapshotAtTheSamePositionIsIgnored(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		n := c.settled()
		n.Snapshot("first")
		n.Snapshot("second")
		if all := n.E.snaps.All(); len(all) != 1 {
			t.Errorf("it has %d snapshots", len(all))
		}
	})
}

func TestSnapshotThatCannotBeCreated(t *testing.T) {
	withMemoryDisks(t, 1, func(t *testing.T, w *witness) {
		n := w.startAndWrite()
		w.harm(n, 1, syscall.ENOSPC)
		if err := n.E.Snapshot(n.ctx(within), n.Host.Through(), text("state")); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("on a full disk: %v", err)
		}
		n.E.confs.reset(99, raft.Configuration{}) // as a later snapshot does that is installed meanwhile
		if err := n.E.Snapshot(n.ctx(within), n.Host.Through(), text("state")); err == nil {
			t.Error("it has taken a snapshot without a membership")
		}
	})
}

func TestStartFailsWithAStoreThatCannotBeUsed(t *testing.T) {
	withMemoryDisks(t, 1, func(t *testing.T, w *witness) {
		n := w.option(logStoreOption, storeBolt).Nodes[0]
		if err := n.TryStart(); err == nil || !strings.Contains(err.Error(), "real file system") {
			t.Errorf("on boltdb: %v", err)
		}
		n.Config.Options[logStoreOption] = storeJournal
		w.disks[n].fs.Hook(func(op memfs.Op) error {
			if strings.Contains(op.Name, journallog.Dir) {
				return syscall.EIO
			}
			return nil
		})
		if err := n.TryStart(); !errors.Is(err, syscall.EIO) {
			t.Errorf("on a broken journal: %v", err)
		}
	})
}
