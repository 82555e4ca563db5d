package model

import (
	"math/bits"
	"slices"
)

const nodes = 4

// set is a set of nodes.
type set uint8

func (s set) has(n *node) bool       { return s&n.self != 0 }
func (s set) size() int              { return bits.OnesCount8(uint8(s)) }
func (s set) isMajority(of set) bool { return (s & of).size() > of.size()/2 }

type kind int

const (
	command kind = iota // the value identifies it
	begin
	seal    // the value is the next era's ID
	change  // the value is the new set of members
	upgrade // a machine does not pass it until it sees a later verdict
	verdict
	barrier // the value identifies it
)

type entry struct {
	kind  kind
	value int
}

// consensus is what the engines of one era have agreed on. No replica can see it as a whole.
type consensus struct {
	committed         []entry // position p is at index p-1
	tail              []entry // the leader's further entries
	founders, members set
	term              int
	leader            *node
	sealed            bool
	revoked           bool // the switch to it was decided, and called off
	dead              bool // it was in memory, and a majority has restarted
}

// store is the directory of one era on one node.
type store struct {
	votes         bool // false until a replica that may have forgotten something has caught up
	stored        int
	snapshot      int // its position, or 0
	state         int // the snapshot's machine.executed
	compactedUpTo int
	outside       bool // it stands for the directory that a replica outside the era lacks
}

// instance is a running engine, with what package eras knows about it. It is lost in a crash.
type instance struct {
	id, number, base int
	through          int // what has been announced
	end, sealedFor   int // the seal's position and value
	mayEnd           bool
	outside          bool // no engine runs: the replica has no part in the era
	leads            int  // the term in which it believes that it leads, or 0
	members          set  // as far as such a leader knows
	changing         bool
	maySeal          permit     // by the catalogue's answer
	revocations      int        // how many it has begun
	revoking         revocation // the last of them
}

// A permit lets the leader of a term seal for a switch.
type permit struct{ to, term int }

// A revocation is an attempt to call off a decided switch.
type revocation struct {
	of      eras
	at      int
	barrier entry
}

// engine returns a node's running engine of an era, or nil.
func (w *world) engine(n *node, era int) *instance {
	for _, e := range n.row() {
		if e != nil && e.id == era && !e.outside && (e != n.before || w.keeps(oldEngineRuns)) {
			return e
		}
	}
	return nil
}

// quorum returns a random majority of an era's running voters, or 0.
func (w *world) quorum(era int) (q set) {
	c, first := w.eras[era], w.rand.IntN(nodes)
	if c.dead {
		return 0
	}
	for i := range nodes {
		if n := w.nodes[(first+i)%nodes]; c.members.has(n) && w.engine(n, era) != nil && n.stores[era].votes {
			if q |= n.self; q.isMajority(c.members) {
				return q
			}
		}
	}
	return 0
}

func (w *world) hasLeader(era int) bool {
	c := w.eras[era]
	if c.leader == nil {
		return false
	}
	e := w.engine(c.leader, era)
	return e != nil && e.leads == c.term
}

// confirms reports whether a quorum confirms that an engine leads.
func (w *world) confirms(e *instance) bool {
	return e.leads != 0 && e.leads == w.eras[e.id].term && w.quorum(e.id) != 0
}

// elect begins a new term. The earlier leader does not notice.
func (w *world) elect(n *node, e *instance) {
	c, q := w.eras[e.id], w.quorum(e.id)
	if !q.has(n) || slices.ContainsFunc(w.nodes[:], func(o *node) bool { return q.has(o) && o.stores[e.id].stored > n.stores[e.id].stored }) {
		return
	}
	w.require(n.stores[e.id].stored == len(c.committed), "an era has lost committed entries")
	c.term++
	c.leader, c.tail = n, c.tail[:w.rand.IntN(len(c.tail)+1)]
	e.leads, e.members = c.term, c.members
	e.changing = slices.ContainsFunc(c.tail, func(x entry) bool { return x.kind == change })
}

// propose returns the position that an entry may get, or 0 if it will never be committed.
func (w *world) propose(e *instance, x entry) int {
	c := w.eras[e.id]
	if e.leads == 0 || e.leads != c.term || len(c.tail) >= 6 {
		return 0
	}
	c.tail = append(c.tail, x)
	return len(c.committed) + len(c.tail)
}

// commit commits the leader's next entry.
func (w *world) commit(n *node, e *instance) {
	c, q := w.eras[e.id], w.quorum(e.id)
	if e.leads == 0 || e.leads != c.term || len(c.tail) == 0 || q == 0 {
		return
	}
	x := c.tail[0]
	c.committed, c.tail = append(c.committed, x), c.tail[1:]
	for _, o := range w.nodes {
		if o == n || q.has(o) {
			w.replicate(o, e.id)
		}
	}
	switch {
	case x.kind == seal && !c.sealed:
		c.sealed = true
		w.require(!w.eras[x.value].revoked, "an era is sealed for a switch that was called off")
		w.require(w.fixed || w.eras[x.value].founders == c.members, "the new era undoes a change of members")
	case x.kind == change:
		w.require(!c.sealed, "the new era undoes a change of members")
		removed := c.members &^ set(x.value)
		c.members, e.members, e.changing = set(x.value), set(x.value), false
		w.unplace(removed)
		w.count["changes of members"]++
	}
}

// replicate gives a node the leader's log. It sends a snapshot only if that log lacks entries.
func (w *world) replicate(n *node, era int) {
	c := w.eras[era]
	own, leaders := n.stores[era], c.leader.stores[era]
	if own.stored < leaders.compactedUpTo {
		own.snapshot, own.state, own.compactedUpTo = leaders.snapshot, leaders.state, leaders.snapshot
		w.count["installed snapshots"]++
	}
	own.stored, own.votes = len(c.committed), true
}

// hear lets a replica hear from its leader, and learn of some committed entries.
func (w *world) hear(n *node, e *instance) {
	c := w.eras[e.id]
	if !c.members.has(n) || w.engine(n, e.id) == nil || !w.hasLeader(e.id) || n == w.deaf && e == n.now && n != c.leader {
		return
	}
	if c.leader != n {
		e.leads = 0
	}
	w.replicate(n, e.id)
	if e.end == 0 {
		e.through = max(e.through, n.stores[e.id].compactedUpTo)
		w.announce(n, e, min(len(c.committed), e.through+1+w.rand.IntN(12)))
	}
}
