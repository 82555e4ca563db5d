package raftengine

import (
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/hlog"
	"github.com/hashicorp/raft"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// raftParts is the engine's storage and transport, as raft calls them.
type raftParts struct {
	log       raft.LogStore
	stable    raft.StableStore
	snapshots raft.SnapshotStore
	transport raft.Transport
}

// startRaft starts raft on the engine's storage and transport.
func (e *replica) startRaft() error {
	conf, parts := e.raftConfig(), raftParts{raftLog{e.store}, raftStable{e.store}, e.snaps, e.trans}
	if e.hooks.tuning != nil {
		e.hooks.tuning(conf)
	}
	if e.hooks.parts != nil {
		e.hooks.parts(&parts)
	}
	type started struct {
		r   *raft.Raft
		err error
	}
	// NewRaft gets a goroutine of its own, which may not survive the call: NewRaft
	// panics on a damaged log, and if the store fails, store.exitBeforePanic ends the
	// calling goroutine.
	result := make(chan started, 1)
	go func() {
		out := started{err: errors.New("raft did not start")}
		defer func() {
			if p := recover(); p != nil {
				out.err = fmt.Errorf("raft did not start: %v", p)
			}
			result <- out
		}()
		e.store.scanning.Store(true)
		defer e.store.scanning.Store(false) // if NewRaft fails before transport.onStart
		out.r, out.err = raft.NewRaft(conf, e.fsm, parts.log, parts.stable, parts.snapshots, parts.transport)
	}()
	out := <-result
	if out.err != nil {
		if err := e.store.failure(); err != nil {
			return err
		}
		return out.err
	}
	// raft calls the filter synchronously at each change of state, so no change is missed.
	// The filter returns false, so raft queues nothing and never blocks on a full channel.
	out.r.RegisterObserver(raft.NewObserver(nil, false, func(o *raft.Observation) bool {
		if state, ok := o.Data.(raft.RaftState); ok && e.trace != nil {
			traceState(e, o.Raft, state)
		}
		e.wake()
		e.trans.logEnd.interrupt()
		return false
	}))
	e.trace.State(out.r.State(), out.r.CurrentTerm())
	e.raft.Store(out.r)
	e.trans.idle.Steer(out.r)
	return nil
}

// traceState reports raft's new state, and the silence that has made a candidate of a follower.
func traceState(e *replica, r *raft.Raft, state raft.RaftState) {
	heard := e.trans.idle.LeaderContact(r)
	if silence := time.Since(heard); state == raft.Candidate && !heard.IsZero() && silence >= e.set.heartbeat {
		e.trace.Note(fmt.Sprintf("gives up the leader after %d\u00a0ms of silence", silence.Milliseconds()))
	}
	e.trace.State(state, r.CurrentTerm())
}

func (e *replica) raftConfig() *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = e.id
	c.HeartbeatTimeout, c.ElectionTimeout = e.set.heartbeat, e.set.election
	c.LeaderLeaseTimeout = e.set.heartbeat
	c.CommitTimeout = max(time.Millisecond, min(commitTimeoutMax, e.set.heartbeat/10))
	c.MaxAppendEntries, c.BatchApplyCh = maxAppendEntries, true
	c.ShutdownOnRemove = false // a removed or demoted leader becomes a follower; see Status
	c.SnapshotInterval, c.SnapshotThreshold = snapshotIntervalNone, 1<<62
	c.TrailingLogs = e.set.trailing
	c.NoLegacyTelemetry = true
	c.Logger = hlog.New(e.log, "raft", slog.LevelWarn, repeatedPeerLogs...)
	if e.set.stock {
		useStockLimits(c)
	}
	return c
}

// repeatedPeerLogs are messages that raft logs over and over, in every group, while a peer is
// unreachable or catching up. They are suppressed: the node logs once that the peer is
// unreachable and once that it is back (streamnet.Net).
var repeatedPeerLogs = []string{
	"failed to heartbeat to", "failed to appendEntries to", "failed to pipeline appendEntries", "failed to start pipeline replication to",
	"failed to contact", "failed to make requestVote RPC", "rejecting pre-vote request since we have a leader",
	"rejecting pre-vote request since node is not in configuration", // from a removed replica, until its node stops it
	"failed to get previous log", "appendEntries rejected, sending older logs",
	"heartbeat timeout reached, starting election", "Election timeout reached, restarting election", // not needed: the engine itself logs leader changes
}

// wake makes watchRaft look at raft's state again. Any goroutine may call it.
func (e *replica) wake() { notify.Poke(e.wakeUp) }

// markerRetry is how long a leader waits for raft to accept a marker before it proposes another
// one. A marker is an entry without a command (doc.go).
const markerRetry = 100 * time.Millisecond

// watchRaft is the goroutine that follows raft's state. It reads the current state at each
// wake-up, so it may skip a short-lived state but always sees the latest.
func (e *replica) watchRaft() {
	var retry <-chan time.Time // nil unless a marker is due
	var led uint64
	for {
		select {
		case <-e.wakeUp:
		case <-e.reach.alarm:
			e.onDeadConn()
		case <-retry:
			retry = nil
			if end := e.campaignEnd.Load(); led != 0 && e.needsMarker() && (end == nil || time.Now().After(*end)) {
				e.requestMarker()
			}
		case <-e.Stopping():
			return
		}
		if e.damageFound.CompareAndSwap(true, false) {
			e.admin.Go(e.healer.RepairScrubbed)
		}
		if e.restartWanted.CompareAndSwap(true, false) {
			e.restart()
		}
		if v := e.vacancy.Swap(nil); v != nil {
			e.admin.Go(func() { e.succeed(*v) })
		}
		if e.campaigner.ClaimLeaving() {
			e.admin.Go(func() {
				e.campaigner.WhileLeaving(e.Context())
				e.wake() // another change may have come meanwhile
			})
		}
		now := e.ledTerm()
		if now != led || e.raft.Load().State() == raft.Candidate {
			e.trans.idle.ResetTimeouts()
		}
		if now != led {
			e.leadershipChanged(led, now)
			led = now
		}
		switch {
		case led == 0: // renew the error for refused proposals: it names the leader, which may have changed
			refusal := e.notLeader("")
			e.refuseProposals(refusal)
			e.reads.refuse(refusal)
		case retry == nil && e.needsMarker(): // a wake-up must not postpone it: raft may report more often
			retry = time.After(markerRetry)
		}
		notify.Poke(e.readWake)
		e.publishStatus()
	}
}

// ledTerm returns the term in which this replica leads and may act as leader, or 0.
func (e *replica) ledTerm() uint64 {
	r := e.raft.Load()
	if r == nil {
		return 0 // raft is not started yet
	}
	if e.store.watch.isStalled() || e.trans.silent.Load() {
		return 0
	}
	for {
		before := r.CurrentTerm()
		if r.State() != raft.Leader {
			return 0
		}
		if r.CurrentTerm() == before {
			return before
		}
	}
}

// leadershipChanged ends the old term's proposals and reads, and begins the new term's.
func (e *replica) leadershipChanged(before, now uint64) {
	if before != 0 {
		if now == 0 {
			e.refuseProposals(e.notLeader(""))
		} else {
			e.holdProposals(false)
		}
		// The FSM reports the outcomes of the entries that raft has applied and that are
		// durable on this replica (writebehind.go). The outcome of later entries is
		// unknown: they may already be in other replicas' logs.
		applied := min(e.raft.Load().AppliedIndex(), e.store.durableIndex())
		e.finishProposals(e.pend.sweep(now, applied, e.errMaybe, e.errMaybe, nil))
	}
	if now != 0 {
		e.holdProposals(true)
		e.reads.lead(now)
	}
}

// needsMarker reports whether proposals wait in the inbox until a marker is in the log, and no transfer is in progress.
func (e *replica) needsMarker() bool {
	e.Inbox.Lock()
	defer e.Inbox.Unlock()
	return e.feeding.holding && !e.transferring.Load()
}

// requestMarker tells the goroutine that runs method feed to propose a marker. Once the
// marker is in the log, raft has either logged or refused every proposal before it
// (pending.dispatch).
func (e *replica) requestMarker() {
	e.Inbox.Lock()
	e.feeding.marker = !e.Inbox.IsRefusing() // while commands are refused, the marker would wait until the next term
	e.Inbox.Unlock()
	notify.Poke(e.feedWake)
}

func (e *replica) notLeader(why string) *engine.Error {
	s := e.Status()
	return e.NotLeader(&s, why)
}

// onStorageHang is called when a storage call hangs, and again when that call has returned.
func (e *replica) onStorageHang() {
	if !e.opened.Load() {
		return
	}
	// The lock makes sure that, of two concurrent calls, the one with the newer state wins.
	e.hanging.Lock()
	defer e.hanging.Unlock()
	age, hangs := e.store.watch.stalledFor()
	switch changed := e.trans.gate.set(hangs); {
	case changed && hangs:
		e.log.Warn("a storage call hangs; this replica takes no part until it returns", "for", age)
	case changed:
		e.log.Warn("the storage call has returned; this replica takes part again")
	}
	e.wake()
}
