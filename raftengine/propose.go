package raftengine

import (
	"sync/atomic"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/flow/callers"
	"github.com/hashicorp/raft"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// feeding says what may be proposed to raft. The inbox's lock guards it.
type feeding struct {
	// holding is true while proposals must wait in the inbox: during a leadership transfer, and
	// until the new leader's first entry (the marker) is in the log.
	holding bool
	marker  bool // propose a marker next
}

// answered describes the latest report of outcomes, until the goroutine feed has waited for their
// callers. It only affects the size of batches, so its fields need not change together.
type answered struct {
	callers atomic.Int64 // how many outcomes were reported
	others  atomic.Int64 // how many proposals were still without one
}

// awaitCallers lets the callers that were answered together send their next commands.
func (e *replica) awaitCallers() {
	if n := int(e.answered.callers.Swap(0)); n > 1 && !e.set.stock {
		others := int(e.answered.others.Load())
		callers.Await(n, func() int { return e.Inbox.Held() - others })
	}
}

// feed is the goroutine that proposes to raft.
func (e *replica) feed() {
	var batch []engine.Proposal
	var logs []raft.Log
	for {
		select {
		case <-e.feedWake:
		case <-e.Stopping():
			return
		}
		e.awaitCallers()
		for {
			var r *raft.Raft
			if r, batch, logs = e.nextFeed(batch[:0], logs[:0]); len(logs) == 0 {
				break
			}
			e.set.numbering.fill(batch, logs)
			for i := range logs {
				// ApplyLog blocks while raft's leader is busy and returns when raft shuts down.
				// Its future is not needed: e.pend finds the outcomes (pending.go).
				r.ApplyLog(logs[i], 0)
			}
			clear(batch)
			clear(logs)
		}
	}
}

// nextFeed removes from the inbox the proposals that raft may get now, and registers them in
// e.pend.
func (e *replica) nextFeed(batch []engine.Proposal, logs []raft.Log) (r *raft.Raft, _ []engine.Proposal, _ []raft.Log) {
	batch = e.Inbox.Take(batch, func(waiting []engine.Proposal) int {
		r = e.raft.Load()
		switch {
		case e.feeding.marker:
			e.feeding.marker = false
			logs = append(logs, e.pend.addMarker())
			return 0
		case e.feeding.holding || len(waiting) == 0:
			return 0
		}
		logs = e.pend.add(waiting, logs)
		return len(waiting)
	})
	return r, batch, logs
}

// onDispatch is called before raft stores entries. It reports whether the store may write them
// in the background (writebehind.go). The store may do so if this replica proposed the entries,
// and if the group has other voters, which store them too. With option stock it never may.
func (e *replica) onDispatch(logs []*raft.Log) (inBackground bool) {
	e.trans.logEnd.appending(logs[len(logs)-1].Index)
	own, refused, marker := e.pend.dispatch(logs)
	if len(refused) > 0 {
		why := e.notLeader("leadership was lost")
		for i := range refused {
			refused[i].Err = why
		}
		e.finishProposals(refused)
	}
	if marker {
		e.Inbox.Lock()
		e.feeding.holding = e.feeding.holding && e.transferring.Load()
		e.Inbox.Unlock()
		notify.Poke(e.feedWake)
	}
	c, _ := e.confs.latest()
	return own == len(logs) && !e.set.stock && !isOnlyVoter(c.conf, e.id)
}

// holdProposals keeps proposals in the inbox until a marker is in the log. If the parameter "marker"
// is true, the goroutine feed proposes this marker next.
func (e *replica) holdProposals(marker bool) {
	e.Inbox.Lock()
	e.feeding.holding = true
	e.feeding.marker = e.feeding.marker || marker
	e.Inbox.Unlock()
	e.Inbox.Open()
	if marker {
		notify.Poke(e.feedWake)
	}
}

// refuseProposals fails all proposals in the inbox and all later ones. raft has not received
// them, so none can have been executed.
func (e *replica) refuseProposals(why *engine.Error) {
	e.Inbox.Refuse(why)
	e.Inbox.Lock()
	e.feeding = feeding{}
	e.Inbox.Unlock()
}

// finishProposals reports outcomes to the host and frees the proposals' room in the inbox.
func (e *replica) finishProposals(out []settled) {
	if len(out) == 0 {
		return
	}
	outcomes := make([]engine.Outcome, len(out))
	e.finishProposalsInto(out, outcomes)
}

// finishProposalsInto is like finishProposals, but collects the outcomes in the given slice.
func (e *replica) finishProposalsInto(out []settled, outcomes []engine.Outcome) {
	bytes := 0
	for i := range out {
		outcomes[i] = out[i].Outcome
		bytes += out[i].bytes
	}
	if len(outcomes) > 0 {
		e.answered.others.Store(int64(e.Inbox.Held() - len(outcomes)))
		e.answered.callers.Store(int64(len(outcomes)))
	}
	e.Inbox.Settle(outcomes, bytes)
}
