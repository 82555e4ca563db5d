package raftengine

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
	"github.com/diarchy/diarchy/internal/testkit/testnet"
	"github.com/hashicorp/raft"
)

// The numbers of the conditions are those of docs/internals/adr/0012-reads-at-followers.md.

func (n *node) readAtFollower() (at engine.Position, err error) {
	done := make(chan struct{})
	followerReplica{n.E}.ReadIndexAtFollower(func(p engine.Position, e error) {
		at, err = p, e
		close(done)
	})
	<-done
	return at, err
}

// untilReads waits until the replica has its connections, and serves a read.
func (n *node) untilReads() {
	n.c.T.Helper()
	n.c.Until(string(n.ID)+" serves a read", func() bool { _, err := n.readAtFollower(); return err == nil })
}

// expectNoStaleRead reads for long enough to dial all voters.
func (n *node) expectNoStaleRead(acked engine.Position) {
	n.c.T.Helper()
	for range 3 {
		if at, err := n.readAtFollower(); err == nil && at < acked {
			n.c.T.Fatalf("a stale read: %s reads at %d, and %d was acknowledged before\n%s", n.ID, at, acked, n.c.Describe())
		} else if err != nil && !errors.Is(err, engine.ErrNotLeader) {
			n.c.T.Fatal(err)
		}
		time.Sleep(300 * time.Millisecond)
	}
}

// pauser blocks raft's main goroutine on chosen replicas, at its next append. Heartbeats and questions are still answered,
// and a leader does not notice the end of its lease.
type pauser struct {
	of      map[*node]chan (<-chan struct{})
	resumed chan struct{}
}

func newPauser() *pauser {
	return &pauser{of: map[*node]chan (<-chan struct{}){}, resumed: make(chan struct{})}
}

func (p *pauser) equip(nodes ...*node) {
	for _, n := range nodes {
		pause := make(chan (<-chan struct{}), 1)
		p.of[n], n.hooks.parts = pause, func(parts *raftParts) { parts.log = pausedLog{parts.log.(raftLog), pause} }
	}
}

func (p *pauser) pause(n *node) { p.of[n] <- p.resumed }

func (p *pauser) resume() { close(p.resumed) }

func (c *cluster) cutOff(minority ...*node) (majority []*node) {
	majority = c.Others(minority...)
	for _, a := range minority {
		for _, b := range majority {
			a.Faults.Cut(b.ID, streamnet.BothWays)
		}
	}
	return majority
}

// depose keeps a leader and its companions in their term, while the others elect a leader that acknowledges a write.
func (p *pauser) depose(l *node, companions ...*node) (next *node, acked engine.Position) {
	majority := l.c.cutOff(append(companions, l)...)
	p.pause(l)
	l.Send("paused")
	next = l.c.Leader(majority...)
	return next, next.Write(numbered("acknowledged", 3)...)
}

func (p *pauser) addLearner(l *node) *node {
	n := l.c.add("", nil)
	p.equip(n)
	n.Start()
	l.change(engine.AddLearner, n)
	n.Host.UntilThrough(l.Write("added"))
	return n
}

func withPauser(t *testing.T, voters int, f func(c *cluster, p *pauser, l *node)) {
	bubble(t, voters, func(t *testing.T, c *cluster) {
		p := newPauser()
		defer p.resume()
		p.equip(c.inMemory().Nodes...)
		c.Start()
		l := c.Leader()
		at := l.Write("first")
		for _, n := range c.Nodes {
			n.Host.UntilThrough(at)
		}
		f(c, p, l)
	})
}

// Conditions 1 and 4 to 6. The readers reach every replica but the new leader, and have had replies in the old term.
func TestDeposedLeaderConfirmsNoFollowersRead(t *testing.T) {
	withPauser(t, 5, func(c *cluster, p *pauser, l *node) {
		f := c.Others(l)[0]
		learner := p.addLearner(l)
		f.untilReads()
		learner.untilReads()
		next, acked := p.depose(l, f, learner)
		for _, n := range []*node{f, learner} {
			n.Heal()
			n.Faults.Cut(next.ID, streamnet.BothWays)
		}
		f.expectNoStaleRead(acked)
		learner.expectNoStaleRead(acked)
		if s := f.E.Status(); s.Leader != l.ID {
			t.Errorf("the follower has left the deposed leader for %q", s.Leader)
		}
	})
}

// Condition 4: by its own log, the follower and the leader are two of three voters.
func TestFollowerThatMissedAGrowthReadsNothingStale(t *testing.T) {
	withPauser(t, 3, func(c *cluster, p *pauser, l *node) {
		f := c.Others(l)[0]
		f.untilReads()
		p.pause(f)
		for range 2 {
			l.change(engine.Promote, p.addLearner(l))
		}
		f.untilReads() // the leader confirms itself
		_, acked := p.depose(l, f)
		f.expectNoStaleRead(acked)
		if s := f.E.Status(); s.Leader != l.ID || s.Membership.Voters() != 3 {
			t.Errorf("the follower knows too much: %+v", s)
		}
	})
}

// Condition 3: the leader and the new voter are half of the new voters, and the other two are a majority of the old ones.
func TestUncommittedPromotionConfirmsNoRead(t *testing.T) {
	withPauser(t, 3, func(c *cluster, p *pauser, l *node) {
		f := p.addLearner(l)
		f.untilReads()
		c.cutOff(l, f)
		proposeChange(l.E.raft.Load(), engine.Change{Op: engine.Promote, Node: f.ID}, 0)
		c.Until("the learner has its promotion", func() bool { return f.E.Status().Role == engine.RoleFollower })
		_, acked := p.depose(l, f)
		f.expectNoStaleRead(acked)
	})
}

// followersStoreNothing keeps a leader from committing.
type followersStoreNothing struct {
	raftLog
	isFollower func() bool
	resumed    <-chan struct{}
}

func (l followersStoreNothing) StoreLogs(logs []*raft.Log) error {
	if l.isFollower() {
		<-l.resumed
	}
	return l.raftLog.StoreLogs(logs)
}

// Condition 2: the old leader has told nobody of its last commit, and the new one commits nothing.
func TestNewLeaderNamesNoIndexBeforeItsFirstCommit(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		var isStuck atomic.Bool
		resumed := make(chan struct{})
		defer close(resumed)
		for _, n := range c.inMemory().Nodes {
			n.hooks.parts = func(p *raftParts) {
				r := p.transport.(*transport).raft
				p.log = followersStoreNothing{p.log.(raftLog), func() bool { return isStuck.Load() && r.Load().State() != raft.Leader }, resumed}
			}
		}
		old := c.startAndWrite()
		time.Sleep(time.Second)
		acked := old.Write("a")
		others := c.cutOff(old)
		isStuck.Store(true)
		var f *node
		c.Until("another replica leads", func() bool {
			i := slices.IndexFunc(others, func(n *node) bool { return n.E.ledTerm() != 0 })
			f = others[1-max(i, 0)]
			return i >= 0
		})
		f.expectNoStaleRead(acked)
	})
}

// Conditions 2 and 5.
func TestOnlyALeaderGrantsAndOnlyAKeptTermIsNamed(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		l := c.startAndWrite()
		f, emptied := c.Others(l)[0], c.Others(l)[1]
		emptied.empty()
		emptied.Cut()
		emptied.Start()
		for _, n := range c.Nodes {
			_, grants := followerReplica{n.E}.grant()
			term, isKept := followerReplica{n.E}.KeptTerm()
			if grants != (n == l) || isKept != (n != emptied) || isKept && term != l.E.ledTerm() {
				t.Errorf("%s: grants: %t, term %d, kept: %t", n.ID, grants, term, isKept)
			}
		}
		defer f.disk.hang()()
		l.Send("b")
		c.Until("a replica whose disk hangs names no term", func() bool { _, ok := followerReplica{f.E}.KeptTerm(); return !ok })
	})
}

func TestToldCommitEndsWithTheLeadersEntries(t *testing.T) {
	for _, x := range []struct {
		end         entryID
		known, want uint64
		isKept      bool
	}{
		{entryID{Term: 3, Index: 12}, 5, 10, false},
		{entryID{Term: 3, Index: 10}, 5, 10, false},
		{entryID{Term: 3, Index: 8}, 5, 8, true},
		{entryID{Term: 3, Index: 8}, 8, 0, true},
		{entryID{Term: 3, Index: 12}, 10, 0, false},
		{entryID{Term: 2, Index: 12}, 5, 0, true}, // the leader may have other entries there
		{entryID{Term: 4, Index: 12}, 5, 0, false},
	} {
		var c toldCommit
		for _, index := range []uint64{9, 10, 7} {
			c.raise(leaderCommit{"n1", 3, index})
		}
		var got uint64
		if req := c.request(x.end, x.known); req != nil {
			if got = req.LeaderCommitIndex; req.Term != 3 || (entryID{Term: req.PrevLogTerm, Index: req.PrevLogEntry}) != x.end {
				t.Errorf("%+v: %+v", x, req)
			}
		}
		if isKept := c.newest.Load() != nil; got != x.want || isKept != x.isKept {
			t.Errorf("%+v: commits %d, kept: %t", x, got, isKept)
		}
	}
}

// The follower's disk is slower than the majority's, so the read index arrives before the entry is stored.
func TestToldCommitWaitsForItsEntry(t *testing.T) {
	withPauser(t, 3, func(c *cluster, p *pauser, l *node) {
		f, stored := c.Others(l)[0], make(chan struct{})
		f.untilReads()
		time.Sleep(2 * pauseAfter) // the pipeline ends, so no other request follows the entry
		p.of[f] <- stored
		acked := l.Write("a")
		if at, err := f.readAtFollower(); err != nil || at < acked {
			t.Errorf("reads at %d: %v", at, err)
		}
		synctest.Wait() // the follower has found that it lacks the entry
		close(stored)
		synctest.Wait()
		if f.Host.Through() < acked {
			t.Error("the entry is stored, but not announced")
		}
	})
}

func TestFollowerReadsWithoutSomeVoters(t *testing.T) {
	withPauser(t, 5, func(c *cluster, _ *pauser, l *node) {
		f := c.Others(l)[0]
		f.untilReads()
		for _, other := range c.Others(l, f) { // in the end it reaches only the leader
			f.Faults.Cut(other.ID, streamnet.BothWays)
			acked, began := l.Write("a"), time.Now()
			if at, err := f.readAtFollower(); err != nil || at < acked || time.Since(began) > 25*time.Millisecond {
				t.Errorf("without %s: reads at %d after %s: %v", other.ID, at, time.Since(began), err)
			}
		}
	})
}

// Earlier releases would take a question for a heartbeat.
func TestFollowerReadsWaitForTheLevel(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		var now atomic.Int64
		now.Store(level.QuorumReads - 1)
		for _, n := range c.Nodes {
			n.Config.ClusterLevel = func() int { return int(now.Load()) }
		}
		l := c.settled()
		l.untilReads()
		f := c.Others(l)[0]
		for range 3 {
			if _, err := f.readAtFollower(); !errors.Is(err, engine.ErrNotLeader) {
				t.Errorf("below the level: %v", err)
			}
			time.Sleep(time.Second)
		}
		now.Store(level.QuorumReads)
		f.untilReads()
	})
}

// A read ends when its position is announced. Time is simulated.
func TestFollowerReadsTakeOneRoundTrip_extended(t *testing.T) {
	const roundTrip = 80 * time.Millisecond
	for _, voters := range []int{3, 5} {
		t.Run(fmt.Sprint(voters), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, voters, "", testnet.InMemory(memnet.Quality{Delay: roundTrip / 2, Window: 16 << 20}))
				defer c.Close()
				var questions atomic.Int64
				for _, n := range c.Nodes {
					n.Config.Trace = func(e engine.TraceEvent) {
						if e.Kind == engine.TraceSent && (e.Name == "ReadIndex" || e.Name == "GetTerm") {
							questions.Add(1)
						}
					}
				}
				c.Start()
				l := c.Leader()
				voter := c.Others(l)[0]
				for _, f := range []*node{voter, newPauser().addLearner(l)} {
					f.untilReads()
					time.Sleep(5 * time.Second) // the group is idle
					read := func() {
						if at, err := f.readAtFollower(); err != nil {
							t.Error(err)
						} else {
							f.Host.UntilThrough(at)
						}
					}
					began := time.Now()
					read()
					idle, reads := time.Since(began), 0
					busy := medianOf(func() func() {
						if reads++; reads%20 == 0 {
							l.Send("a")
						}
						return read
					})
					if max(idle, busy) > roundTrip*21/20 {
						t.Errorf("%s: a read takes %s in an idle group, and %s beside writes", f.ID, idle, busy)
					}

					const count = 2000
					var readers sync.WaitGroup
					questions.Store(0)
					for range count {
						readers.Go(read)
						time.Sleep(100 * time.Microsecond)
					}
					if readers.Wait(); questions.Load() > count/4 {
						t.Errorf("%s: %d questions for %d reads", f.ID, questions.Load(), count)
					}
				}
			})
		})
	}
}

func TestFencedLeaderGivesFollowersNoPosition(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		var fenced atomic.Pointer[node]
		for _, n := range c.Nodes {
			n.Config.IsFenced = func() bool { return fenced.Load() == n }
		}
		l := c.settled()
		f := c.Others(l)[0]
		f.untilReads()
		fenced.Store(l)
		if _, err := f.readAtFollower(); !errors.Is(err, engine.ErrNotLeader) {
			t.Errorf("at a follower: %v", err)
		}
		if _, err := l.E.ReadIndex(l.ctx(within)); err != nil {
			t.Errorf("at the leader: %v", err)
		}
	})
}
