package enginetest

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/text/mark"
)

// caseSessions: every client's commands are executed once, even if leaders fail while
// commands are in flight. Some commands add to a counter, so the check of the history
// finds a command that was executed twice.
func caseSessions(c *cluster) {
	stop := c.load(8)
	for i := range 8 {
		switch l := c.leader(); i % 4 {
		case 0:
			l.crash()
			c.leader()
			l.start()
		case 1:
			l.isolate()
			c.leader(l)
			l.heal()
		case 2:
			// The leader can send but not receive. Commands are committed, but each
			// caller only learns that its command may have been executed, and retries.
			for _, o := range c.nodes {
				if o != l {
					o.cutTo(l)
				}
			}
			c.leader(l)
			l.heal()
		default:
			ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
			_ = l.g.Transfer(ctx, "") // a failed transfer disturbs the group too
			cancel()
		}
		c.sleep(300 * time.Millisecond)
	}
	if n := stop(); n < 20 {
		c.t.Errorf("only %d answers: too little load for this test", n)
	}
}

func caseReadLevels(c *cluster) {
	token := c.write(put(1)).Token
	l, f := c.leader(), c.follower()
	read := func(n *node, q service.ReadQuery) (service.Answer, string, error) {
		a, err := c.query(n, "key1", q)
		if err != nil {
			return a, "", err
		}
		out, err := decodeRead(a.Value)
		return a, out.Value, err
	}
	for _, level := range []service.Consistency{service.Linearizable, service.FromLeader} {
		if a, v, err := read(l, service.ReadQuery{Consistency: level}); err != nil {
			c.t.Errorf("%s on the leader: %v", level, err)
		} else if v != "value1" || a.Token.Number < token.Number {
			c.t.Errorf(mark.Unsafe+"%s on the leader: %+v %q", level, a, v)
		}
		_, _, err := read(f, service.ReadQuery{Consistency: level})
		var e *engine.Error
		if !errors.As(err, &e) || e.Code != engine.CodeNotLeader || e.Leader != l.id {
			c.t.Errorf("%s on a follower: %v", level, err)
		}
	}
	// A stale read may return old data. But a stale read with the token of a write
	// waits for that write.
	for i := range 20 {
		token := c.write(put(100 + i)).Token
		a, err := c.query(f, "key1", service.ReadQuery{Consistency: service.Stale, After: token})
		if err != nil {
			c.t.Fatalf("own write %d not read: %v", token.Number, err)
		} else if a.Token.Number < token.Number {
			c.t.Fatalf(mark.Unsafe+"own write %d not read: %+v", token.Number, a)
		}
	}
	// A stale answer reports how old it may be.
	f.isolate()
	c.sleep(3 * time.Second)
	a, err := c.query(f, "key1", service.ReadQuery{Consistency: service.Stale})
	if err != nil || a.Age < 2*time.Second {
		c.t.Errorf("cut off for 3 s: age %s, %v", a.Age, err)
	}
	f.heal()
}

func caseReadAfterElection(c *cluster) {
	c.write(put(1))
	for range 3 {
		l := c.leader()
		l.crash()
		c.mustRead("key1", "value1") // since the crash there was an election but no write
		l.start()
	}
}

// caseReadAfterNoOp: after the restart there is a snapshot but no command to execute. A
// read must not wait for a command.
func caseReadAfterNoOp(c *cluster) {
	c.write(put(1))
	c.awaitCaughtUp()
	for _, n := range c.nodes {
		c.snapshot(n)
	}
	for _, n := range c.nodes {
		n.closeCleanly()
	}
	for _, n := range c.nodes {
		n.start()
	}
	c.mustRead("key1", "value1")
	// Restart again: since the last restart, the log got only the engine's own entries.
	for _, n := range c.nodes {
		n.crash()
	}
	for _, n := range c.nodes {
		n.start()
	}
	c.mustRead("key1", "value1")
}

func caseReadDuringChange(c *cluster) {
	stop := c.load(6)
	n := c.addLearner()
	c.change(engine.Promote, n)
	c.change(engine.Remove, c.follower())
	c.change(engine.Demote, c.follower())
	stop()
}

// caseDeposedReads: a leader that was replaced without noticing must not answer
// linearizable reads with old data.
func caseDeposedReads(c *cluster) {
	c.write(kv.Put("x", []byte("old"), 0))
	old := c.leader()
	old.isolate()
	type answer struct {
		value string
		err   error
	}
	answers := make(chan answer, 100)
	stop := make(chan struct{})
	endReads := sync.OnceFunc(func() { close(stop) })
	defer endReads()
	g := old.g
	c.spawn(func() {
		defer close(answers)
		for {
			select {
			case <-stop:
				return
			case <-time.After(time.Millisecond):
			}
			ctx, cancel := context.WithTimeout(context.Background(), 200*time.Millisecond)
			a, err := query(ctx, g, service.ReadQuery{Data: getQuery("x")})
			cancel()
			out, _ := decodeRead(a.Value)
			answers <- answer{out.Value, err}
		}
	})
	drained := make(chan struct{})
	c.spawn(func() {
		defer close(drained)
		for a := range answers {
			if a.err == nil && a.value != "new" {
				c.violated("Linearizability", "a deposed leader answered %q", a.value)
			}
		}
	})
	c.leader(old)
	c.write(kv.Put("x", []byte("new"), 0))
	c.sleep(time.Second)
	old.heal() // messages in flight arrive late
	c.sleep(2 * time.Second)
	endReads()
	<-drained
	c.mustRead("x", "new")
}
