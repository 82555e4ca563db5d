package enginetest

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/text/mark"
)

func caseCutLeader(c *cluster) {
	stop := c.load(4)
	old := c.leader()
	old.isolate()
	c.leader(old)
	c.write(put(1))
	c.until("the old leader steps down", func() bool { return old.g.EngineStatus().Role != engine.RoleLeader })
	old.heal()
	stop()
	c.awaitCaughtUp()
}

// caseCutOneWay cuts the leader's links in one direction, first outgoing, then incoming.
// Neither cut may stop the group, however long it lasts.
func caseCutOneWay(c *cluster) {
	for _, outward := range []bool{true, false} {
		old := c.leader()
		stop := c.load(3)
		for _, o := range c.nodes {
			if o == old {
				continue
			}
			if outward {
				old.cutTo(o)
			} else {
				o.cutTo(old)
			}
		}
		l := c.leader(old)
		stop()
		c.sleep(20 * time.Second)
		if now := c.leader(old); now != l {
			c.t.Errorf("leadership moved from %s to %s while one node was cut off one way", l.id, now.id)
		}
		old.heal()
		c.awaitCaughtUp()
	}
	// A follower that can send but not receive must not unseat the leader.
	l := c.leader()
	f := c.follower()
	for _, o := range c.nodes {
		if o != f {
			o.cutTo(f)
		}
	}
	c.sleep(20 * time.Second)
	if now := c.leader(f); now != l {
		c.t.Errorf("a follower that receives nothing unseated %s", l.id)
	}
	f.heal()
}

// caseBridge: two pairs of nodes can reach each other only through the fifth node.
func caseBridge(c *cluster) {
	stop := c.load(4)
	for _, a := range c.nodes[:2] {
		for _, b := range c.nodes[2:4] {
			a.cut(b)
		}
	}
	c.sleep(2 * time.Second)
	stop()
	c.sleep(15 * time.Second)
	c.write(put(1))
	c.healAll()
	c.awaitCaughtUp()
}

func caseMinority(c *cluster) {
	l := c.leader()
	f := c.follower()
	for _, a := range []*node{l, f} {
		for _, b := range c.nodes {
			if b != l && b != f {
				a.cut(b)
			}
		}
	}
	c.proposeInVain(l, 5)
	if _, err := c.query(l, "key1", service.ReadQuery{}); err == nil {
		c.t.Error(mark.Unsafe + "a minority answered a linearizable read")
	}
	c.leader(l, f)
	c.write(put(1))
	c.healAll()
	c.awaitCaughtUp()
}

// caseHalves splits four voters into two pairs, and finds a majority of (n+1)/2. At most one pair may commit.
func caseHalves(c *cluster) {
	c.leader()
	pairs := [][]*node{c.nodes[:2], c.nodes[2:]}
	for _, a := range pairs[0] {
		for _, b := range pairs[1] {
			a.cut(b)
		}
	}
	c.sleep(5 * time.Second) // for an election
	commits := func(n *node) bool {
		ctx, cancel := context.WithTimeout(context.Background(), 500*time.Millisecond)
		defer cancel()
		_, err := n.g.Propose(ctx, service.Command{Data: put(1)})
		return err == nil
	}
	if slices.ContainsFunc(pairs[0], commits) && slices.ContainsFunc(pairs[1], commits) {
		c.t.Fatal(mark.Unsafe + "both halves of a group of four acknowledged a command: a majority is n/2+1")
	}
	c.healAll()
	c.write(put(2))
	c.awaitCaughtUp()
	old := c.leader()
	old.isolate()
	c.leader(old)
	c.write(put(3))
	old.heal()
	c.awaitCaughtUp()
}

// casePauseLeader delays everything that a leader sends and receives, then delivers it:
// old messages arrive late.
func casePauseLeader(c *cluster) {
	stop := c.load(6)
	for _, d := range []time.Duration{100 * time.Millisecond, 2 * time.Second, 10 * time.Second} {
		old := c.leader()
		old.isolate() // connections stall but lose nothing
		c.sleep(d)
		old.heal()
		c.leader()
		c.sleep(200 * time.Millisecond)
	}
	stop()
}

// caseFaultsUnderLoad injects random faults of all kinds, from a fixed seed.
func caseFaultsUnderLoad(c *cluster) {
	rng := rand.New(rand.NewPCG(3, 14))
	stop := c.load(8)
	for range 15 {
		n := c.nodes[rng.IntN(len(c.nodes))]
		switch rng.IntN(6) {
		case 0:
			n.isolate()
		case 1:
			n.cutTo(c.nodes[rng.IntN(len(c.nodes))])
		case 2:
			if len(c.live()) > 3 && c.canStop(n) {
				n.crash()
			}
		case 3:
			n.ledger.crashMachine()
		case 4:
			c.healAll()
		case 5:
			for _, n := range c.nodes {
				if n.g == nil {
					n.start()
				}
			}
		}
		c.sleep(time.Duration(rng.IntN(1500)) * time.Millisecond)
	}
	c.healAll()
	for _, n := range c.nodes {
		if n.g == nil {
			n.start()
		}
	}
	c.leader()
	stop()
}

// caseMachineHangs: one replica's machine hangs for a minute. The replica still stores
// entries and votes, and the group still commits.
func caseMachineHangs(c *cluster) {
	hang := time.Minute
	if c.s.Real {
		hang = 8 * time.Second
	}
	f := c.follower()
	f.ledger.hangApply()
	c.write(put(1))
	for _, n := range c.nodes {
		if n != f && n != c.leader() {
			n.crash() // so that the quorum needs the replica whose machine hangs
		}
	}
	for end := time.Now().Add(hang); time.Now().Before(end); {
		c.write(put(2))
		c.sleep(500 * time.Millisecond)
	}
	s := f.g.Status()
	if l := c.leader().g.EngineStatus(); s.Last < l.Commit {
		c.t.Errorf("the replica has stored %d of %d", s.Last, l.Commit)
	}
	if s.Machine.State != "slow" {
		c.t.Errorf("its machine is reported as %s", s.Machine.State)
	}
	if _, err := c.query(f, "key1", service.ReadQuery{Consistency: service.Stale, After: c.write(put(3)).Token}); err == nil {
		c.t.Error(mark.Unsafe + "a replica answered a read before its machine had executed the command")
	}
	f.ledger.release()
	for _, n := range c.nodes {
		if n.g == nil {
			n.start()
		}
	}
	c.awaitCaughtUp()
}

// caseMachineLost: a leader whose machine does not recover hands leadership to a replica
// whose machine runs.
func caseMachineLost(c *cluster) {
	old := c.leader()
	old.ledger.hangApply()
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	_, err := old.g.Propose(ctx, service.Command{Data: put(1)})
	cancel()
	if err == nil {
		c.t.Fatal("a hanging machine answered")
	}
	c.until("leadership moves to a replica with a machine", func() bool {
		return c.leader(old) != nil && old.g.EngineStatus().Role != engine.RoleLeader
	})
	c.write(put(2))
	old.ledger.release()
	c.awaitCaughtUp()
}

// caseBackPressure fills every queue. Commands that do not fit are refused at once and
// never executed. Accepted commands are answered exactly once.
func caseBackPressure(c *cluster) {
	l := c.leader()
	l.isolate() // nothing can be committed, so the queues fill up
	const n = 40_000
	var mu sync.Mutex
	var wg sync.WaitGroup
	busy, maybe := 0, 0
	wg.Add(n)
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	for range n / 1000 {
		cs := make([]service.Command, 1000)
		for i := range cs {
			cs[i].Data = put(i)
		}
		l.g.ProposeAsync(ctx, cs, func(_ int, _ service.Receipt, err error) {
			defer wg.Done()
			mu.Lock()
			defer mu.Unlock()
			switch {
			case errors.Is(err, engine.ErrBusy), errors.Is(err, engine.ErrNotLeader): // the replica may have lost leadership by now
				busy++
			case engine.HappenedOf(err) == engine.Maybe:
				maybe++
			}
		})
	}
	mu.Lock()
	if busy < n-20_000 {
		c.t.Errorf("%d of %d refused; the queue is not bounded", busy, n)
	}
	mu.Unlock()
	l.heal()
	c.leader()
	c.sleep(5 * time.Second)
	cancel()
	wg.Wait()
	c.write(put(1))
}
