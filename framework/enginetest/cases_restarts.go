package enginetest

import (
	"context"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/text/mark"
)

// caseFiveTwoDown: two of five replicas, the leader and a follower, crash under load. The group
// continues. When a third replica is cut off, nothing can be committed until it is connected
// again.
func caseFiveTwoDown(c *cluster) {
	stop := c.load(4)
	c.sleep(300 * time.Millisecond)
	down := []*node{c.follower(), c.leader()}
	for _, n := range down {
		n.crash()
	}
	c.leader()
	c.write(put(1))
	if n := stop(); n == 0 {
		c.t.Error("nothing was answered")
	}
	l, f := c.leader(), c.follower()
	f.isolate()
	c.proposeInVain(l, 5)
	f.heal()
	c.leader()
	c.mustRead("key1", "value1")
	c.write(put(2))
	for _, n := range down {
		n.start()
	}
	c.awaitCaughtUp()
}

// caseRollingRestart closes and restarts one replica after the other, at new addresses,
// as a rolling update does.
func caseRollingRestart(c *cluster) {
	stop := c.load(4)
	c.fill(300)
	for range 2 {
		for _, n := range c.nodes {
			c.until("the group can do without "+string(n.id), func() bool { return c.canStop(n) })
			n.closeCleanly()
			c.leader()
			n.start()
			c.awaitCaughtUp(n)
			c.sleep(100 * time.Millisecond)
		}
	}
	if n := stop(); n < 20 {
		c.t.Errorf("only %d answers: too little load for this test", n)
	}
}

// caseCloseAndReopen: replicas that were closed and reopened have their whole log before
// they reach each other.
func caseCloseAndReopen(c *cluster) {
	c.fill(300)
	c.snapshot(c.follower())
	c.write(put(1))
	c.awaitCaughtUp()
	last := c.leader().g.EngineStatus().Commit
	numbers := map[*node]uint64{}
	for _, n := range c.nodes {
		numbers[n] = n.g.Status().Number
		n.closeCleanly()
	}
	for _, n := range c.nodes {
		n.start()
		if s := n.g.EngineStatus(); s.Last < last {
			c.t.Errorf(mark.Unsafe+"%s: reopened with the log up to %d, but closed at %d", n.id, s.Last, last)
		}
		n.isolate() // so that the next node cannot get entries from this node
	}
	c.healAll()
	c.mustRead("key1", "value1")
	c.awaitCaughtUp()
	for _, n := range c.nodes {
		if now := n.g.Status().Number; now < numbers[n] {
			c.t.Errorf(mark.Unsafe+"%s: has executed %d commands, but %d before it was closed", n.id, now, numbers[n])
		}
	}
}

// caseCloseUnderLoad closes replicas while calls are in flight. Each call must return.
// Whether the answers are correct is checked later, with the clients' history.
func caseCloseUnderLoad(c *cluster) {
	stop := c.load(6)
	for i := range 6 {
		n := c.leader()
		if i%2 == 1 {
			n = c.follower()
		}
		c.until("the group can do without "+string(n.id), func() bool { return c.canStop(n) })
		g := n.g
		var wg sync.WaitGroup
		for range 20 {
			wg.Go(guard(c.t, func() {
				ctx, cancel := context.WithTimeout(context.Background(), within)
				defer cancel()
				if r, err := g.Propose(ctx, service.Command{Data: put(i)}); err == nil {
					c.acknowledge(r.Token.Number, put(i))
				}
				_, _ = g.Query(ctx, service.ReadQuery{Data: getQuery("key1")}) // the call must return, whatever its result
			}))
		}
		n.closeCleanly()
		wg.Wait()
		c.leader()
		n.start()
		c.sleep(100 * time.Millisecond)
	}
	if n := stop(); n < 20 {
		c.t.Errorf("only %d answers: too little load for this test", n)
	}
}

// caseSnapshotCutOff: replicas that are cut off can take snapshots of what they have
// executed, and can use them later.
func caseSnapshotCutOff(c *cluster) {
	c.fill(200)
	c.awaitCaughtUp()
	for range 2 {
		l, f := c.leader(), c.follower()
		f.isolate()
		c.fill(100)
		at := c.snapshot(f)
		if s := f.g.EngineStatus(); s.Snapshot != at.Position {
			c.t.Errorf("%s: snapshot at %d, its status says %d", f.id, at.Position, s.Snapshot)
		}
		f.heal()
		c.awaitCaughtUp()
		l.isolate()
		c.proposeInVain(l, 10) // uncommitted entries must not get into the snapshot
		c.snapshot(l)
		now := c.leader(l)
		c.write(put(1))
		c.snapshot(now)
		l.heal()
		c.awaitCaughtUp()
		for _, n := range []*node{f, l} {
			n.crash()
			n.start()
			c.awaitCaughtUp()
		}
	}
}
