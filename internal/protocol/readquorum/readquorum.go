// Package readquorum decides when a follower may serve a linearizable read. The follower, or reader, asks its
// leader for the read index, and at the same time other voters for their terms. The package counts the responses and
// chooses whom to ask. It sends nothing and has no clock: each engine brings its own messages.
//
// docs/internals/adr/0012-reads-at-followers.md has the conditions and the proof. This package checks conditions 4 to 6.
// The engine must meet the others, as the documentation of Grant, OnGrant and OnTerm says.
package readquorum

import "slices"

// Grant is the leader's response. When it responded, the leader led in Term and had committed all that earlier terms
// had committed. Index was its commit index.
type Grant[ID comparable] struct {
	Leader      ID
	Term, Index uint64
	// Voters are those of the leader's log, which had no uncommitted change of them. The slice is not modified.
	Voters []ID
	// IsConfirmed is true if the leader has confirmed its term itself, after it got the request. Voters is then unused.
	IsConfirmed bool
}

// Group is what the reader believes about its group. It decides only who is asked, never who counts.
type Group[ID comparable] struct {
	Self, Leader ID
	Term         uint64
	Voters       []ID
}

// overlap returns the least number of voters that has a member of every majority.
func overlap(voters int) int { return (voters + 1) / 2 }

// Needs returns how many voters must respond, besides the leader and the reader.
func (g *Group[ID]) Needs() int {
	n := overlap(len(g.Voters)) - 1
	if slices.Contains(g.Voters, g.Self) {
		n--
	}
	return max(n, 0)
}

func (g *Group[ID]) isOtherVoter(id ID) bool {
	return id != g.Self && id != g.Leader && slices.Contains(g.Voters, id)
}

// Round serves the reads that arrived before it began.
type Round[ID comparable, T any] struct {
	Number uint64
	Value  T // the engine's own state

	isGranted bool
	grant     Grant[ID]
}

// response is a member's term, at some time after a round began.
type response[ID comparable] struct {
	from        ID
	round, term uint64
}

// Rounds has the open rounds of one reader. The zero value has none. It is not safe for concurrent use.
//
// Invariants:
//   - "open" ascends by number, and no number is above "newest".
//   - "responses" has each member at most once, with the highest round to which it has responded. It descends by
//     round. Within a round, it is in the order of arrival. So near members come first.
type Rounds[ID comparable, T any] struct {
	open      []Round[ID, T]
	newest    uint64
	responses []response[ID]

	asked       []ID // the voters that were asked in the newest round
	askedLeader bool // the leader was asked to confirm the newest round itself
}

// Open returns the open rounds, oldest first. The result is valid until the next call of Begin or Drop.
func (q *Rounds[ID, T]) Open() []Round[ID, T] { return q.open }

// Begin opens a round and returns its number.
func (q *Rounds[ID, T]) Begin(value T) uint64 {
	q.newest++
	q.open = append(q.open, Round[ID, T]{Number: q.newest, Value: value})
	return q.newest
}

// Drop closes the n oldest rounds.
func (q *Rounds[ID, T]) Drop(n int) { q.open = slices.Delete(q.open, 0, n) }

// OnGrant records the leader's response to a request that was sent after the given round began.
func (q *Rounds[ID, T]) OnGrant(round uint64, g Grant[ID]) {
	i := slices.IndexFunc(q.open, func(r Round[ID, T]) bool { return r.Number == round })
	if i >= 0 && !q.open[i].grant.IsConfirmed {
		q.open[i].isGranted, q.open[i].grant = true, g
	}
}

// OnTerm records that a member had voted in no term after the given one, at some time after the given round began.
// The reader reports its own term too.
func (q *Rounds[ID, T]) OnTerm(round uint64, from ID, term uint64) {
	if i := q.find(from); i >= 0 {
		if q.responses[i].round >= round {
			return
		}
		q.responses = slices.Delete(q.responses, i, i+1)
	}
	at := 0
	for at < len(q.responses) && q.responses[at].round >= round {
		at++
	}
	q.responses = slices.Insert(q.responses, at, response[ID]{from, round, term})
}

func (q *Rounds[ID, T]) find(id ID) int {
	return slices.IndexFunc(q.responses, func(r response[ID]) bool { return r.from == id })
}

// Confirmed returns a read index, and how many of the oldest rounds it serves. That is 0 if no round is confirmed.
// Drop these rounds and call it again, because later rounds may have another index.
func (q *Rounds[ID, T]) Confirmed() (n int, index uint64) {
	for i := range q.open {
		if r := &q.open[i]; r.isGranted && (r.grant.IsConfirmed || q.hasQuorum(r.Number, &r.grant)) {
			return i + 1, r.grant.Index
		}
	}
	return 0, 0
}

// hasQuorum reports whether every majority of the leader's voters has one that was in its term after the round began.
func (q *Rounds[ID, T]) hasQuorum(round uint64, g *Grant[ID]) bool {
	n := 0
	for _, id := range g.Voters {
		if i := q.find(id); id == g.Leader || i >= 0 && q.responses[i].round >= round && q.responses[i].term == g.Term {
			n++
		}
	}
	return n > 0 && n >= overlap(len(g.Voters))
}

// Nearest returns the voters to ask besides the leader, when the newest round begins or its requests are repeated.
// These are as few as needed, or all if too few have responded in this term. The result is valid until the next call.
func (q *Rounds[ID, T]) Nearest(g *Group[ID]) []ID {
	q.responses = slices.DeleteFunc(q.responses, func(r response[ID]) bool { return r.from != g.Self && !slices.Contains(g.Voters, r.from) })
	q.asked, q.askedLeader = q.asked[:0], false
	needed := g.Needs()
	for _, r := range q.responses {
		if len(q.asked) < needed && r.term == g.Term && g.isOtherVoter(r.from) {
			q.asked = append(q.asked, r.from)
		}
	}
	if len(q.asked) < needed {
		q.askRest(g)
	}
	return q.asked
}

// askRest adds the voters that were not asked yet, and returns them.
func (q *Rounds[ID, T]) askRest(g *Group[ID]) []ID {
	before := len(q.asked)
	for _, id := range g.Voters {
		if g.isOtherVoter(id) && !slices.Contains(q.asked, id) {
			q.asked = append(q.asked, id)
		}
	}
	return q.asked[before:]
}

// Escalate returns who else must get a request of the newest round. Call it about every 10 ms while a round is open, after
// dropping the confirmed ones. If askLeader is true, voters are late, and the leader should confirm the round itself.
func (q *Rounds[ID, T]) Escalate(g *Group[ID]) (voters []ID, askLeader bool) {
	responded := 0
	for _, r := range q.responses {
		if r.round == q.newest && r.term == g.Term && g.isOtherVoter(r.from) {
			responded++
		}
	}
	if responded < g.Needs() {
		voters = q.askRest(g)
	}
	if !q.askedLeader && slices.ContainsFunc(q.open, func(r Round[ID, T]) bool { return r.isGranted }) {
		q.askedLeader, askLeader = true, true
	}
	return voters, askLeader
}
