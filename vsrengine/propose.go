package vsrengine

import (
	"runtime"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/flow/callers"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// canPropose reports whether another batch may be sent now (pace.go). If not, the loop runs again
// when that may have changed: at a reply, when the disk has written, or by a timer.
func (e *replica) canPropose() bool {
	if e.core.Room() == 0 {
		return false
	}
	if e.pending.len() == 0 {
		return true
	}
	if e.pending.bytes > (e.set.fullBatches-1)*e.set.batchBytes {
		return false
	}
	wait, timed := e.pace.untilNext(e.pending.len(), time.Now())
	if wait > 0 {
		e.paceTimer.Reset(wait)
	}
	return timed && wait == 0
}

// concurrentBatches is how many batches in a row must have only a single command before
// the loop assumes that only one caller is left.
const concurrentBatches = 16

// proposeWaiting proposes the waiting commands in batches, while the protocol core has room.
func (e *replica) proposeWaiting() {
	if e.answered > 1 && e.canPropose() {
		e.awaitCallers()
	}
	for batches := 0; e.canPropose(); batches++ {
		if batches == e.set.pipeline {
			// A single replica in memory commits each batch at once, and its callers may never pause. Reads
			// and ticks need the next iteration.
			e.wake()
			return
		}
		if e.concurrentFor > 0 {
			e.yield() // other callers may be about to send
		}
		e.willTake.Store(false)
		items := e.takeBatch()
		if len(items) == 0 {
			return
		}
		e.willTake.Store(true)
		// If this iteration has just answered a caller, and other commands were waiting already, there are
		// several callers. Without a yield, each of them would get its own batches.
		several := len(items) > 1 || e.justAnswered && !e.yielded
		e.answered, e.justAnswered = 0, false
		if e.concurrentFor = max(e.concurrentFor-1, 0); several {
			e.concurrentFor = concurrentBatches
		}
		began := time.Now()
		e.proposeBatch(items, began)
		e.handleOutput()
		e.pace.sent(began, time.Now(), !e.set.memory)
		e.pace.ticket = e.queued
	}
	e.willTake.Store(e.pending.len() > 0) // without a batch in flight, no reply will make the loop run
}

// onProposal is called by the inbox when it has accepted a proposal. While the next batch must wait,
// it does not wake the loop, which will run anyway when the wait ends.
func (e *replica) onProposal() {
	if !e.willTake.Load() {
		e.wake()
	}
}

// awaitCallers lets the callers that were answered together send their next commands. If the host answers
// them in another goroutine, none may come during the iteration that has reported their outcomes. Commands
// of other callers are then proposed without them. If there are none, the loop waits once more when the
// first command has come.
func (e *replica) awaitCallers() {
	arrived := func() int { return e.Inbox.Held() - e.unanswered }
	expected := e.answered
	if !e.justAnswered {
		if arrived() <= 0 {
			return
		}
		e.answered = 0
	}
	e.handleOutput() // reads must not wait for these callers
	e.yielded = true
	callers.Await(expected, arrived)
}

// yield lets other goroutines run, at most once in each iteration of the replica's loop. So the
// callers that this iteration has answered can send their next commands and reads.
func (e *replica) yield() {
	if !e.yielded {
		e.yielded = true
		runtime.Gosched()
	}
}

// takeBatch takes waiting commands of one kind, as many as fit into one batch.
func (e *replica) takeBatch() []engine.Proposal {
	e.batch = e.Inbox.Take(e.batch, func(waiting []engine.Proposal) (n int) {
		size := 0
		for ; n < len(waiting); n++ {
			p := &waiting[n]
			if more := batchedBytes(len(p.Data)); n > 0 && (size+more > e.set.batchBytes || p.Kind != waiting[0].Kind) {
				break
			} else {
				size += more
			}
		}
		// Propose only as many commands as the disk has room for. The others wait until the journal
		// calls Config.Reserved.
		for !e.journal.Admits(size) {
			n--
			size -= batchedBytes(len(waiting[n].Data))
		}
		return n
	})
	return e.batch
}

func (e *replica) proposeBatch(items []engine.Proposal, now time.Time) {
	size := 0
	for i := range items {
		size += batchedBytes(len(items[i].Data))
	}
	body := make([]byte, 0, size)
	for i := range items {
		body = appendCommand(body, items[i].Data)
	}
	op, err := e.core.Propose(vsr.Batch{Kind: kindOf(items[0].Kind), Count: uint32(len(items)), Time: now.UnixNano(), Body: body})
	if err != nil { // unexpected: canPropose has checked for room
		e.Inbox.Reject(items, e.notLeader(err.Error()))
	} else {
		e.pending.view = e.core.Where().View
		e.pending.add(op, now, items)
	}
	clear(items)
}
