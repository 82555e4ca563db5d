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
	p.exchangeWith(others[rand.IntN(len(others))])
}

func (p *Pool) ownAgreement() Agreement {
	p.members.mu.Lock()
	defer p.members.mu.Unlock()
	return p.members.self.meta.Agreement
}

// tellFounders gives this node's metadata directly to those with which it forms a cluster. Each of their three steps waits
// for all the others, and gossip would take up to a second for each.
func (p *Pool) tellFounders(ids []engine.UUID) {
	if len(ids) == 0 {
		return
	}
	_ = p.list.Load().UpdateNode(time.Nanosecond) // it times out, but the update is made and queued
	for _, m := range p.Members() {
		if !m.Self && m.Status == Alive && slices.Contains(ids, m.Meta.ID) {
			p.tasks.run(func() { p.exchangeWith(m) })
		}
	}
}

func (p *Pool) exchangeWith(m Member) {
	if _, err := p.list.Load().Join([]string{m.GossipAddr}); err != nil {
		p.log.Debug("could not exchange the gossip state; retrying", "member", m.Name, "error", oneLine(err))
	}
}
