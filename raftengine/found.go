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

// askAgainAfter is the pause before a founder asks another again.
const askAgainAfter = 20 * time.Millisecond

// found runs on a replica that has just written the group's first entry. "spread" chooses the founder that campaigns.
func (e *replica) found(spread int) {
	conf, _ := e.confs.latest()
	var voters []raft.Server
	for _, s := range conf.conf.Servers {
		if s.Suffrage == raft.Voter {
			voters = append(voters, s)
		}
	}
	if e.set.stock || len(voters) == 0 || voters[spread%len(voters)].ID != e.id {
		return
	}
	ctx, cancel := context.WithTimeout(e.Context(), e.set.heartbeat) // then raft's own timers begin to fire
	defer cancel()
	granted := make(chan struct{}, len(voters))
	for _, s := range voters {
		if s.ID != e.id {
			e.loops.Go(func() { e.awaitPreVote(ctx, s, granted) })
		}
	}
	for range len(voters) / 2 {
		select {
		case <-granted:
		case <-ctx.Done():
			return
		}
	}
	if r := e.raft.Load(); r.State() == raft.Follower && r.CurrentTerm() == 1 {
		e.trans.seized.Store(2)
		e.passToRaft(raft.RPC{Command: newTimeoutNow(), RespChan: make(chan raft.RPCResponse, 1)})
	}
}

func (e *replica) awaitPreVote(ctx context.Context, from raft.Server, granted chan<- struct{}) {
	req := &raft.RequestPreVoteRequest{RPCHeader: e.header(), Term: 2, LastLogIndex: 1, LastLogTerm: 1}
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
