package enginetest

import (
	"context"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/text/mark"
)

// caseElectionSafety provokes competing elections by cutting different links each time.
func caseElectionSafety(c *cluster) {
	for round := range 12 {
		for i, n := range c.nodes {
			n.cut(c.nodes[(i+round+1)%len(c.nodes)])
		}
		c.sleep(700 * time.Millisecond)
		c.healAll()
		c.sleep(400 * time.Millisecond)
	}
	c.mu.Lock()
	terms := len(c.leaders)
	c.mu.Unlock()
	if terms == 0 {
		c.t.Error("no replica ever led: the test proves nothing")
	}
}

// caseLeaderAppendOnly makes a leader collect uncommitted entries, lose leadership and
// rejoin.
func caseLeaderAppendOnly(c *cluster) {
	for range 3 {
		old := c.leader()
		old.isolate()
		c.proposeInVain(old, 20)
		c.leader(old)
		c.write(put(1))
		old.heal()
		c.awaitCaughtUp()
	}
}

// proposeInVain proposes commands that cannot be committed now, and checks that none is
// acknowledged.
func (c *cluster) proposeInVain(n *node, count int) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 500*time.Millisecond)
	defer cancel()
	cs := make([]service.Command, count)
	for i := range cs {
		cs[i].Data = put(1000 + i)
	}
	done := make(chan error, count)
	n.g.ProposeAsync(ctx, cs, func(_ int, _ service.Receipt, err error) { done <- err })
	for range count {
		if err := <-done; err == nil {
			c.t.Error(mark.Unsafe + "a command was acknowledged without a quorum")
		}
	}
}

// caseLogMatching leaves different uncommitted entries at the end of each log.
func caseLogMatching(c *cluster) {
	for range 4 {
		old := c.leader()
		old.isolate()
		c.proposeInVain(old, 10)
		c.fill(20)
		c.leader(old).isolate()
		old.heal()
		c.sleep(3 * time.Second)
		c.healAll()
		c.fill(20)
		c.awaitCaughtUp()
	}
}

// caseLeaderCompleteness crashes leaders right after they have answered.
func caseLeaderCompleteness(c *cluster) {
	for i := range 6 {
		l := c.leader()
		c.fill(50)
		c.write(put(i))
		c.leader().crash()
		c.leader()
		if l.g == nil {
			l.start()
		}
		for _, n := range c.nodes {
			if n.g == nil {
				n.start()
			}
		}
	}
	c.mustRead("key5", "value5")
}

// caseStateMachineSafety crashes machines again and again, so that they restart and
// execute the log again while the group serves.
func caseStateMachineSafety(c *cluster) {
	stop := c.load(6)
	for i := range 9 {
		c.nodes[i%3].ledger.crashMachine()
		c.sleep(300 * time.Millisecond)
		if i == 4 {
			_, _ = c.leader().g.Snapshot(context.Background()) // the leader's machine may be down
		}
	}
	stop()
}
