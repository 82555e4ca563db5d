package member

import (
	"context"
	"time"

	"github.com/diarchy/diarchy/discovery"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

const twinsEvery = time.Second

// followTwins asks at each address at which gossip has this node's id too. Gossip alone proves nothing: after a move,
// it has the node's old address for a while. Only a process that answers there is a twin.
func (m *Member) followTwins(ctx context.Context, pool *discovery.Pool) {
	for asked := (time.Time{}); notify.Sleep(ctx, twinsEvery); {
		newest := asked
		for _, c := range pool.Conflicts() {
			if c.Kind != discovery.SameID || c.ID != m.c.Node.ID || !c.Last.After(asked) {
				continue
			}
			_ = m.streams.AskTwin(ctx, c.PeerAddr) // if the conflict lasts, gossip reports it again
			if c.Last.After(newest) {
				newest = c.Last
			}
		}
		asked = newest
	}
}
