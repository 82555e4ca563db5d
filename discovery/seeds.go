package discovery

import (
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// Seeds are the nodes at the join addresses. If all are replaced together, by servers with bootstrap_expect, the new ones know
// only each other, and would form a second cluster. Only the remaining nodes can prevent that, by finding them first. So those
// search every seedlessPause while no seed answers, and a new node waits for twice as long before it promises anything.

// seedlessMax ends the fast search, because join addresses may be out of date for good.
const seedlessMax = time.Hour

func (t Timing) seedlessPause() time.Duration { return t.JoinMin / 4 }

// FoundWithin is how soon after its start a node is found by a cluster that has lost all its seeds, if this node replaces one.
func (p *Pool) FoundWithin() time.Duration { return 2 * p.cfg.Timing.seedlessPause() }

// A listing is what the join sources gave in one round.
type listing struct {
	others          []string // sorted addresses, except this node's
	hasSelf         bool
	hasFailure      bool // of a source or a name
	hasFailedSource bool
}

// whole returns the other nodes' addresses, or nil if some may be missing.
func (l listing) whole() []string {
	if l.hasFailure {
		return nil
	}
	return l.others
}

// isDead reports whether all seeds are gone, given the round's tries and the members. After a failed source that is unknown.
// Besides, such a source may be a cloud's API that limits its rate.
func (l listing) isDead(tries []JoinTry, members []record) bool {
	if l.hasSelf || l.hasFailedSource {
		return false
	}
	for _, addr := range l.others {
		isGone := slices.ContainsFunc(tries, func(t JoinTry) bool { return t.Addr == addr && t.Err != "" })
		for _, m := range members {
			if m.addr.String() != addr {
				continue
			}
			if m.status == Alive {
				return false
			}
			isGone = true // even if it has answered: a node that has left does so until it stops
		}
		if !isGone {
			return false
		}
	}
	return len(l.others) > 0 || l.hasFailure
}

// isSeedless reports whether this node and others remain of a cluster whose seeds are gone. A node that is alone is more
// probably cut off.
func (p *Pool) isSeedless() bool {
	p.search.mu.Lock()
	l, tries := p.search.listing, p.search.tries
	p.search.mu.Unlock()
	return l.isDead(tries, p.members.snapshot()) && p.members.cluster() != (engine.UUID{}) && p.aliveOthers() > 0
}
