package rollcall

import (
	"maps"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
)

// roll decides whom a roll call greets next, and when it has waited enough. It calls nobody and reads no clock.
type roll struct {
	patience           time.Duration // with the nodes that do not answer
	began, firstAnswer time.Time
	nodes              map[engine.NodeID]*called
	asked, answered    bool // as in bearings; they never become false again
}

// presence is what is known of a node before it is called.
type presence struct {
	alive bool // as far as gossip knows
	// outsider: only a conflict of names has made the node known. It may have been started by mistake, so its
	// clock does not count.
	outsider bool
	// former: the node has left the cluster. Nobody waits for its answer, and that does not count as one.
	former bool
}

// called is another node in a roll call.
type called struct {
	presence
	reply             // the last one that was an answer
	calling bool      // a call is under way
	next    time.Time // of the next call
}

// reply is how a greeting has ended.
type reply struct {
	from     engine.NodeID
	answered bool
	ahead    *time.Duration // how far that node's clock is ahead; nil if it has not said
}

// againAfter is how many times its patience a roll call leaves a node alone that has answered.
const againAfter = 10

func newRoll(now time.Time, patience time.Duration) *roll {
	return &roll{patience: patience, began: now, nodes: map[engine.NodeID]*called{}}
}

// advance takes the result of Caller.otherNodes, and returns the nodes to greet now.
func (r *roll) advance(now time.Time, nodes map[engine.NodeID]presence) (greet []engine.NodeID) {
	maps.DeleteFunc(r.nodes, func(id engine.NodeID, _ *called) bool { _, known := nodes[id]; return !known })
	all, patience := true, r.patience
	for id, s := range nodes {
		if r.nodes[id] == nil {
			r.nodes[id] = new(called)
		}
		c := r.nodes[id]
		if c.presence = s; s.alive && !c.answered { // it may be far away, or a packet was lost
			patience = 2 * r.patience
		}
		if all = all && (c.answered || s.former); !c.calling && !now.Before(c.next) {
			c.calling, greet = true, append(greet, id)
		}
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
	if c.calling, c.next = false, now.Add(r.pause()); !a.answered {
		return
	}
	if c.reply = a; r.firstAnswer.IsZero() && !c.former {
		r.firstAnswer = now
	}
	if a.ahead == nil || a.ahead.Abs() <= health.ClockFar { // otherwise one of the two clocks may be set soon
		c.next = now.Add(againAfter * r.patience)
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
