package raftengine

import (
	"errors"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// The followers of a silent leader become candidates at about the same time (idle/silent.go). If they all asked for
// pre-votes at once, they would all get them, and split the vote. So the transport delays each request until this
// replica's turn, in the order of succeed.go. A voter refuses as long as it waits for the leader itself, so a refused
// request is repeated in each round of turns. After one heartbeat timeout, raft's random timers take over.
//
// To raft, this is only a slow network. Unlike in succeed.go, nobody can replace a leader that a majority still hears.

var errCampaignOver = errors.New("raftengine: the campaign ended before this replica's turn")

// askInTurn runs a request for a pre-vote, which fills resp.
func (t *transport) askInTurn(req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse, ask func() error) error {
	timeout := t.idle.RecentTimeout()
	if timeout == nil || req.Term != timeout.Term+1 {
		return ask()
	}
	conf, _ := t.confs.latest()
	order := successors(conf.conf, timeout.Leader, timeout.Spread)
	place := slices.Index(order, raft.ServerID(req.ID))
	if place < 0 {
		return ask()
	}
	t.trace.Note("waits for its turn, so that votes do not split")
	// Even the first waits a little, since the others may have heard the leader a moment later.
	turn := timeout.At.Add(timeout.Turn/4 + time.Duration(place)*timeout.Turn)
	for {
		select {
		case <-time.After(time.Until(turn)):
		case <-t.closed:
			return errStopped
		}
		if t.raft.Load().State() != raft.Candidate || t.terms.newest() != timeout.Term {
			return errCampaignOver
		}
		if err := ask(); err != nil || resp.Granted || resp.Term > req.Term || t.idle.RecentTimeout() != timeout {
			return err
		}
		for !turn.After(time.Now()) {
			turn = turn.Add(time.Duration(len(order)) * timeout.Turn)
		}
	}
}
