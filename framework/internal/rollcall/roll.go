package rollcall

import (
	"maps"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/health"
)

// roll decides whom a roll call greets next, and when it has waited enough. It calls nobody and reads no clock.
//
// It greets every node once. Only the regulars are greeted again and again: the partners, the neighbours, and those
// whose clocks are far off. The others are greeted when there is news, and otherwise take turns.
type roll struct {
	self               engine.NodeID
	patience           time.Duration // with the nodes that do not answer
	began, firstAnswer time.Time
	nodes              map[engine.NodeID]*called
	asked, answered    bool // as in bearings; they never become false again

	ring     []engine.NodeID // the keys of "nodes" in order, beginning after "self"
	turn     int             // counts the turns
	nextTurn time.Time
}

// presence is what is known of a node before it is called.
type presence struct {
	alive bool // as far as gossip knows
	// outsider: only a conflict of names has made the node known. It may have been started by mistake, so its
	// clock does not count.
	outsider bool
	// former: the node has left the cluster. Nobody waits for its answer, and that does not count as one.
	former bool
	// partner: the node shares a group with this one, or says that one of those was recovered.
	partner bool
}

// called is another node in a roll call.
type called struct {
	presence
	answered bool
	ahead    *time.Duration // how far its clock is ahead; nil if it has not said
	calling  bool           // a call is under way
	owed     bool           // it is to be greeted even if it is no regular
	failed   bool           // the last call got no answer
	next     time.Time      // no call begins earlier
}

func (c *called) isFar() bool { return c.ahead != nil && c.ahead.Abs() > health.ClockFar }

// reply is how a greeting has ended.
type reply struct {
	from     engine.NodeID
	answered bool
	clock    *reading // nil if the node has not told its time
}

const (
	// againAfter is how many times its patience a roll call leaves a node alone that has answered.
	againAfter = 10
	// neighbours is how many of the next nodes in the ring are regulars. Up to as many others are retried at a time.
	neighbours = 6
	// turnAfter is the time from one turn to the next, as a multiple of the patience. Each turn opens a connection.
	turnAfter = 30
)

func newRoll(self engine.NodeID, now time.Time, patience time.Duration) *roll {
	return &roll{self: self, patience: patience, began: now, nodes: map[engine.NodeID]*called{}, nextTurn: now.Add(turnAfter * patience)}
}

// list takes the result of Caller.otherNodes.
func (r *roll) list(nodes map[engine.NodeID]presence) {
	maps.DeleteFunc(r.nodes, func(id engine.NodeID, _ *called) bool { _, known := nodes[id]; return !known })
	changed := len(nodes) != len(r.ring)
	for id, s := range nodes {
		c := r.nodes[id]
		if c == nil {
			c, changed = &called{owed: true}, true
			r.nodes[id] = c
		}
		if s.alive && !c.alive { // it may have been on the other side of a partition
			c.owed, c.failed = true, false
		}
		c.presence = s
	}
	if changed {
		ids := slices.Sorted(maps.Keys(nodes))
		at, _ := slices.BinarySearch(ids, r.self)
		r.ring = slices.Concat(ids[at:], ids[:at])
	}
}

// greetAll makes the roll call greet every node once more.
func (r *roll) greetAll() {
	for _, c := range r.nodes {
		c.owed = true
	}
}

// prolong restarts the wait for the nodes that have not answered. Saved addresses lead to former members at once, while a node
// that knows of their exclusion may be found only through DNS.
func (r *roll) prolong(now time.Time) {
	if !r.firstAnswer.IsZero() {
		r.firstAnswer = now
	}
}

// advance returns the nodes to greet now.
func (r *roll) advance(now time.Time) (greet []engine.NodeID) {
	if rest := r.ring[min(neighbours, len(r.ring)):]; len(rest) > 0 && !now.Before(r.nextTurn) {
		r.nodes[rest[r.turn%len(rest)]].owed = true
		r.turn, r.nextTurn = r.turn+1, now.Add(turnAfter*r.patience)
	}
	all, patience := true, r.patience
	var retries []engine.NodeID
	slots := neighbours
	for i, id := range r.ring {
		c := r.nodes[id]
		if c.alive && !c.answered { // it may be far away, or a packet was lost
			patience = 2 * r.patience
		}
		all = all && (c.answered || c.former)
		regular := i < neighbours || c.partner || c.outsider || c.isFar()
		rationed, waits := r.answered && c.failed && !regular, c.calling || now.Before(c.next)
		switch {
		case rationed && waits:
			slots--
		case rationed:
			retries = append(retries, id)
		case !waits && (regular || c.owed):
			greet = append(greet, id)
		}
	}
	slices.SortStableFunc(retries, func(a, b engine.NodeID) int { return r.nodes[a].next.Compare(r.nodes[b].next) })
	greet = append(greet, retries[:min(max(slots, 0), len(retries))]...)
	for _, id := range greet {
		r.nodes[id].calling, r.nodes[id].owed = true, false
	}
	r.asked = r.asked || all || now.Sub(r.began) >= r.patience
	r.answered = r.answered || !r.firstAnswer.IsZero() && (all || now.Sub(r.firstAnswer) >= patience)
	return greet
}

func (r *roll) note(now time.Time, a reply) {
	c := r.nodes[a.from]
	if c == nil {
		return
	}
	if c.calling, c.failed, c.next = false, !a.answered, now.Add(r.pause()); c.failed {
		c.owed = true
		return
	}
	if r.firstAnswer.IsZero() && !c.former {
		r.firstAnswer = now
	}
	wasNear := c.ahead != nil && !c.isFar()
	c.answered, c.ahead = true, a.clock.ahead(c.ahead)
	if !c.isFar() { // otherwise one of the two clocks may be set soon
		c.next = now.Add(againAfter * r.patience)
	} else if wasNear { // old readings must not decide which of the two has moved
		r.greetAll()
	}
}

// pause is the longest time until advance is called again. It is short while requests may be waiting.
func (r *roll) pause() time.Duration {
	switch {
	case r.answered || len(r.nodes) == 0:
		return r.patience
	case r.asked && r.firstAnswer.IsZero(): // this may last
		return r.patience / 4
	}
	return r.patience / 16
}

// clocks includes the nodes that no longer answer, so that a wrong clock gains nothing from their failure.
func (r *roll) clocks() health.Clocks {
	clocks := health.Clocks{Nodes: 1}
	for _, c := range r.nodes {
		if c.outsider {
			continue
		}
		if clocks.Nodes++; c.ahead != nil {
			clocks.Others = append(clocks.Others, *c.ahead)
		}
	}
	return clocks
}
