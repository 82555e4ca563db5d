package paxos

import "github.com/diarchy/diarchy/framework/enginekit/protocol"

// Probe asks whether the receiver has lost its leader too. It changes nothing, so a replica that is cut off does not unseat
// a working leader. Raft calls this a pre-vote. Ballot is the one that the sender would use.
type Probe struct{ Ballot uint64 }

// Support answers a Probe with yes.
type Support struct{ Ballot uint64 }

// Prepare is phase 1a, for all indexes from First on.
type Prepare struct{ Ballot, First uint64 }

// Promise is phase 1b. It has the acceptor's votes from First on, as many as fit into a message.
type Promise struct {
	Ballot, First uint64
	Votes         []protocol.Entry
	// The acceptor has votes after Trimmed, up to Last. It has discarded the others, whose values are chosen.
	Trimmed, Last uint64
}

// election is the state of a replica that wants to lead.
type election struct {
	ballot               uint64
	supporters, promised map[protocol.ID]bool
	// votes has the vote with the highest ballot for each index, up to "last".
	votes map[uint64]protocol.Entry
	last  uint64
}

// beginElection chooses the next ballot that belongs to this replica.
func (r *replica) beginElection() {
	r.follow(protocol.None)
	size := uint64(len(r.env.Members()))
	ballot := (r.ballot+size-1)/size*size + uint64(r.env.Self())
	r.election = &election{ballot: ballot, supporters: map[protocol.ID]bool{}, promised: map[protocol.ID]bool{}, votes: map[uint64]protocol.Entry{}}
}

func (r *replica) probe() {
	r.beginElection()
	r.broadcast(Probe{r.election.ballot})
}

// Campaign implements protocol.Campaigner. The leader has asked for this election, so it needs no Probe.
func (r *replica) Campaign() {
	r.beginElection()
	r.becomeCandidate()
}

func (r *replica) onProbe(from protocol.ID, m Probe) {
	switch {
	case r.leadership != nil, r.leader != protocol.None && r.silence < protocol.ElectionTicks-1:
	case m.Ballot <= r.ballot:
		r.env.Send(from, Reject{r.ballot})
	default:
		r.env.Send(from, Support(m))
	}
}

func (r *replica) onSupport(from protocol.ID, m Support) {
	e := r.election
	if e == nil || m.Ballot != e.ballot || r.role == protocol.Candidate {
		return
	}
	e.supporters[from] = true
	if len(e.supporters) >= r.majority() {
		r.becomeCandidate()
	}
}

func (r *replica) becomeCandidate() {
	e := r.election
	r.observe(e.ballot)
	r.role, r.election = protocol.Candidate, e
	r.prepare()
}

// prepare asks all acceptors, including this one, about the indexes whose values it does not know to be chosen.
func (r *replica) prepare() { r.broadcast(Prepare{Ballot: r.ballot, First: r.env.Committed() + 1}) }

func (r *replica) onPrepare(from protocol.ID, m Prepare) {
	if !r.admit(from, m.Ballot) {
		return
	}
	reply := Promise{Ballot: m.Ballot, First: m.First, Trimmed: r.env.Trimmed(), Last: r.env.Last()}
	if m.First > reply.Trimmed {
		reply.Votes = r.env.Entries(m.First, messageBytes)
	} else if from != r.env.Self() {
		r.env.SendSnapshot(from, Snapshot{r.ballot})
	}
	r.env.Send(from, reply)
}

func (r *replica) onPromise(from protocol.ID, m Promise) {
	if r.role != protocol.Candidate || m.Ballot != r.ballot {
		return
	}
	if m.Trimmed >= m.First {
		return // votes are missing: install the acceptor's snapshot first, and then ask again
	}
	e := r.election
	for i, vote := range m.Votes {
		index := m.First + uint64(i)
		if vote.Term > e.votes[index].Term {
			e.votes[index], e.last = vote, max(e.last, index)
		}
	}
	if next := m.First + uint64(len(m.Votes)); next <= m.Last {
		r.silence = 0
		r.env.Send(from, Prepare{Ballot: r.ballot, First: next})
		return
	}
	e.promised[from] = true
	// Without its own promise, the leader could have old votes after those that it proposes, and would send them too.
	if len(e.promised) >= r.majority() && e.promised[r.env.Self()] {
		r.lead()
	}
}

// lead ends phase 1. A value may be chosen at any index with a vote, so the leader proposes the value of the highest ballot again.
func (r *replica) lead() {
	e := r.election
	var values []protocol.Value
	for index := r.env.Committed() + 1; index <= e.last; index++ {
		values = append(values, e.votes[index].Value)
	}
	r.role, r.leader, r.election, r.silence = protocol.Leader, r.env.Self(), nil, 0
	r.match = r.env.Committed()
	r.leadership = newLeadership(r.env.Members(), r.match, r.match+uint64(len(values)))
	r.Propose(values)
	r.heartbeat()
}
