package rollcall

import (
	"bytes"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/peerpb"
)

// A node that has left the cluster stops no replica, whatever it says. But if it has recovered the catalogue, as a standby
// does that takes over, there are two clusters of one id, and both may acknowledge writes. An operator has told each that the
// other is gone, so only an operator can choose. This file notices that.

// greetingsMissed is how many greetings in a row a node may miss until it counts as stopped.
const greetingsMissed = 3

// rivals has what former nodes have said of the system group.
type rivals struct {
	mu     sync.Mutex
	claims map[engine.NodeID]claim
}

type claim struct {
	incarnation uint32
	until       time.Time // by the monotonic clock
}

// hearRival notes the greeting of a former node.
func (rc *Caller) hearRival(from engine.NodeID, g *peerpb.Greeting) {
	system := catalogue.SystemGroupID(rc.cfg.Views.Get().State.Cluster)
	c := claim{until: time.Now().Add(greetingsMissed * againAfter * rc.patience())}
	for _, r := range g.Recoveries {
		if bytes.Equal(r.Group, system[:]) {
			c.incarnation = max(c.incarnation, r.Incarnation)
		}
	}
	rc.rivals.mu.Lock()
	defer rc.rivals.mu.Unlock()
	maps.DeleteFunc(rc.rivals.claims, func(_ engine.NodeID, c claim) bool { return time.Now().After(c.until) })
	rc.rivals.claims[from] = c
}

// Rivals returns the names of the former nodes that run with a later recovery of the catalogue than this node knows.
func (rc *Caller) Rivals() (names []string) {
	v := rc.cfg.Views.Get()
	known := v.Incarnation
	if system := v.ByID[catalogue.SystemGroupID(v.State.Cluster)]; system != nil {
		known = max(known, system.Incarnation)
	}
	rc.rivals.mu.Lock()
	defer rc.rivals.mu.Unlock()
	for id, c := range rc.rivals.claims {
		if c.incarnation > known && v.IsPast(id) && time.Now().Before(c.until) {
			names = append(names, rc.nameOf(id))
		}
	}
	slices.Sort(names)
	return names
}

// nameOf asks gossip, because the catalogue has only the id of a node that was drained.
func (rc *Caller) nameOf(id engine.NodeID) string {
	for _, m := range rc.cfg.Gossip.Members() {
		if m.ID == id {
			return m.Name
		}
	}
	return string(id)
}
