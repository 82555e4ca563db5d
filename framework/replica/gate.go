package replica

import (
	"runtime"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// gate holds new proposals while the applier answers many callers. The answered callers soon
// propose their next commands. Without the gate, the engine would begin a batch with the first few
// of them. The callers would then split into two halves that take turns, and each half would pay
// for messages and an fsync of its own.
//
// The gate soon opens again: after the applier has answered one batch or two (see applier.openGate),
// and after gateWait at the latest.
//
// Invariant: proposals are held only while the gate is closed.
type gate struct {
	mu      *sync.Mutex // the lock of "pending"
	closed  bool
	passing bool // a goroutine passes the held proposals to the engine, and then opens the gate
	held    []engine.Proposal
	timer   *time.Timer // opens the gate after gateWait; only the applier uses this field
}

// proposer is where the gate passes proposals: the group's consensus.
type proposer interface{ propose(batch []engine.Proposal) }

const (
	// manyCallers is how many commands a batch must have for the applier to close the gate. With
	// fewer, the gate saves nothing, unless the machine is a process of its own.
	manyCallers = 128
	// someCallers replaces manyCallers if the machine is a process of its own. Each batch then costs
	// more, because it has to wake that process and the applier.
	someCallers = 16
	// gateWait limits how long the gate stays closed for the next batch.
	gateWait = time.Millisecond
)

func (g *gate) close() {
	g.mu.Lock()
	g.closed = true
	g.mu.Unlock()
}

// openLater opens the gate after gateWait, unless the applier opens it before.
func (g *gate) openLater(e proposer) {
	if g.timer == nil {
		g.timer = time.AfterFunc(gateWait, func() { g.pass(e) })
		return
	}
	g.timer.Reset(gateWait)
}

func (g *gate) open(e proposer) {
	if g.timer != nil {
		g.timer.Stop()
	}
	runtime.Gosched() // let the answered callers propose first
	g.pass(e)
}

// pass passes the held proposals to the engine. The gate stays closed until there are no more, so
// that the proposals of one caller keep their order. The lock is not held meanwhile: the engine may
// refuse a proposal at once, and its caller may then propose again, which needs the lock.
func (g *gate) pass(e proposer) {
	g.mu.Lock()
	busy := g.passing
	g.passing = true
	g.mu.Unlock()
	if busy {
		return // the timer has fired while the applier opens the gate
	}
	var batch []engine.Proposal
	for g.takeOrOpen(&batch) {
		e.propose(batch)
		clear(batch)
	}
}

// takeOrOpen puts the held proposals into batch. The old memory of batch is reused for the proposals
// that are held next. If no proposals are held, takeOrOpen opens the gate and returns false.
func (g *gate) takeOrOpen(batch *[]engine.Proposal) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.held, *batch = (*batch)[:0], g.held
	g.closed = len(*batch) > 0
	g.passing = g.closed
	return g.closed
}

// propose passes proposals to the engine, or holds them while the gate is closed.
func (g *gate) propose(e proposer, batch []engine.Proposal) {
	g.mu.Lock()
	held := g.holdLocked(batch)
	g.mu.Unlock()
	if !held {
		e.propose(batch)
	}
}

// holdLocked holds proposals if the gate is closed, and reports whether it is.
func (g *gate) holdLocked(batch []engine.Proposal) bool {
	if g.closed {
		g.held = append(g.held, batch...)
	}
	return g.closed
}

// closeGate closes the gate if the batch has enough callers. A small batch is enough if openGate
// has left the gate closed for it. closeGate returns false if it has not closed the gate.
func (a *applier) closeGate(callers int) bool {
	if callers < someCallers && !a.gateKept || callers < manyCallers && a.opened.Process == nil {
		return false
	}
	a.pending.gate.close()
	return true
}

// openGate opens the gate after a batch was answered. But if the machine is a process of its own
// and the next batch is ready, the gate stays closed until that batch was answered too. So the
// callers of both batches propose their next commands together. Otherwise they would go on taking
// turns, with twice as many batches.
//
// Large batches and slow machines gain nothing from that: for them it matters more that the engine
// replicates commands while the machine executes others.
func (a *applier) openGate() {
	b := &a.batch
	a.gateKept = !a.gateKept && a.opened.Process != nil && len(b.steps) < manyCallers && b.took < gateWait && a.ring.isReady()
	if a.gateKept {
		a.pending.gate.openLater(a.consensus)
		return
	}
	a.pending.gate.open(a.consensus)
}
