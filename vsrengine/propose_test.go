package vsrengine

import (
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// head returns the last op in the replica's log. It makes the loop run.
func (n *node) head() (op vsr.Op) {
	n.c.T.Helper()
	if err := n.E.runInLoop(func() error { op = n.E.core.Status().Head; return nil }); err != nil {
		n.c.T.Fatal(err)
	}
	return op
}

// batchesOf returns how many batches the leader needs for callers that each send one command after the
// other. All callers except the first begin while the first command is in flight. After a few commands,
// which bring them together, the callers pause after each answer.
func (n *node) batchesOf(callers, commandsEach int, pause time.Duration) int {
	before := n.head()
	var running sync.WaitGroup
	for i := range callers {
		running.Go(func() {
			time.Sleep(time.Duration(min(i, 1)) * 100 * time.Microsecond)
			for k := range commandsEach {
				ref := uint64(1000*(i+1) + k)
				n.E.Propose([]engine.Proposal{{Kind: engine.KindCommand, Data: []byte("a"), Ref: ref}})
				if o := n.Outcome(ref); o.Err != nil {
					n.c.T.Error(o.Err)
				}
				if k >= 5 {
					time.Sleep(pause)
				}
			}
		})
	}
	running.Wait()
	return int(n.head() - before)
}

// TestCallersShareBatches: at first, each of two callers sends its command while the other's is in flight.
// Their replicas are close, so soon both share their batches.
func TestCallersShareBatches(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.Start()
		c.Leader().Write("first")
		c.syncsTake(2 * time.Millisecond)
		const commands = 100
		if batches := c.Leader().batchesOf(2, commands, 0); batches > commands*5/4 {
			t.Errorf("%d batches for %d commands of each caller", batches, commands)
		}
	})
}

// TestManyCallersShareBatches: callers stay together even if they are more than the Go scheduler runs
// during one yield. With a pause, they are like the callers of a host that answers in another goroutine.
func TestManyCallersShareBatches(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // so a busy computer cannot delay the callers without the loop
	for _, pause := range []time.Duration{0, time.Microsecond} {
		bubble(t, 3, func(t *testing.T, c *cluster) {
			c.Start()
			c.Leader().Write("first")
			c.syncsTake(2 * time.Millisecond)
			const commands = 40
			if batches := c.Leader().batchesOf(200, commands, pause); batches > commands*3/2 {
				t.Errorf("with a pause of %s: %d batches for %d commands of each caller", pause, batches, commands)
			}
		})
	}
}

// TestReadsDoNotWaitForCallers: a read that is decided gets its answer before the loop waits for callers.
func TestReadsDoNotWaitForCallers(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		c.Start()
		lead := c.Leader()
		lead.Write("a")
		e, answered := lead.E, false
		err := e.runInLoop(func() error {
			e.ReadIndexAsync(func(_ engine.Position, err error) { answered = err == nil })
			e.askReads()
			e.answered, e.justAnswered = 2, true
			if e.awaitCallers(); !answered {
				t.Error("the read has no answer after the wait")
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	})
}

// eagerHost calls a function after it has recorded outcomes.
type eagerHost struct {
	engine.Host
	next func()
}

func (h eagerHost) Resolve(outcomes []engine.Outcome) {
	h.Host.Resolve(outcomes)
	h.next()
}

// TestProposalsLeaveTimeForOtherWork: a single replica in memory answers each command at once. Its loop
// must do its other work even if the next command is always there already.
func TestProposalsLeaveTimeForOtherWork(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		const commands = 1000
		n := c.Nodes[0]
		var sent uint64 // after the first command, only the loop uses it
		send := func() {
			if sent++; sent <= commands {
				n.E.Propose([]engine.Proposal{{Kind: engine.KindCommand, Data: []byte("a"), Ref: sent}})
			}
		}
		ranAfter := make(chan uint64, 1)
		open := n.New
		n.Config.Durability = "memory"
		n.New = func(conf engine.Config) (*replica, error) {
			conf.Host = eagerHost{conf.Host, func() {
				if sent == 1 {
					n.E.enqueue(func() { ranAfter <- sent })
				}
				send()
			}}
			return open(conf)
		}
		c.Start()
		c.Leader()
		send()
		n.Outcome(commands)
		if after := <-ranAfter; after > commands/10 {
			t.Errorf("other work had to wait for %d commands", after)
		}
	})
}
