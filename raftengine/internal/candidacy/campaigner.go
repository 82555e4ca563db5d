package candidacy

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/hashicorp/raft"
)

// Replica is what a Campaigner needs of the engine. Its methods may be called concurrently.
type Replica interface {
	Members() Members
	LastEntry() logstore.EntryID
	Term() uint64
	HasLeader() bool
	// AskPreVote returns when the voter has responded, or the request has failed.
	AskPreVote(voter raft.Server, term uint64, end logstore.EntryID) (granted bool, err error)
	// Campaign makes raft campaign without pre-votes, if it is a follower in the given term.
	Campaign(term uint64)
}

// Campaigner begins the campaigns that raft does not begin. A lost election would cost a whole timeout, or depose a
// leader. So it first asks for pre-votes, which change nothing, until a majority has granted them.
type Campaigner struct {
	Replica             Replica
	ID                  raft.ServerID
	Heartbeat, Election time.Duration // raft's timeouts

	leaving atomic.Bool // WhileLeaving runs
}

// Found runs on a replica that has just written the group's first entry. raft would wait for one to two heartbeat
// timeouts before the first election, so one founder campaigns at once. "spread" chooses that founder. The others may
// still be starting. A founder that starts after the first election gets no pre-votes.
func (c *Campaigner) Found(ctx context.Context, spread int) {
	voters := c.Replica.Members().Latest
	if voters[spread%len(voters)].ID == c.ID {
		c.campaign(ctx, 1)
	}
}

// ClaimLeaving reports whether WhileLeaving is needed and does not run. The caller must then run it.
func (c *Campaigner) ClaimLeaving() bool {
	return c.Replica.Members().IsLeaving(c.ID) && !c.leaving.Swap(true)
}

// WhileLeaving runs while an uncommitted change takes this replica's vote away. The voters that lack the change still
// need that vote, and cannot get it, because this replica's log is later. So it campaigns in their place, without a
// vote of its own. As the leader, it commits the change, and raft then steps down.
func (c *Campaigner) WhileLeaving(ctx context.Context) {
	defer c.leaving.Store(false)
	for notify.Sleep(ctx, c.Election) && c.Replica.Members().IsLeaving(c.ID) {
		if !c.Replica.HasLeader() {
			c.campaign(ctx, c.Replica.Term())
		}
	}
}

// campaign asks for pre-votes for one heartbeat timeout. It returns when all its requests have.
func (c *Campaigner) campaign(ctx context.Context, term uint64) {
	var requests sync.WaitGroup
	defer requests.Wait()
	ctx, cancel := context.WithTimeout(ctx, c.Heartbeat)
	defer cancel()
	voters, end := c.Replica.Members().Latest, c.Replica.LastEntry()
	granted := make(chan struct{}, len(voters))
	for _, s := range voters {
		requests.Go(func() {
			if s.ID == c.ID || c.awaitPreVote(ctx, s, term+1, end) {
				granted <- struct{}{}
			}
		})
	}
	for range len(voters)/2 + 1 {
		select {
		case <-granted:
		case <-ctx.Done():
			return
		}
	}
	c.Replica.Campaign(term)
}

// askAgainAfter is the pause after a request for a pre-vote has failed.
const askAgainAfter = 20 * time.Millisecond

func (c *Campaigner) awaitPreVote(ctx context.Context, from raft.Server, term uint64, end logstore.EntryID) bool {
	for {
		granted, err := c.Replica.AskPreVote(from, term, end)
		if err == nil {
			return granted
		}
		if !notify.Sleep(ctx, askAgainAfter) {
			return false
		}
	}
}
