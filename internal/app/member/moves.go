package member

import (
	"context"
	"net"

	"github.com/diarchy/diarchy/discovery"
	"github.com/diarchy/diarchy/framework/engine"
)

// followMoves breaks the connections at the old address of each node that gossip reports at a new one.
func (m *Member) followMoves(ctx context.Context, pool *discovery.Pool) {
	var before map[string]discovery.Member
	for {
		changed, now := pool.Changed(), map[string]discovery.Member{}
		for _, is := range pool.Members() {
			now[is.Name] = is
			if was, known := before[is.Name]; known {
				if dead := leftBehind(was, is); dead != nil {
					m.streams.Break(dead)
				}
			}
		}
		before = now
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// leftBehind selects the connections that a change of a member has made useless; nil for none. If this
// node has moved, those are all: behind NAT, a connection does not show which address it depends on.
func leftBehind(was, is discovery.Member) func(engine.NodeID, net.Addr) bool {
	switch old := hostOf(was.PeerAddr); {
	case is.Self && (was.PeerAddr != is.PeerAddr || was.GossipAddr != is.GossipAddr):
		return func(engine.NodeID, net.Addr) bool { return true }
	case old != hostOf(is.PeerAddr):
		return func(node engine.NodeID, remote net.Addr) bool {
			return node == was.ID && hostOf(remote.String()) == old
		}
	}
	return nil
}

func hostOf(addr string) string {
	host, _, _ := net.SplitHostPort(addr)
	return host
}
