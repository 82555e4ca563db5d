package enginetest

import (
	"context"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/text/mark"
)

// caseRemovedRestarts: a replica that was removed and restarted must not disturb the
// group or vote in it. It can be added again.
func caseRemovedRestarts(c *cluster) {
	c.fill(100)
	c.awaitCaughtUp()
	f := c.follower()
	c.change(engine.Remove, f)
	f.crash()
	c.write(put(1))
	f.start()
	l, term := c.leader(), c.leader().g.EngineStatus().Term
	c.sleep(20 * time.Second)
	if s := l.g.EngineStatus(); s.Role != engine.RoleLeader || s.Term != term {
		c.t.Errorf("a removed replica disturbed the group: %s is %s in term %d, and led in %d", l.id, s.Role, s.Term, term)
	}
	if f.g.EngineStatus().Role == engine.RoleLeader {
		c.t.Error(mark.Unsafe + "a removed replica leads")
	}
	// With one of the two voters cut off, the removed replica must not vote in its place.
	for _, n := range c.nodes {
		if n != f && n != l {
			n.isolate()
		}
	}
	c.proposeInVain(l, 3)
	c.healAll()
	c.write(put(2))

	c.change(engine.AddLearner, f)
	c.change(engine.Promote, f)
	c.write(put(3))
	c.awaitCaughtUp()
	c.transferTo(f)
	c.write(put(4))
}

// transferTo transfers leadership to a node, and retries until that node leads.
func (c *cluster) transferTo(n *node) {
	c.t.Helper()
	c.until(string(n.id)+" leads", func() bool {
		l := c.leader()
		if l == n {
			return true
		}
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		_ = l.g.Transfer(ctx, n.id) // retried until the node leads
		return n.g.EngineStatus().Role == engine.RoleLeader
	})
}

// caseLearnersCount: there are more learners than voters, but learners have no influence. A
// leader that reaches only learners commits nothing, and a group still commits if it cannot
// reach its learners.
func caseLearnersCount(c *cluster) {
	var learners []*node
	for range 4 {
		learners = append(learners, c.addLearner())
	}
	c.fill(100)
	c.awaitCaughtUp()
	for _, n := range learners {
		n.isolate()
	}
	c.write(put(1))
	c.healAll()
	c.awaitCaughtUp()
	l := c.leader()
	for _, v := range c.nodes[:3] {
		if v == l {
			continue
		}
		for _, o := range append([]*node{l}, learners...) {
			v.cut(o)
		}
	}
	c.proposeInVain(l, 5)
	now := c.leader(l)
	if contains(learners, now) {
		c.t.Errorf(mark.Unsafe+"learner %s leads", now.id)
	}
	c.write(put(2))
	c.healAll()
	c.awaitCaughtUp()
	for _, n := range learners {
		if s := n.g.Status(); s.Suffrage != "learner" || s.Role != engine.RoleLearner.String() {
			c.t.Errorf("%s is a %s and reports the role %s", n.id, s.Suffrage, s.Role)
		}
	}
}

// caseNoQuorumForLong: no node reaches another for minutes. Reads and writes wait or are
// refused, and queues stay bounded. The group recovers by itself.
func caseNoQuorumForLong(c *cluster) {
	c.write(put(1))
	l := c.leader()
	for _, a := range c.nodes {
		a.isolate()
	}
	stop := c.load(4)
	for range 4 {
		c.sleep(40 * time.Second)
		for _, n := range c.nodes {
			ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
			_, err := n.g.Propose(ctx, service.Command{Data: put(9)})
			cancel()
			if err == nil {
				c.t.Errorf(mark.Unsafe+"%s acknowledged a write without a quorum", n.id)
			}
		}
	}
	if s := l.g.EngineStatus(); s.Last > s.Commit+engine.Position(40_000) {
		c.t.Errorf("%s collected %d entries that cannot be committed", l.id, s.Last-s.Commit)
	}
	if n := stop(); n != 0 {
		c.t.Errorf(mark.Unsafe+"%d operations were answered without a quorum", n)
	}
	c.healAll()
	c.mustRead("key1", "value1")
	c.write(put(2))
	c.awaitCaughtUp()
}

// caseMemoryMinority: replicas that lose their memory get the state back from the other
// replicas. This is repeated until no replica has kept its memory from the start.
func caseMemoryMinority(c *cluster) {
	c.fill(500)
	stop := c.load(4)
	for range 2 {
		for _, n := range c.nodes {
			n.crash()
			c.write(put(1))
			n.start()
			c.awaitCaughtUp(n)
		}
	}
	stop()
	c.mustRead("key1", "value1")
}

// caseMemoryLost: if only a minority of the replicas still has its memory, acknowledged
// commands may be lost. The group must not serve, no replica may start from an empty state,
// and each must report the reason.
func caseMemoryLost(c *cluster) {
	c.fill(100)
	c.awaitCaughtUp()
	lost := []*node{c.leader(), c.follower()}
	for _, n := range lost {
		n.crashNow()
	}
	for _, n := range lost {
		n.start()
	}
	c.expectNoService(30*time.Second, lost...)
	for _, n := range c.nodes {
		n.crashNow()
	}
	for _, n := range c.nodes {
		n.start()
	}
	c.expectNoService(30*time.Second, c.nodes...)
	c.unusable = true
}

// expectNoService checks for the time d that no replica answers commands or linearizable reads.
// Then the nodes in sayWhy must report the reason.
func (c *cluster) expectNoService(d time.Duration, sayWhy ...*node) {
	c.t.Helper()
	for range 10 {
		c.sleep(d / 10)
		for _, n := range c.nodes {
			ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
			_, err := n.g.Propose(ctx, service.Command{Data: put(1)})
			cancel()
			if engine.HappenedOf(err) == engine.Yes || err == nil {
				c.t.Errorf(mark.Unsafe+"%s accepted a command: %v", n.id, err)
			}
			if _, err := c.query(n, "fill1", service.ReadQuery{}); err == nil {
				c.t.Errorf(mark.Unsafe+"%s answered a linearizable read", n.id)
			}
		}
	}
	for _, n := range sayWhy {
		if s := n.g.Status(); s.Warning == "" && s.Err == "" {
			c.t.Errorf("%s does not report that the group has lost its memory: %+v", n.id, s)
		}
	}
}
