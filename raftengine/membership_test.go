package raftengine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/armon/go-metrics"
	"github.com/diarchy/diarchy/framework/engine"
)

func TestMembership(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		l := c.Leader()
		l.Write(numbered("x", 100)...)
		n := c.add("", nil)
		n.Start()
		change := func(op engine.ChangeOp, id engine.NodeID) {
			t.Helper()
			before := l.E.Status().Membership.ID
			if err := l.E.Change(l.ctx(within), engine.Change{Op: op, Node: id}, before); err != nil {
				t.Fatalf("%v %s: %v", op, id, err)
			}
			if m := l.E.Status().Membership; m.ID <= before || !m.Committed {
				t.Errorf("after %v %s: %+v", op, id, m)
			}
		}
		role := func(want engine.Role) {
			t.Helper()
			c.Until("its role is "+want.String(), func() bool { return n.E.Status().Role == want })
		}
		change(engine.AddLearner, n.ID)
		last := l.Write("learnt")
		n.Host.UntilThrough(last)
		role(engine.RoleLearner)
		c.Until("the leader knows its progress", func() bool {
			for _, p := range l.E.Status().Peers {
				if p.Node == n.ID && p.Match >= last {
					return true
				}
			}
			return false
		})
		change(engine.Promote, n.ID)
		role(engine.RoleFollower)
		if v := l.E.Status().Membership.Voters(); v != 4 {
			t.Errorf("%d voters", v)
		}
		change(engine.Demote, n.ID)
		role(engine.RoleLearner)
		change(engine.Remove, n.ID)
		if _, in := l.E.Status().Membership.Find(n.ID); in {
			t.Error("it is still a member")
		}
		l.Write("without it")
	})
}

func TestMembershipRefusals(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		l := c.Leader()
		f := c.Others(l)[0]
		id := l.E.Status().Membership.ID
		for _, x := range []struct {
			change  engine.Change
			basedOn uint64
			want    error
		}{
			{engine.Change{Op: engine.Remove, Node: f.ID}, id + 1, engine.ErrMembershipChanged},
			{engine.Change{Op: engine.AddLearner, Node: f.ID}, 0, engine.ErrConflict},
			{engine.Change{Op: engine.Promote, Node: "stranger"}, 0, engine.ErrNoSuchNode},
			{engine.Change{Op: engine.Demote, Node: "stranger"}, 0, engine.ErrNoSuchNode},
			{engine.Change{Op: 99, Node: f.ID}, 0, engine.ErrInvalid},
			{engine.Change{Op: engine.Promote, Node: f.ID}, id, nil},     // already a voter
			{engine.Change{Op: engine.Remove, Node: "stranger"}, 0, nil}, // not a member
		} {
			if err := l.E.Change(l.ctx(within), x.change, x.basedOn); !errors.Is(err, x.want) {
				t.Errorf("%v %s: %v, want %v", x.change.Op, x.change.Node, err, x.want)
			}
		}
		if err := f.E.Change(f.ctx(within), engine.Change{Op: engine.Remove, Node: f.ID}, 0); !errors.Is(err, engine.ErrNotLeader) {
			t.Errorf("on a follower: %v", err)
		}
		if got := l.E.Status().Membership.ID; got != id {
			t.Errorf("the membership went from %d to %d", id, got)
		}
	})
}

func TestOnlyVoterCannotBeRemoved(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		n := c.Leader()
		for _, op := range []engine.ChangeOp{engine.Remove, engine.Demote} {
			if err := n.E.Change(n.ctx(within), engine.Change{Op: op, Node: n.ID}, 0); !errors.Is(err, engine.ErrWouldLoseQuorum) {
				t.Errorf("%v: %v", op, err)
			}
		}
	})
}

func TestOneChangeAtATime(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		l := c.Leader()
		for _, f := range c.Others(l) {
			defer f.disk.hang()()
		}
		first := make(chan error, 1)
		go func() {
			first <- l.E.Change(l.ctx(300*time.Millisecond), engine.Change{Op: engine.AddLearner, Node: "new"}, 0)
		}()
		synctest.Wait()
		err := l.E.Change(l.ctx(within), engine.Change{Op: engine.AddLearner, Node: "newer"}, 0)
		if !errors.Is(err, engine.ErrChangeInProgress) {
			t.Errorf("during another change: %v", err)
		}
		if err := <-first; !errors.Is(err, engine.ErrMaybe) {
			t.Errorf("a change that is not committed in time: %v", err)
		}
		if m := l.E.Status().Membership; m.Committed {
			t.Errorf("the membership counts as committed: %+v", m)
		}
		err = l.E.Change(l.ctx(100*time.Millisecond), engine.Change{Op: engine.AddLearner, Node: "newer"}, 0)
		if !errors.Is(err, engine.ErrChangeInProgress) {
			t.Errorf("while it is not committed: %v", err)
		}
	})
}

// A removed replica keeps its data, reports that it was removed, and does not disturb the
// other replicas. The same holds for a leader that removes itself.
func TestRemovedReplicas(t *testing.T) {
	bubble(t, 4, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		l := c.Leader()
		f := c.Others(l)[0]
		f.Cut() // so that it does not learn of its removal
		if err := l.E.Change(l.ctx(within), engine.Change{Op: engine.Remove, Node: f.ID}, 0); err != nil {
			t.Fatal(err)
		}
		f.Heal()
		if err := l.E.Change(l.ctx(within), engine.Change{Op: engine.Remove, Node: l.ID}, 0); err != nil {
			t.Fatal(err)
		}
		now := c.Leader(c.Others(l, f)...)
		now.Write("goes on")
		term := now.E.Status().Term
		time.Sleep(time.Minute)
		if s := now.E.Status(); s.Role != engine.RoleLeader || s.Term != term {
			t.Errorf("a minute later: %v in term %d, was %d", s.Role, s.Term, term)
		}
		if s := l.E.Status(); s.Role != engine.RoleLearner || s.Warning == "" || s.Last == 0 || s.Err != nil {
			t.Errorf("the removed leader: %+v", s)
		}
		if s := f.E.Status(); s.Role == engine.RoleLeader || s.Last == 0 || s.Err != nil {
			t.Errorf("the removed follower: %+v", s)
		}
		// The removed replica can be added again.
		if err := now.E.Change(now.ctx(within), engine.Change{Op: engine.AddLearner, Node: l.ID}, 0); err != nil {
			t.Fatal(err)
		}
		l.Host.UntilThrough(now.Write("welcome"))
	})
}

// During a change, reads need a majority of the newest membership in the log.
func TestReadsDuringAChange(t *testing.T) {
	bubble(t, 2, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		l := c.Leader()
		n := c.add("", nil)
		n.Start()
		for _, op := range []engine.ChangeOp{engine.AddLearner, engine.Promote} {
			if err := l.E.Change(l.ctx(within), engine.Change{Op: op, Node: n.ID}, 0); err != nil {
				t.Fatal(err)
			}
			if _, err := l.E.ReadIndex(l.ctx(within)); err != nil {
				t.Error(err)
			}
		}
		// There are three voters now. A read needs two of them.
		f := c.Nodes[0]
		if f == l {
			f = c.Nodes[1]
		}
		f.Cut()
		if _, err := l.E.ReadIndex(l.ctx(within)); err != nil {
			t.Errorf("a read with one of three voters cut off: %v", err)
		}
		n.Cut()
		ctx, cancel := context.WithTimeout(context.Background(), 200*time.Millisecond)
		defer cancel()
		if _, err := l.E.ReadIndex(ctx); err == nil {
			t.Error("a read succeeded with two of three voters cut off")
		}
	})
}

const lateBy = 100 * time.Millisecond

// lateTimers is a metrics sink that delays raft's leader after it has stored entries.
type lateTimers struct {
	metrics.BlackholeSink
	delayed atomic.Bool
}

func (s *lateTimers) AddSampleWithLabels(key []string, _ float32, _ []metrics.Label) {
	if slices.Contains(key, "dispatchLog") {
		s.delayed.Store(true)
		time.Sleep(lateBy)
	}
}

// A new voter may acknowledge its own promotion before raft counts its acknowledgements. The
// change must complete even if the group is otherwise idle.
func TestPromotionAcknowledgedEarly(t *testing.T) {
	conf := &metrics.Config{FilterDefault: true, TimerGranularity: time.Millisecond}
	late := &lateTimers{}
	if _, err := metrics.NewGlobal(conf, late); err != nil {
		t.Fatal(err)
	}
	defer func() { _, _ = metrics.NewGlobal(conf, &metrics.BlackholeSink{}) }()
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		l := c.Leader()
		n := c.add("", nil)
		n.Start()
		if err := l.E.Change(l.ctx(within), engine.Change{Op: engine.AddLearner, Node: n.ID}, 0); err != nil {
			t.Fatal(err)
		}
		n.Host.UntilThrough(l.Write("known"))
		others := c.Others(l, n)
		others[0].Stop()
		// The second voter answers late, so that the previous voters alone do not commit the
		// change.
		time.AfterFunc(2*lateBy, others[1].disk.hang())
		if err := l.E.Change(l.ctx(within), engine.Change{Op: engine.Promote, Node: n.ID}, 0); err != nil {
			t.Fatal(err)
		}
	})
	if !late.delayed.Load() {
		t.Error("the leader was never delayed: raft reports to another module's sink")
	}
}

// A replica restarts with a change as the last entry of its log, and the next leader cuts that
// entry off. The membership before it is in force again.
func TestChangeIsCutOffAfterARestart(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.Start()
		l := c.Leader()
		l.Write("before the change")
		before := l.E.Status().Membership
		l.Cut()
		ended := make(chan error, 1)
		go func() { // Change would first ask a quorum
			ended <- proposeChange(l.E.raft.Load(), engine.Change{Op: engine.AddLearner, Node: "new"}, 0).Error()
		}()
		if err := <-ended; err == nil {
			t.Fatal("a leader without a quorum committed a change")
		}
		l.Stop()
		last := c.Leader(c.Others(l)...).Write("in its place")
		l.Start()
		l.Heal()
		l.Host.UntilThrough(last)
		if now := l.E.Status().Membership; !slices.Equal(now.Members, before.Members) {
			t.Errorf("the members were %v, and are %v", before.Members, now.Members)
		}
	})
}

func TestMemberNeedsAnID(t *testing.T) {
	if err := checkMembers([]engine.Member{{ID: "n1"}, {}}, "n1"); err == nil {
		t.Error("it is accepted")
	}
}

// The journal's record has two memberships while a change is uncommitted.
func TestMembershipThatCannotBeStoredIsRefused(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		l := c.startAndWrite()
		change := func(op engine.ChangeOp, learner int) error {
			return l.E.Change(l.ctx(within), engine.Change{Op: op, Node: engine.NodeID(fmt.Sprintf("%036d", learner))}, 0)
		}
		learners, err := 0, change(engine.AddLearner, 0)
		for ; err == nil; err = change(engine.AddLearner, learners) {
			learners++
		}
		if !errors.Is(err, engine.ErrConflict) || learners < 18 {
			t.Errorf("after %d learners: %v", learners, err)
		}
		if err := change(engine.Remove, 0); err != nil {
			t.Errorf("at the limit: %v", err)
		}
	})
}
