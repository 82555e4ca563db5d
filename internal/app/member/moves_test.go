package member

import (
	"net"
	"testing"

	"github.com/diarchy/diarchy/discovery"
	"github.com/diarchy/diarchy/framework/engine"
)

func TestConnectionsThatAMoveLeavesBehind(t *testing.T) {
	const old, fresh = "192.0.2.1", "192.0.2.2"
	for what, c := range map[string]struct {
		self         bool
		peer, gossip string
		node         engine.NodeID
		remote       string
		dead         bool
	}{
		"to the old address":              {false, fresh, fresh, "a", old, true},
		"from the new address":            {false, fresh, fresh, "a", fresh, false},
		"to the heir of the address":      {false, fresh, fresh, "b", old, false},
		"nobody has moved":                {false, old, old, "a", old, false},
		"this node has stayed":            {true, old, old, "b", old, false},
		"this node's peer port has moved": {true, fresh, old, "b", "192.0.2.3", true},
		"this node's gossip has moved":    {true, old, fresh, "b", "192.0.2.3", true},
	} {
		dead := leftBehind(discovery.Member{ID: "a", Self: c.self, PeerAddr: old + ":1", GossipAddr: old + ":2"},
			discovery.Member{ID: "a", Self: c.self, PeerAddr: c.peer + ":1", GossipAddr: c.gossip + ":2"})
		if got := dead != nil && dead(c.node, &net.TCPAddr{IP: net.ParseIP(c.remote), Port: 9}); got != c.dead {
			t.Errorf("%s: broken is %v", what, got)
		}
	}
}
