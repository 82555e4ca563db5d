package raftengine

import (
	"runtime"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/hashicorp/raft"
)

// feeding says what may be proposed to raft. The inbox's lock guards it.
type feeding struct {
	// holding is true while proposals must wait in the inbox, because raft might refuse them:
	// during a leadership transfer, and until the new leader's first entry (the marker) is in the
	// log.
	holding bool
	marker  bool // propose a marker next
}

// After crowdBatches batches in a row with one proposal each, the goroutine feed assumes that
// there is only one caller.
const crowdBatches = 16

// feed is the goroutine that proposes to raft.
func (e *replica) feed() {
	var batch []engine.Proposal
	var logs []raft.Log
	crowd := 0
	for {
		select {
		case <-e.feedWake:
		case <-e.Stopping():
			return
		}
		// Callers whose proposals were answered together usually propose again together.
		// Gosched lets them add their proposals first, so raft gets one large batch. Otherwise
		// it would get a small batch now, and the rest only after the fsync of this batch. A
		// single caller has nobody to wait for.
		if crowd > 0 && !e.set.stock {
			runtime.Gosched()
		}
		for {
			var r *raft.Raft
			if r, batch, logs = e.nextFeed(batch[:0], logs[:0]); len(logs) == 0 {
				break
			}
			e.set.numbering.fill(batch, logs)
			if crowd = max(crowd-1, 0); len(batch) > 1 {
				crowd = crowdBatches
			}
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
		why := e.notLeader("leadership was being transferred")
		for i := range refused {
			refused[i].Err = why
		}
		e.finishProposals(refused)
	}
	if marker {
		e.Inbox.Lock()
		e.feeding.holding = e.feeding.holding && e.transferring.Load()
		e.Inbox.Unlock()
		signal(e.feedWake)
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
		signal(e.feedWake)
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
	e.Inbox.Settle(outcomes, bytes)
}
