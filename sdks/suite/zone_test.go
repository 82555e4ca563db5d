//go:build unix

package suite

import (
	"fmt"
	"testing"

	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// passesOn sends a request, and returns the nodes that have got it. Its key must be new.
func (c *cluster) passesOn(d *driver, r request) (a reply, nodes []*dev.Node) {
	for _, relay := range c.relays {
		relay.sawText.Store(false)
		relay.text.Store(&r.Key)
	}
	a = d.do(r)
	for n, relay := range c.relays {
		if relay.sawText.Load() {
			nodes = append(nodes, n)
		}
	}
	return a, nodes
}

// Each node is a zone. The client is in a follower's, and is given only the leader's address.
func zone(t *testing.T, shared *cluster) {
	c := shared.subject.start(t, 3, `zone = "$NODE"`, nil)
	leader, near := c.roles(t, "kv")
	patience := eventually.Patience.Seconds()
	d := startDriver(t, c.command, settings{Addresses: c.relayAddresses(leader), Zone: near.Name, DeadAfter: patience})
	keys := 0
	readsAt := func(d *driver, want *dev.Node) bool {
		keys++
		key := fmt.Sprintf("zone-%d.", keys)
		_, err := c.witness.Group("kv").KV().Put(eventually.Context(t), key, []byte("new"), 0)
		check(t, err)
		a, nodes := c.passesOn(d, request{Op: "get", Key: key})
		equal(t, "the value", a.Value, "new")
		return len(nodes) == 1 && nodes[0] == want
	}
	eventually.True(t, "the leader lists the follower's replica", func() bool {
		first := startDriver(t, c.command, settings{Addresses: c.relayAddresses(leader), Zone: near.Name, DeadAfter: patience})
		defer first.close()
		return readsAt(first, near) // a client's first read too
	})
	for i := range 30 { // enough for each transport of a client
		if !readsAt(d, near) {
			t.Fatalf("read %d has left the zone", i+1)
		}
		if i%10 == 5 {
			d.do(request{Op: "put", Key: "commands go to the leader"})
		}
	}
	d.fails(request{Op: "get", Group: "nowhere", Key: "k"}, "no_such_group", "no")

	nowhere := startDriver(t, c.command, settings{Addresses: c.relayAddresses(leader), Zone: "without nodes"})
	nowhere.do(request{Op: "get", Key: "k"})

	c.relays[near].lead("")
	readsAt(d, nil)
	c.mend()
	eventually.True(t, "reads return to the zone", func() bool { return readsAt(d, near) })

	hasty := startDriver(t, c.command, settings{Addresses: c.relayAddresses(leader), Zone: near.Name})
	eventually.True(t, "a read in the zone", func() bool { return readsAt(hasty, near) })
	c.relays[near].muteAt.Store(new("zone-"))
	if readsAt(hasty, near) {
		t.Error("a read was answered by a silent node")
	}
}
