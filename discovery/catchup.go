package discovery

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// catchUpLoop exchanges the full state with a random member, until this node belongs to a cluster.
//
// Gossip sends an update only a few times, to random members, so it can miss one even on a perfect
// network. A bootstrap needs each node to see two updates of every other, and memberlist's own
// exchanges would repair a miss only after 30 s or more.
// The pauses grow while no member changes, because a node may wait for its cluster indefinitely.
func (p *Pool) catchUpLoop(ctx context.Context) {
	t := p.cfg.Timing
	var backoff time.Duration
	for notify.Sleep(ctx, t.JoinMin) {
		changed, members := p.Changed(), p.Members()
		if slices.ContainsFunc(members, func(m Member) bool { return m.Self && m.Cluster != engine.UUID{} }) {
			return
		}
		p.exchangeWithOne(members)
		select {
		case <-ctx.Done():
		case <-changed:
			backoff = 0
		case <-time.After(backoff):
			backoff = min(2*backoff+t.JoinMin, t.JoinMax)
		}
	}
}

func (p *Pool) exchangeWithOne(members []Member) {
	others := slices.DeleteFunc(members, func(m Member) bool { return m.Self || m.Status != Alive })
	if len(others) == 0 {
		return
	}
	m := others[rand.IntN(len(others))]
	if _, err := p.list.Load().Join([]string{m.GossipAddr}); err != nil {
		p.log.Debug("could not exchange the gossip state; retrying", "member", m.Name, "error", oneLine(err))
	}
}
