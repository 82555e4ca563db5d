package member

import (
	"context"
	"time"

	"github.com/diarchy/diarchy/discovery"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

const conflictsEvery = time.Second

// followConflicts acts on the nodes that gossip refuses.
func (m *Member) followConflicts(ctx context.Context, pool *discovery.Pool) {
	for asked := (time.Time{}); notify.Sleep(ctx, conflictsEvery); {
		m.breakOutdated(pool)
		asked = m.askTwins(ctx, pool, asked)
	}
}

// askTwins asks at each address at which gossip has had this node's id too since the given time, and returns the time
// for the next call. Gossip alone proves nothing: after a move, it has the node's old address for a while. Only a process
// that answers there is a twin.
func (m *Member) askTwins(ctx context.Context, pool *discovery.Pool, since time.Time) (newest time.Time) {
	newest = since
	for _, c := range pool.Conflicts() {
		if c.Kind != discovery.SameID || c.ID != m.c.Node.ID || !c.Last.After(since) {
			continue
		}
		_ = m.streams.AskTwin(ctx, c.PeerAddr) // if the conflict lasts, gossip reports it again
		if c.Last.After(newest) {
			newest = c.Last
		}
	}
	return newest
}
