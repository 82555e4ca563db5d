package vsrengine

import (
	"runtime"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/callers"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// canPropose reports whether another batch may be sent now. Each batch costs an fsync on
// every replica. So while a batch is in flight, the next one waits and collects more
// commands. If replies take long, as between distant replicas, another batch is sent two
// ticks after the last one.
func (e *replica) canPropose() bool {
	return e.core.Room() > 0 && (e.pending.len() == 0 || e.ticks >= e.pending.newest()+2)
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
		e.proposeBatch(items)
		e.handleOutput()
	}
	if e.pending.len() == 0 {
		e.willTake.Store(false) // no reply will make the loop run
	}
}

// onProposal is called by the inbox when it has accepted a proposal. While a batch is in flight, it does
// not wake the loop. The loop then runs at each reply and each tick, and cannot propose anything before.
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

func (e *replica) proposeBatch(items []engine.Proposal) {
	size := 0
	for i := range items {
		size += batchedBytes(len(items[i].Data))
	}
	body := make([]byte, 0, size)
	for i := range items {
		body = appendCommand(body, items[i].Data)
	}
	op, err := e.core.Propose(vsr.Batch{Kind: kindOf(items[0].Kind), Count: uint32(len(items)), Time: time.Now().UnixNano(), Body: body})
	if err != nil { // unexpected: canPropose has checked for room
		e.Inbox.Reject(items, e.notLeader(err.Error()))
	} else {
		e.pending.view = e.core.Where().View
		e.pending.add(op, e.ticks, items)
	}
	clear(items)
}
