package raftengine

import (
	"context"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/hashicorp/raft"
)

// A new group has no leader, but raft waits for one to two heartbeat timeouts before it elects one. So one founder
// campaigns at once, by a TimeoutNow as in succeed.go. The others may still be starting, and a lost election would cost
// a whole timeout. So it first asks for pre-votes until a majority grants them. These change nothing, and a founder that
// starts after the first election gets none.

// askAgainAfter is the pause before a voter is asked for its pre-vote again.
const askAgainAfter = 20 * time.Millisecond

// found runs on a replica that has just written the group's first entry. "spread" chooses the founder that campaigns.
func (e *replica) found(spread int) {
	conf, _ := e.confs.latest()
	voters := votersOf(conf.conf)
	if !e.set.stock && len(voters) > 0 && voters[spread%len(voters)].ID == e.id {
		e.campaignAfterPreVotes(1)
	}
}

// campaignAfterPreVotes asks for pre-votes for one heartbeat timeout. If a majority grants them, and this replica
// is still a follower in the given term, it gives raft a TimeoutNow.
func (e *replica) campaignAfterPreVotes(term uint64) {
	ctx, cancel := context.WithTimeout(e.Context(), e.set.heartbeat)
	defer cancel()
	latest, _ := e.confs.latest()
	voters, end := votersOf(latest.conf), e.healer.LastEntry()
	req := &raft.RequestPreVoteRequest{RPCHeader: e.header(), Term: term + 1, LastLogIndex: end.Index, LastLogTerm: end.Term}
	granted := make(chan struct{}, len(voters))
	for _, s := range voters {
		if s.ID == e.id {
			granted <- struct{}{}
		} else {
			e.loops.Go(func() { e.awaitPreVote(ctx, s, req, granted) })
		}
	}
	for range len(voters)/2 + 1 {
		select {
		case <-granted:
		case <-ctx.Done():
			return
		}
	}
	if r := e.raft.Load(); r.State() == raft.Follower && r.CurrentTerm() == term {
		e.trans.seized.Store(term + 1)
		e.passToRaft(raft.RPC{Command: newTimeoutNow(), RespChan: make(chan raft.RPCResponse, 1)})
	}
}

func (e *replica) awaitPreVote(ctx context.Context, from raft.Server, req *raft.RequestPreVoteRequest, granted chan<- struct{}) {
	for {
		var resp raft.RequestPreVoteResponse
		if e.trans.RequestPreVote(from.ID, from.Address, req, &resp) == nil {
			if resp.Granted {
				granted <- struct{}{}
			}
			return
		}
		if !notify.Sleep(ctx, askAgainAfter) {
			return
		}
	}
}
