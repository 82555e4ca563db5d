//go:build unix

package chaos

import (
	"time"
)

// links are the network links between nodes. The two directions of a link can be cut separately.
type links interface {
	// cut drops everything that one node sends to another.
	cut(from, to *node)
	heal()
}

// cutFor returns the minimum time for which a link is cut. It is longer than the engine's
// timeouts, so that the engine has to react.
func cutFor(engine string) time.Duration {
	if engine == "vsr" {
		return either(1500*time.Millisecond, 8*time.Second)
	}
	return either(2500*time.Millisecond, 8*time.Second)
}

// cuts are the ways to cut links between a leader and its two followers.
var cuts = []struct {
	what string
	cut  func(net links, leader, a, b *node)
}{
	{"the leader and one follower do not hear each other", func(net links, leader, a, _ *node) { apart(net, leader, a) }},
	{"the leader is alone", func(net links, leader, a, b *node) { apart(net, leader, a); apart(net, leader, b) }},
	{"the leader hears nobody", func(net links, leader, a, b *node) { net.cut(a, leader); net.cut(b, leader) }},
	{"nobody hears the leader", func(net links, leader, a, b *node) { net.cut(leader, a); net.cut(leader, b) }},
	{"a follower hears nobody", func(net links, leader, a, b *node) { net.cut(leader, a); net.cut(b, a) }},
	{"nobody hears a follower", func(net links, leader, a, b *node) { net.cut(a, leader); net.cut(a, b) }},
	{"a follower does not hear the leader", func(net links, leader, a, _ *node) { net.cut(leader, a) }},
	{"the followers do not hear each other", func(net links, _, a, b *node) { apart(net, a, b) }},
}

func apart(net links, a, b *node) { net.cut(a, b); net.cut(b, a) }

// cutAll makes each of the cuts once, under load. Two of the three nodes can always reach
// each other, so the group must keep answering. If the argument "some" is true, cutAll makes only
// every third cut. The flags -long and -times override "some".
func cutAll(c *cluster, net links, engine string, some bool) {
	l := startLoad(c.t, c.addresses())
	l.more(100)
	for i, k := range cuts {
		if some && !*long && *times == 0 && i%3 != 1 {
			continue
		}
		leader := c.leader()
		others := c.others(leader)
		began := time.Now()
		k.cut(net, leader, others[0], others[1])
		gap := l.more(30)
		if left := cutFor(engine) - time.Since(began); left > 0 {
			time.Sleep(left) // keep the links cut: this wait is part of the fault
		}
		l.more(30)
		net.heal()
		healed := time.Now()
		l.more(30)
		c.settled()
		l.round(k.what)
		c.t.Logf("%s: the next answer after %s; healed after %s, all are back %s later", k.what,
			gap.Round(time.Millisecond), healed.Sub(began).Round(time.Millisecond), time.Since(healed).Round(time.Millisecond))
	}
	c.conclude(l)
}
