package vsrengine

import (
	"context"
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/protocol/vsrwire"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// The loop passes input to the core and carries out the core's output (driver.go). It runs in the
// replica's own goroutine. Other goroutines leave their input in the mail, and wake it.

// mail holds what other goroutines have left for the loop.
type mail struct {
	mu         sync.Mutex
	messages   []arrival
	bytes      int
	calls      []func()
	durable    vsr.Ticket
	sealFailed bool
}

// arrival is a message or a hello from a node. If both are nil, "connected" is true:
// the node has opened a new connection.
type arrival struct {
	from      engine.NodeID
	message   *vsr.Message
	hello     *vsrwire.Hello
	connected bool
}

// mailBytesMax bounds the messages that wait for the loop. Messages beyond it are
// dropped: the protocol repeats everything that matters.
const mailBytesMax = 64 << 20

// wake makes the loop check its mail, its inbox and the waiting reads.
func (e *replica) wake() { notify.Poke(e.wakeUp) }

// enqueue makes the loop run f. It returns false if the loop has ended.
func (e *replica) enqueue(f func()) bool {
	defer e.wake()
	return e.addCall(f)
}

// enqueueNews is like enqueue, for news that concerns all groups of the node (wakequeue.go).
func (e *replica) enqueueNews(f func()) {
	e.addCall(f)
	e.hub.wakes.add(e)
}

func (e *replica) addCall(f func()) bool {
	e.mail.mu.Lock()
	defer e.mail.mu.Unlock()
	if e.mail.calls == nil {
		return false
	}
	e.mail.calls = append(e.mail.calls, f)
	return true
}

// onDurable is called by the journal's writer.
func (e *replica) onDurable(t vsr.Ticket) {
	e.mail.mu.Lock()
	e.mail.durable = max(e.mail.durable, t)
	e.mail.mu.Unlock()
	e.wake()
}

// onTicks is called by the hub while the replica does not rest. It wakes the loop if the
// replica has something to do. It returns the number of ticks until the next call.
func (e *replica) onTicks(now uint64) int {
	if due := e.due.Load(); now < due {
		return int(due - now)
	}
	e.wake()
	return int(e.quiet.Load()) + 1 // the loop has not run yet, so assume that the replica will be idle for as many ticks as before
}

// receive is called by the hub's readers with messages for this group. The caller must make the loop
// run afterwards.
func (e *replica) receive(from engine.NodeID, items []vsrwire.Item) {
	if e.trace != nil {
		e.trace.onReceived(from, items)
	}
	dropped := 0
	e.mail.mu.Lock()
	for i := range items {
		if e.mail.bytes+items[i].Bytes > mailBytesMax {
			dropped++
			continue
		}
		e.mail.bytes += items[i].Bytes
		e.mail.messages = append(e.mail.messages, arrival{from: from, message: items[i].Message, hello: items[i].Hello})
	}
	e.mail.mu.Unlock()
	if dropped > 0 {
		e.counts.receiveDropped.Add(uint64(dropped))
	}
}

// onConnect is called by the hub's readers when a peer opens a control connection,
// before any message from that connection.
func (e *replica) onConnect(from engine.NodeID) {
	e.mail.mu.Lock()
	e.mail.messages = append(e.mail.messages, arrival{from: from, connected: true})
	e.mail.mu.Unlock()
	e.hub.wakes.add(e)
}

// run is the replica's goroutine. It counts its turns, so that the hub can see whether an iteration
// ends (hang.go).
func (e *replica) run() {
	defer context.AfterFunc(e.Context(), e.wake)() // cheaper than a select in each iteration
	for !e.HasStopped() {
		e.turns.Add(1)
		e.iterate()
		e.turns.Add(1)
		<-e.wakeUp
	}
}
