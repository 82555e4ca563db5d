package explorer

import (
	"slices"

	"github.com/diarchy/diarchy/framework/enginekit/protocol"
)

// This file has a small Raft, in which one bug at a time can be switched on.

type (
	AskVote  struct{ Term, Last, LastTerm uint64 }
	GiveVote struct {
		Term uint64
		Yes  bool
	}
	Append struct {
		Term, Prev, PrevTerm, Commit, Round uint64
		Entries                             []protocol.Entry
	}
	Appended struct {
		Term, Match, Round uint64
		Ok                 bool
	}
	Install struct{ Term uint64 }
)

func raftWith(bug string) protocol.Spec {
	return protocol.Spec{
		Name: "planted", Messages: []any{AskVote{}, GiveVote{}, Append{}, Appended{}, Install{}},
		New: func(env protocol.Env) protocol.Protocol {
			r := &plantedRaft{env: env, bug: bug, term: env.State().Term, vote: env.State().Vote, match: map[protocol.ID]uint64{}}
			r.resetTimer()
			return r
		},
	}
}

type plantedRaft struct {
	env              protocol.Env
	bug              string
	term             uint64
	vote, leader     protocol.ID
	role             protocol.Role
	silence, timeout int
	votes            map[protocol.ID]bool
	match, next, ack map[protocol.ID]uint64
	ticks            uint64
	heardAt          map[protocol.ID]uint64
}

func (r *plantedRaft) Status() protocol.Status {
	return protocol.Status{Role: r.role, Leader: r.leader, Match: r.match}
}

func (r *plantedRaft) quorum() int {
	if r.bug == "half is a quorum" {
		return (len(r.env.Members()) + 1) / 2
	}
	return len(r.env.Members())/2 + 1
}

func (r *plantedRaft) reached(by map[protocol.ID]uint64, count int) uint64 {
	var all []uint64
	for _, id := range r.env.Members() {
		all = append(all, by[id])
	}
	slices.Sort(all)
	return all[len(all)-count]
}

func (r *plantedRaft) resetTimer() {
	r.silence, r.timeout = 0, protocol.ElectionTicks+r.env.Rand().IntN(protocol.ElectionTicks)
}

func (r *plantedRaft) store() {
	s := protocol.State{Term: r.term, Vote: r.vote}
	if r.bug == "the vote is not stored" {
		s.Vote = protocol.None
	}
	r.env.SetState(s)
}

func (r *plantedRaft) observe(term uint64) {
	if term > r.term {
		r.term, r.vote, r.role, r.leader = term, protocol.None, protocol.Follower, protocol.None
		r.store()
	}
}

func (r *plantedRaft) lastTerm() uint64 {
	if r.bug == "an empty log has last term 0 after a snapshot" && r.env.Last() == r.env.Trimmed() {
		return 0
	}
	return r.env.Term(r.env.Last())
}

func (r *plantedRaft) others(f func(protocol.ID)) {
	for _, id := range r.env.Members() {
		if id != r.env.Self() {
			f(id)
		}
	}
}

func (r *plantedRaft) Tick() {
	r.ticks++
	if r.role == protocol.Leader {
		r.others(r.replicate)
		return
	}
	if r.silence++; r.silence < r.timeout {
		return
	}
	r.observe(r.term + 1)
	r.role, r.vote = protocol.Candidate, r.env.Self()
	if r.votes == nil || r.bug != "votes of an earlier election stay" {
		r.votes = map[protocol.ID]bool{r.env.Self(): true}
	}
	r.store()
	r.resetTimer()
	r.others(func(to protocol.ID) { r.env.Send(to, AskVote{r.term, r.env.Last(), r.lastTerm()}) })
	if r.bug != "a single replica never counts its vote" {
		r.countVotes()
	}
}

func (r *plantedRaft) countVotes() {
	if len(r.votes) < r.quorum() {
		return
	}
	r.role, r.leader = protocol.Leader, r.env.Self()
	if r.bug != "match stays from an earlier leadership" {
		r.match = map[protocol.ID]uint64{}
	}
	r.next, r.ack, r.heardAt = map[protocol.ID]uint64{}, map[protocol.ID]uint64{}, map[protocol.ID]uint64{}
	r.others(func(to protocol.ID) { r.next[to] = r.env.Last() + 1 })
	r.Propose([]protocol.Value{nil})
}

func (r *plantedRaft) Propose(values []protocol.Value) {
	for _, v := range values {
		r.env.Put(r.env.Last()+1, protocol.Entry{Term: r.term, Value: v})
	}
	r.match[r.env.Self()] = r.env.Last()
	r.advance()
	r.others(r.replicate)
}

func (r *plantedRaft) Read(round uint64) {
	r.ack[r.env.Self()] = round
	if r.bug == "a lease of ticks confirms reads" {
		r.heardAt[r.env.Self()] = r.ticks + 1
		if at := r.reached(r.heardAt, r.quorum()); at > 0 && r.ticks < at+protocol.ElectionTicks/2 && r.env.Term(r.env.Committed()) == r.term {
			r.env.ConfirmRead(round)
		}
	}
	r.advance()
	r.others(r.replicate)
}

func (r *plantedRaft) advance() {
	count := r.quorum()
	if r.bug == "a commit waits for all replicas" {
		count = len(r.env.Members())
	}
	if n := min(r.reached(r.match, count), r.env.Last()); r.env.Term(n) == r.term || r.bug == "figure 8: old entries are committed by counting" {
		r.env.Commit(n)
	}
	if r.env.Term(r.env.Committed()) == r.term || r.bug == "a read does not wait for an entry of the term" {
		if r.bug == "a read asks nobody" {
			r.env.ConfirmRead(r.ack[r.env.Self()])
		}
		r.env.ConfirmRead(r.reached(r.ack, r.quorum()))
	}
}

func (r *plantedRaft) replicate(to protocol.ID) {
	prev := min(r.next[to]-1, r.env.Last())
	if prev < r.env.Trimmed() {
		r.env.SendSnapshot(to, Install{r.term})
		return
	}
	r.env.Send(to, Append{r.term, prev, r.env.Term(prev), r.env.Committed(), r.ack[r.env.Self()], r.env.Entries(prev+1, 1<<20)})
}

func (r *plantedRaft) Step(from protocol.ID, message any) {
	switch m := message.(type) {
	case AskVote:
		r.onAskVote(from, m)
	case GiveVote:
		if r.observe(m.Term); r.role == protocol.Candidate && m.Yes && (m.Term == r.term || r.bug == "a vote of an earlier term counts") {
			r.votes[from] = true
			r.countVotes()
		}
	case Append:
		r.onAppend(from, m)
	case Appended:
		r.onAppended(from, m)
	}
}

func (r *plantedRaft) onAskVote(from protocol.ID, m AskVote) {
	r.observe(m.Term)
	last, lastTerm := r.env.Last(), r.lastTerm()
	isCurrent := m.LastTerm > lastTerm || m.LastTerm == lastTerm && m.Last >= last
	switch r.bug {
	case "a vote ignores the log":
		isCurrent = true
	case "a vote compares only the index":
		isCurrent = m.Last >= last
	case "a vote compares only the term":
		isCurrent = m.LastTerm >= lastTerm
	case "a vote accepts a higher term or a longer log":
		isCurrent = m.LastTerm > lastTerm || m.Last >= last
	case "a vote compares with the commit index":
		isCurrent = m.LastTerm > lastTerm || m.LastTerm == lastTerm && m.Last >= r.env.Committed()
	}
	yes := m.Term == r.term && isCurrent && (r.vote == protocol.None || r.vote == from)
	if yes {
		r.vote = from
		r.store()
		r.resetTimer()
	}
	r.env.Send(from, GiveVote{r.term, yes})
}

func (r *plantedRaft) follow(from protocol.ID) {
	if r.bug == "following a leader clears the vote" {
		r.vote = protocol.None
		r.store()
	}
	r.role, r.leader = protocol.Follower, from
	r.resetTimer()
}

func (r *plantedRaft) onAppend(from protocol.ID, m Append) {
	if r.observe(m.Term); m.Term < r.term && r.bug != "an old leader's entries are accepted" {
		r.env.Send(from, Appended{Term: r.term})
		return
	}
	r.follow(from)
	fits := m.Prev < r.env.Trimmed() || m.Prev <= r.env.Last() && (r.env.Term(m.Prev) == m.PrevTerm || r.bug == "the previous term is not checked")
	if !fits {
		if r.bug == "a rejected append still commits" {
			r.env.Commit(min(m.Commit, r.env.Last()))
		}
		r.env.Send(from, Appended{Term: r.term, Match: r.env.Committed(), Round: m.Round})
		return
	}
	end := m.Prev + uint64(len(m.Entries))
	for i, e := range m.Entries {
		if index := m.Prev + 1 + uint64(i); index > r.env.Committed() && r.env.Term(index) != e.Term {
			if r.bug != "a conflict keeps the later entries" {
				r.env.Truncate(index - 1)
			}
			r.env.Put(index, e)
		}
	}
	if r.bug == "every append truncates" {
		r.env.Truncate(max(end, r.env.Committed()))
	}
	if r.bug == "a follower commits up to its last entry" {
		r.env.Commit(min(m.Commit, r.env.Last()))
	}
	r.env.Commit(min(m.Commit, end))
	if r.bug == "a follower acknowledges its last entry" {
		end = r.env.Last()
	}
	r.env.Send(from, Appended{Term: r.term, Match: end, Round: m.Round, Ok: true})
}

func (r *plantedRaft) onAppended(from protocol.ID, m Appended) {
	if r.observe(m.Term); r.role != protocol.Leader || m.Term != r.term && r.bug != "a reply of an earlier term counts" {
		return
	}
	r.ack[from], r.heardAt[from] = max(r.ack[from], m.Round), r.ticks+1
	if r.bug == "a read counts replies to earlier heartbeats" {
		r.ack[from] = r.ack[r.env.Self()]
	}
	if m.Ok && r.bug == "a reply acknowledges the leader's last entry" {
		m.Match = r.env.Last()
	}
	was := r.next[from]
	if m.Ok {
		r.match[from] = max(r.match[from], m.Match)
		r.next[from] = max(was, m.Match+1)
	} else {
		r.next[from] = m.Match + 1
	}
	if r.advance(); r.next[from] != was && r.next[from] <= r.env.Last() {
		r.replicate(from)
	}
}

func (r *plantedRaft) StepSnapshot(from protocol.ID, message any, s protocol.Snapshot) {
	m := message.(Install)
	if r.observe(m.Term); m.Term < r.term {
		r.env.Send(from, Appended{Term: r.term})
		return
	}
	r.follow(from)
	if s.Index > r.env.Committed() {
		conflicts := r.env.Term(s.Index) != s.Term
		r.env.Install(s)
		if conflicts && r.bug != "a snapshot keeps conflicting entries" || r.bug == "a snapshot drops all later entries" {
			r.env.Truncate(s.Index)
		}
	}
	r.env.Send(from, Appended{Term: r.term, Match: s.Index, Ok: true})
}
