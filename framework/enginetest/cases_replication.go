package enginetest

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/text/mark"
)

func put(i int) []byte { return kv.Put(fmt.Sprintf("key%d", i), fmt.Appendf(nil, "value%d", i), 0) }

// mustRead reads a key linearizably from the present leader.
func (c *cluster) mustRead(key, want string) {
	c.t.Helper()
	var a service.Answer
	var err error
	c.until("a read", func() bool {
		a, err = c.query(c.leader(), key, service.ReadQuery{})
		return !errors.Is(err, engine.ErrNotLeader) // leadership has moved since c.leader()
	})
	if err != nil {
		c.t.Fatalf("read %s: %v", key, err)
	}
	if out, err := decodeRead(a.Value); err != nil || out.Value != want {
		c.t.Fatalf(mark.Unsafe+"read %s: %q %v, want %q", key, out.Value, err, want)
	}
}

func (c *cluster) query(n *node, key string, q service.ReadQuery) (service.Answer, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	q.Data = getQuery(key)
	for {
		a, err := query(ctx, n.g, q)
		isCatchingUp := q.Consistency == service.Stale && errors.Is(err, engine.ErrNotLeader)
		if !isCatchingUp || ctx.Err() != nil {
			return a, err
		}
		time.Sleep(5 * time.Millisecond)
	}
}

func caseElect(c *cluster) {
	l := c.leader()
	c.until("all replicas know the leader", func() bool {
		for _, n := range c.nodes {
			s := n.g.EngineStatus()
			if s.Leader != l.id || s.Membership.Voters() != 3 {
				return false
			}
		}
		return true
	})
	c.sleep(10 * time.Second)
	if now := c.leader(); now != l {
		c.t.Errorf("leadership moved from %s to %s though nothing failed", l.id, now.id)
	}
}

func caseReplicate(c *cluster) {
	for i := range 100 {
		if r := c.write(put(i)); r.Token.Number != uint64(i)+1 {
			c.t.Fatalf(mark.Unsafe+"command %d was given number %d", i+1, r.Token.Number)
		}
	}
	c.awaitCaughtUp()
	for _, n := range c.nodes {
		a, err := c.query(n, "key99", service.ReadQuery{Consistency: service.Stale})
		if err != nil {
			c.t.Fatal(err)
		}
		if out, _ := decodeRead(a.Value); out.Value != "value99" || a.Token.Number != 100 {
			c.t.Fatalf(mark.Unsafe+"%s: %+v %+v", n.id, a, out)
		}
	}
}

func caseOneReplica(c *cluster) {
	c.write(put(1))
	c.nodes[0].crash()
	c.nodes[0].start()
	c.mustRead("key1", "value1")
	c.write(put(2))
	c.mustRead("key2", "value2")
}

func caseFiveReplicas(c *cluster) {
	c.fill(500)
	c.follower().crash()
	c.follower().crash()
	c.write(put(1))
	c.mustRead("key1", "value1")
	for _, n := range c.nodes {
		if n.g == nil {
			n.start()
		}
	}
}

func caseFailOver(c *cluster) {
	stop := c.load(4)
	c.sleep(200 * time.Millisecond)
	old := c.leader()
	old.crash()
	c.leader()
	c.sleep(200 * time.Millisecond)
	old.start()
	c.sleep(200 * time.Millisecond)
	if n := stop(); n == 0 {
		c.t.Error("nothing was answered")
	}
}

func caseFailOverAgain(c *cluster) {
	stop := c.load(4)
	for range 5 {
		old := c.leader()
		old.crash()
		c.leader()
		old.start()
		c.sleep(100 * time.Millisecond)
	}
	stop()
}

func caseCrashAll(c *cluster) {
	c.fill(300)
	c.write(put(7))
	for _, n := range c.nodes {
		n.crash()
	}
	for _, n := range c.nodes {
		n.start()
	}
	c.mustRead("key7", "value7")
}

func caseNewAddresses(c *cluster) {
	c.write(put(1))
	before := c.network.Addresses()
	for _, n := range c.nodes {
		n.closeCleanly()
	}
	for _, n := range c.nodes {
		n.start() // at a new port
	}
	for id, a := range c.network.Addresses() {
		if a == before[id] {
			c.t.Fatalf("%s came back at %s; the test needs a new address", id, a)
		}
	}
	c.mustRead("key1", "value1")
	c.write(put(2))
}

func caseShutdown(c *cluster) {
	c.write(put(1))
	old := c.leader()
	term := old.g.EngineStatus().Term
	ctx, cancel := context.WithTimeout(context.Background(), clientTimeout)
	r, err := old.g.Propose(ctx, service.Command{Data: put(2)})
	cancel()
	if err != nil {
		c.t.Fatal(err)
	}
	old.closeCleanly()
	l := c.leader()
	if now := l.g.EngineStatus().Term; now <= term {
		c.t.Errorf("term %d after %d", now, term)
	}
	if s := l.g.Status(); s.Number < r.Token.Number {
		c.t.Errorf(mark.Unsafe+"the new leader has executed %d commands, but command %d was acknowledged", s.Number, r.Token.Number)
	}
	old.start()
}
