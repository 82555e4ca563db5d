package raftengine

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit"
	"github.com/hashicorp/raft"
)

// changeEnqueue bounds the wait for raft to accept a change. raft has no reason to delay it:
// the membership is committed, and no other change is in progress.
const changeEnqueue = 2 * time.Second

// Change implements engine.Engine.
func (e *replica) Change(ctx context.Context, change engine.Change, basedOn uint64) error {
	release, err := e.BeginChange()
	if err != nil {
		return err
	}
	defer release()
	// A successful ReadIndex shows that this replica leads now and that an entry of its term is
	// committed. Before that commit, raft accepts no changes.
	if _, err := e.ReadIndex(ctx); err != nil {
		return err
	}
	m := e.confs.membership()
	switch {
	case basedOn != 0 && basedOn != m.ID:
		return engine.ErrMembershipChanged
	case !m.Committed:
		return engine.ErrChangeInProgress
	}
	if idle, err := enginekit.CheckChange(m, change); err != nil || idle {
		return err
	}
	result := make(chan error, 1)
	e.admin.Go(func() {
		taken := proposeChange(e.raft.Load(), change, m.ID)
		if change.Op == engine.Promote {
			e.requestMarker()
		}
		result <- taken.Error()
	})
	select {
	case err := <-result:
		return e.changeError(err)
	case <-ctx.Done():
		return engine.ErrMaybe.Because("the membership change was not committed in time; it may still be: %v", ctx.Err())
	case <-e.Stopping():
		return engine.ErrMaybe.Because("the replica stopped while the membership change was on its way")
	}
}

// proposeChange gives raft a change and returns once raft has accepted it.
//
// raft's leader sends the configuration entry before it counts the new voters'
// acknowledgements. So a new voter may acknowledge that entry too early to count, and only its
// acknowledgement of the next entry counts. An idle group has no next entry, so after a
// promotion the caller must write one.
func proposeChange(r *raft.Raft, c engine.Change, basedOn uint64) raft.IndexFuture {
	id, address := raft.ServerID(c.Node), raft.ServerAddress(c.Node)
	switch c.Op {
	case engine.AddLearner:
		return r.AddNonvoter(id, address, basedOn, changeEnqueue)
	case engine.Promote:
		return r.AddVoter(id, address, basedOn, changeEnqueue)
	case engine.Demote:
		return r.DemoteVoter(id, basedOn, changeEnqueue)
	default:
		return r.RemoveServer(id, basedOn, changeEnqueue)
	}
}

// changeError translates raft's answer to a change. If raft refused the change before it
// appended the entry, the change certainly did not happen. After any other error it may have
// happened.
func (e *replica) changeError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, raft.ErrNotLeader):
		return e.notLeader("leadership was lost")
	case errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return engine.ErrChangeInProgress.Because("leadership is being transferred")
	case errors.Is(err, raft.ErrEnqueueTimeout):
		return engine.ErrBusy.Because("the leader did not accept the membership change in time")
	case strings.HasPrefix(err.Error(), "configuration changed since"):
		return engine.ErrMembershipChanged
	}
	return engine.ErrMaybe.Because("the membership change may have happened: %v", err)
}

// checkMembers validates the members of a bootstrap or a recovery.
func checkMembers(members []engine.Member, self engine.NodeID) error {
	seen := map[engine.NodeID]bool{}
	voters := 0
	for _, m := range members {
		if m.ID == "" || seen[m.ID] {
			return fmt.Errorf("member %q is empty or named twice", m.ID)
		}
		seen[m.ID] = true
		if m.Suffrage == engine.Voter {
			voters++
		}
	}
	if voters == 0 {
		return errors.New("the membership has no voter")
	}
	if !seen[self] {
		return fmt.Errorf("the membership does not contain this node, %s", self)
	}
	return nil
}

// writesPerTransfer is how long a transfer takes, in appends: the last entries on both replicas, and then a term and a
// vote on both, with two copies each.
const writesPerTransfer = 10

// Transfer implements engine.Engine.
//
// raft refuses proposals during a transfer, so they wait in the inbox. raft's future may
// report a failure although the transfer succeeds a moment later. So Transfer waits
// until another replica leads, or until raft accepts this replica's entries again.
func (e *replica) Transfer(ctx context.Context, to engine.NodeID) error {
	release, err := e.BeginChange()
	if err != nil {
		return err
	}
	defer release()
	s := e.Status()
	if err := e.CheckTransfer(&s, to); err != nil {
		return err
	}
	e.transferring.Store(true)
	e.transferTried.Store(true)
	e.trans.idle.ResetTimeouts()
	e.holdProposals(false)
	defer e.endTransfer()
	limit, cancel := context.WithTimeout(ctx, 2*e.set.election+time.Second+writesPerTransfer*e.store.watch.expectedWrite())
	defer cancel()
	select {
	case <-e.pend.dispatched():
	case <-limit.Done():
		return engine.ErrDeadline.Because("leadership stays here: storage is too slow for a transfer now")
	case <-e.Stopping():
		return e.WhyStopped()
	}
	r := e.raft.Load()
	for _, m := range e.confs.membership().Members {
		if to == "" || to == m.ID {
			e.trans.stopAwaiting(raft.ServerID(m.ID), r.CurrentTerm())
		}
	}
	if to == "" {
		r.LeadershipTransfer()
	} else {
		r.LeadershipTransferToServer(raft.ServerID(to), raft.ServerAddress(to))
	}
	return e.AwaitTransfer(limit, e.Status, s.Term)
}

// endTransfer lets proposals continue if this replica still leads.
func (e *replica) endTransfer() {
	if e.transferring.Swap(false) {
		e.wake() // watchRaft proposes markers until raft accepts one
	}
}
