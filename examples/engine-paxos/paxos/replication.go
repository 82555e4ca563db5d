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

// leadership is the state of a leader.
type leadership struct {
	// recovered is the last index for which phase 1 has found a vote.
	recovered uint64
	// For each member: what it has accepted, the latest round of reads that it has seen, and what it was sent.
	match, round map[protocol.ID]uint64
	windows      map[protocol.ID]*window
	// heard has the followers that have replied since the last check.
	heard map[protocol.ID]bool
}

func newLeadership(members []protocol.ID, chosen, recovered uint64) *leadership {
	l := &leadership{
		recovered: recovered, match: map[protocol.ID]uint64{}, round: map[protocol.ID]uint64{},
		windows: map[protocol.ID]*window{}, heard: map[protocol.ID]bool{},
	}
	for _, id := range members {
		l.windows[id] = &window{sent: chosen}
	}
	return l
}

// Propose implements protocol.Protocol. A stable leader skips phase 1: its promises hold for all later indexes.
func (r *replica) Propose(values []protocol.Value) {
	r.vote(values)
	for _, to := range r.env.Members() {
		r.replicate(to)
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

// replicate sends a follower new values. It does not wait for the replies to earlier ones, unless the window is full.
func (r *replica) replicate(to protocol.ID) {
	w := r.leadership.windows[to]
	for to != r.env.Self() && w.sent < r.match && w.hasRoom() {
		r.sendNext(to, w)
	}
}

// sendNext sends a follower one batch of values, or a snapshot if they are trimmed.
func (r *replica) sendNext(to protocol.ID, w *window) {
	if w.sent < r.env.Trimmed() {
		r.env.SendSnapshot(to, Snapshot{r.ballot})
		w.sent = r.env.Trimmed()
		w.pause()
		return
	}
	votes := r.env.Entries(w.sent+1, messageBytes)
	r.sendAccept(to, w.sent, votes)
	w.add(votes)
}

func (r *replica) sendAccept(to protocol.ID, after uint64, votes []protocol.Entry) {
	r.env.Send(to, Accept{Ballot: r.ballot, After: after, Votes: votes, Chosen: r.env.Committed(), Round: r.leadership.round[r.env.Self()]})
}

func (r *replica) heartbeat() {
	for _, to := range r.env.Members() {
		if to != r.env.Self() {
			r.sendAccept(to, r.leadership.windows[to].sent, nil)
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
	l.heard[from] = true
	l.windows[from].acknowledge(m)
	r.learn()
	r.replicate(from)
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
	for to, w := range l.windows {
		if w.hasGap {
			*w = window{sent: l.match[to]}
			r.sendNext(to, w)
			w.pause()
		}
	}
	r.heartbeat()
}
