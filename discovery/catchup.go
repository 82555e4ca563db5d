package discovery

import (
	"context"
	"math/rand/v2"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// catchUpLoop exchanges the full state with a random member, until this node belongs to a cluster.
//
// Gossip sends an update only a few times, to random members, so it can miss one even on a perfect
// network. A bootstrap needs each node to see two updates of every other, and memberlist's own
// exchanges would repair a miss only after 30 s or more.
func (p *Pool) catchUpLoop(ctx context.Context) {
	for notify.Sleep(ctx, p.cfg.Timing.JoinMin) {
		members := p.Members()
		if slices.ContainsFunc(members, func(m Member) bool { return m.Self && m.Cluster != engine.UUID{} }) {
			return
		}
		others := slices.DeleteFunc(members, func(m Member) bool { return m.Self || m.Status != Alive })
		if len(others) == 0 {
			continue
		}
		m := others[rand.IntN(len(others))]
		if _, err := p.list.Load().Join([]string{m.GossipAddr}); err != nil {
			p.log.Debug("could not exchange the gossip state; retrying", "member", m.Name, "error", oneLine(err))
		}
	}
}
