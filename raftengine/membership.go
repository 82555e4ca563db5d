package raftengine

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit"
	"github.com/diarchy/diarchy/raftengine/internal/journallog"
	"github.com/diarchy/diarchy/storage/journal"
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
	if _, ok := e.disk.(*journallog.Log); ok && change.Op == engine.AddLearner {
		if err := checkMembersFit(append(m.Members, engine.Member{ID: change.Node})); err != nil {
			return err
		}
	}
	if change.Op == engine.Promote {
		awaitLearner(ctx, e, raft.ServerID(change.Node))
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

// membershipBytesMax lets two memberships (members.go), the term and the vote fit into the journal's record.
const membershipBytesMax = (journal.PlainRecordMax - 256) / 2

// checkMembersFit refuses a membership that would stop each replica that stores it.
func checkMembersFit(members []engine.Member) error {
	if len(raft.EncodeConfiguration(configurationOf(members))) > membershipBytesMax {
		return engine.ErrConflict.Because("a group on raft cannot store a membership of %d replicas; remove a learner first", len(members))
	}
	return nil
}

// awaitLearner gives a learner one election timeout for its first response in this term. A new member follows the leader only
// after a majority has confirmed it without that member (repair.LostEnd). After the promotion, there may be no such majority.
func awaitLearner(ctx context.Context, e *replica, id raft.ServerID) {
	ctx, cancel := context.WithTimeout(ctx, e.set.election)
	defer cancel()
	for e.trans.peers.copyOf(id).term != e.store.term.Load() {
		select {
		case <-e.trans.peers.heard:
		case <-ctx.Done():
			return
		case <-e.Stopping():
			return
		}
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
// Proposals wait in the inbox until the successor has all entries, and then while it campaigns. raft's own
// LeadershipTransfer is not used. It waits for the replication to the successor without a timeout, and refuses all
// proposals meanwhile. If the term ends first, it refuses them in every later term too (hashicorp/raft#696).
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
	catchUp, stop := context.WithTimeout(limit, e.set.election+writesPerTransfer/2*e.store.watch.expectedWrite())
	defer stop()
	successor, err := awaitSuccessor(catchUp, e, raft.ServerID(to), uint64(s.Term))
	if err != nil {
		return err
	}
	if successor.ID != "" {
		e.campaignEnd.Store(new(time.Now().Add(e.set.election)))
		req := newTimeoutNow()
		req.ID, req.Addr = []byte(e.id), e.trans.EncodePeer(e.id, e.trans.LocalAddr())
		e.admin.Go(func() { // it may arrive although it fails, so only the next leader tells
			_ = e.trans.TimeoutNow(successor.ID, successor.Address, req, new(raft.TimeoutNowResponse))
		})
	}
	return e.AwaitTransfer(limit, e.Status, s.Term)
}

// awaitSuccessor returns the given voter once it has all entries, or for "" the first such voter that answers
// heartbeats. It returns no voter and no error if the replica has ceased to lead in the given term.
func awaitSuccessor(ctx context.Context, e *replica, to raft.ServerID, term uint64) (raft.Server, error) {
	for {
		changed := e.Changed()
		if e.HasStopped() || e.ledTerm() != term {
			return raft.Server{}, nil
		}
		latest, _ := e.confs.latest()
		for _, s := range latest.conf.Servers {
			if s.Suffrage != raft.Voter || s.ID == e.id {
				continue
			}
			p := e.trans.peers.copyOf(s.ID)
			if (s.ID == to || to == "" && !p.silent) && p.term == term && p.match >= e.trans.logEnd.last() {
				return s, nil
			}
		}
		select {
		case <-e.trans.peers.heard:
		case <-changed:
		case <-ctx.Done():
			return raft.Server{}, engine.ErrDeadline.Because("leadership stays here: no replica took it in time")
		}
	}
}

// endTransfer lets proposals continue if this replica still leads.
func (e *replica) endTransfer() {
	e.transferring.Store(false)
	e.wake() // watchRaft proposes a marker
}
