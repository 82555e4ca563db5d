package paxos

import "github.com/diarchy/diarchy/framework/enginekit/protocol"

// Accept is phase 2a, for the indexes after After. Without votes it is a heartbeat.
type Accept struct {
	Ballot, After uint64
	Votes         []protocol.Entry
	// Chosen is the index up to which the leader knows the chosen values. Round is its latest round of reads.
	Chosen, Round uint64
}

// Accepted is phase 2b, for all indexes up to Match. HasGap is set if an earlier Accept was lost.
type Accepted struct {
	Ballot, Match, Round uint64
	HasGap               bool
}

// leadership is the state of a leader. Each follower has one Accept with votes on its way at a time.
type leadership struct {
	// recovered is the last index for which phase 1 has found a vote.
	recovered uint64
	// For each member: what it was sent, what it has accepted, and the latest round of reads that it has seen.
	sent, match, round map[protocol.ID]uint64
	hasGap             map[protocol.ID]bool
	// heard has the followers that have replied since the last check.
	heard map[protocol.ID]bool
}

func newLeadership(recovered uint64) *leadership {
	return &leadership{
		recovered: recovered, hasGap: map[protocol.ID]bool{}, heard: map[protocol.ID]bool{},
		sent: map[protocol.ID]uint64{}, match: map[protocol.ID]uint64{}, round: map[protocol.ID]uint64{},
	}
}

// Propose implements protocol.Protocol. A stable leader skips phase 1: its promises hold for all later indexes.
func (r *replica) Propose(values []protocol.Value) {
	r.vote(values)
	for _, to := range r.env.Members() {
		r.replicateIfIdle(to)
	}
}

// vote accepts values on the leader itself, at the next indexes.
func (r *replica) vote(values []protocol.Value) {
	for _, v := range values {
		r.match++
		r.env.Put(r.match, protocol.Entry{Term: r.ballot, Value: v})
	}
	r.leadership.match[r.env.Self()] = r.match
	r.learn()
}

func (r *replica) replicateIfIdle(to protocol.ID) {
	if l := r.leadership; l.match[to] >= l.sent[to] && l.match[to] < r.match {
		r.replicate(to, l.match[to])
	}
}

// replicate sends a follower the values after an index, or a snapshot if they are trimmed.
func (r *replica) replicate(to protocol.ID, after uint64) {
	switch l := r.leadership; {
	case to == r.env.Self():
	case after < r.env.Trimmed():
		l.sent[to] = r.env.Trimmed()
		r.env.SendSnapshot(to, Snapshot{r.ballot})
	default:
		votes := r.env.Entries(after+1, messageBytes)
		l.sent[to] = after + uint64(len(votes))
		r.sendAccept(to, after, votes)
	}
}

func (r *replica) sendAccept(to protocol.ID, after uint64, votes []protocol.Entry) {
	r.env.Send(to, Accept{Ballot: r.ballot, After: after, Votes: votes, Chosen: r.env.Committed(), Round: r.leadership.round[r.env.Self()]})
}

func (r *replica) heartbeat() {
	for _, to := range r.env.Members() {
		if to != r.env.Self() {
			r.sendAccept(to, r.leadership.sent[to], nil)
		}
	}
}

func (r *replica) onAccept(from protocol.ID, m Accept) {
	if !r.admit(from, m.Ballot) {
		return
	}
	r.follow(from)
	for i, vote := range m.Votes {
		if m.After+uint64(i) == r.match {
			r.match++
			r.env.Put(r.match, protocol.Entry{Term: m.Ballot, Value: vote.Value})
		}
	}
	r.env.Commit(min(m.Chosen, r.match))
	r.env.Send(from, Accepted{Ballot: m.Ballot, Match: r.match, Round: m.Round, HasGap: m.After > r.match})
}

func (r *replica) onAccepted(from protocol.ID, m Accepted) {
	l := r.leadership
	if l == nil || m.Ballot != r.ballot {
		return
	}
	l.match[from], l.round[from] = m.Match, max(l.round[from], m.Round)
	l.hasGap[from], l.heard[from] = m.HasGap, true
	r.learn()
	r.replicateIfIdle(from)
}

// learn commits what a majority has accepted, and confirms the reads for which a majority has kept its promise.
func (r *replica) learn() {
	l := r.leadership
	r.env.Commit(r.reached(l.match))
	if r.env.Committed() >= l.recovered { // until then, an earlier leader may have committed more than this one
		r.env.ConfirmRead(r.reached(l.round))
	}
}

// Read implements protocol.Protocol. If a majority still accepts this ballot, no newer leader has committed anything.
func (r *replica) Read(round uint64) {
	r.leadership.round[r.env.Self()] = round
	r.heartbeat()
	r.learn()
}

// tickLeader repeats what was lost. It steps down if no majority replies, so that its clients look for another leader.
func (r *replica) tickLeader() {
	l := r.leadership
	if r.silence >= 2*protocol.ElectionTicks {
		if len(l.heard)+1 < r.majority() {
			r.follow(protocol.None)
			return
		}
		r.silence = 0
		clear(l.heard)
	}
	for to, hasGap := range l.hasGap {
		if hasGap {
			r.replicate(to, l.match[to])
		}
	}
	clear(l.hasGap)
	r.heartbeat()
}
