package enginetest

import (
	"context"
	"errors"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/text/mark"
)

// change makes a membership change at the leader and retries until it is done.
func (c *cluster) change(op engine.ChangeOp, n *node) {
	c.t.Helper()
	c.until(op.String()+" "+string(n.id), func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		defer cancel()
		err := c.leader().g.Change(ctx, engine.Change{Op: op, Node: n.id}, 0, false)
		if err != nil && !errors.Is(err, engine.ErrNotLeader) && !errors.Is(err, engine.ErrMaybe) &&
			!errors.Is(err, engine.ErrChangeInProgress) && !errors.Is(err, engine.ErrConflict) {
			c.t.Logf("%s %s: %v", op, n.id, err)
		}
		m, member := c.leader().g.EngineStatus().Membership.Find(n.id)
		switch op {
		case engine.AddLearner, engine.Demote:
			return member && m.Suffrage == engine.Learner
		case engine.Promote:
			return member && m.Suffrage == engine.Voter
		default:
			return !member
		}
	})
}

// addLearner starts a new node and adds it as a learner.
func (c *cluster) addLearner() *node {
	n := c.add(nil)
	n.start()
	c.change(engine.AddLearner, n)
	return n
}

func caseLearner(c *cluster) {
	c.fill(200)
	n := c.addLearner()
	c.awaitCaughtUp()
	// A learner stores and executes commands but does not vote: with one of three voters
	// left, the learner cannot help to form a majority.
	l := c.leader()
	for _, v := range c.nodes[:3] {
		if v != l {
			v.crash()
		}
	}
	c.proposeInVain(l, 3)
	if s := n.g.Status(); s.Suffrage != "learner" {
		c.t.Errorf("%s is a %s", n.id, s.Suffrage)
	}
	for _, v := range c.nodes {
		if v.g == nil {
			v.start()
		}
	}
}

func casePromote(c *cluster) {
	n := c.addLearner()
	c.change(engine.Promote, n)
	if v := c.leader().g.EngineStatus().Membership.Voters(); v != 4 {
		c.t.Fatalf("%d voters", v)
	}
	c.write(put(1))
	c.change(engine.Demote, n)
	c.write(put(2))
	c.awaitCaughtUp()
}

func caseRemoveFollower(c *cluster) {
	f := c.follower()
	c.change(engine.Remove, f)
	c.write(put(1))
	// The removed replica must not disturb the other replicas.
	l, term := c.leader(), c.leader().g.EngineStatus().Term
	c.sleep(20 * time.Second)
	if now := c.leader(f); now != l || now.g.EngineStatus().Term != term {
		c.t.Errorf("a removed replica disturbed the group: %s in term %d, %s in term %d", l.id, term, now.id, now.g.EngineStatus().Term)
	}
	f.closeCleanly()
}

func caseRemoveLeader(c *cluster) {
	stop := c.load(3)
	old := c.leader()
	c.change(engine.Remove, old)
	c.leader(old)
	c.write(put(1))
	stop()
	old.closeCleanly()
}

func caseReplace(c *cluster) {
	stop := c.load(4)
	c.fill(300)
	dead := c.follower()
	dead.crash()
	dead.wipe()
	n := c.addLearner()
	c.change(engine.Promote, n)
	c.change(engine.Remove, dead)
	m := c.leader().g.EngineStatus().Membership
	if _, still := m.Find(dead.id); still || m.Voters() != 3 {
		c.t.Errorf("membership %+v", m)
	}
	c.leader().crash()
	c.leader()
	c.write(put(1))
	stop()
	for _, v := range c.nodes {
		if v.g == nil && v != dead {
			v.start()
		}
	}
}

func caseOneChange(c *cluster) {
	l := c.leader()
	based := l.g.EngineStatus().Membership.ID
	n := c.addLearner()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	err := c.leader().g.Change(ctx, engine.Change{Op: engine.Remove, Node: n.id}, based, true)
	if !errors.Is(err, engine.ErrMembershipChanged) || engine.HappenedOf(err) != engine.No {
		c.t.Errorf("a change based on an old membership: %v", err)
	}
	if _, ok := c.leader().g.EngineStatus().Membership.Find(n.id); !ok {
		c.t.Error(mark.Unsafe + "the refused change was made")
	}
	err = c.leader().g.Change(ctx, engine.Change{Op: engine.AddLearner, Node: n.id}, 0, false)
	if !errors.Is(err, engine.ErrConflict) {
		c.t.Errorf("adding a member again: %v", err)
	}
}

func caseWouldLoseQuorum(c *cluster) {
	c.write(put(1))
	f := c.follower()
	f.crash()
	c.sleep(5 * time.Second)
	l := c.leader()
	for _, n := range c.nodes {
		if n == f || n == l {
			continue
		}
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		err := l.g.Change(ctx, engine.Change{Op: engine.Remove, Node: n.id}, 0, false)
		cancel()
		if !errors.Is(err, engine.ErrWouldLoseQuorum) || engine.HappenedOf(err) != engine.No {
			c.t.Errorf("with %s dead, removing %s: %v", f.id, n.id, err)
		}
	}
	f.start()
	c.awaitCaughtUp()
}

func caseTransfer(c *cluster) {
	stop := c.load(4)
	for range 3 {
		l, to := c.leader(), c.follower()
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		err := l.g.Transfer(ctx, to.id)
		cancel()
		if err != nil {
			c.t.Errorf("transfer from %s to %s: %v", l.id, to.id, err)
		}
		c.until("the chosen node leads", func() bool { return to.g.EngineStatus().Role == engine.RoleLeader })
	}
	stop()
	l := c.leader()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if err := l.g.Transfer(ctx, "nobody"); !errors.Is(err, engine.ErrNoSuchNode) {
		c.t.Errorf("transfer to nobody: %v", err)
	}
	if err := c.follower().g.Transfer(ctx, l.id); !errors.Is(err, engine.ErrNotLeader) {
		c.t.Errorf("transfer asked of a follower: %v", err)
	}
}
