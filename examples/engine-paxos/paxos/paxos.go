// Package paxos is Multi-Paxos with a stable leader, as in Lamport's "Paxos Made Simple". It is only the protocol:
// the kit in framework/enginekit does all I/O. docs/engines/tutorial.md explains it step by step.
//
// Each replica is a proposer, an acceptor and a learner. An index of the log is one instance of Paxos, and its
// entry is this acceptor's vote: a value, with the ballot as the entry's term. The stored term is the promised ballot.
//
// Read paxos.go first, then election.go (phase 1) and replication.go (phase 2). window.go has the flow control.
package paxos

import (
	"slices"

	"github.com/diarchy/diarchy/framework/enginekit/protocol"
)

// Spec describes the protocol to the kit.
var Spec = protocol.Spec{
	Name:     "paxos",
	Messages: []any{Probe{}, Support{}, Prepare{}, Promise{}, Accept{}, Accepted{}, Reject{}, Snapshot{}},
	New:      newReplica,
}

const (
	// messageBytes is about the most that one message carries.
	messageBytes = 256 << 10
	// windowBytes is about the most that is in flight to one follower. Heartbeats wait behind it.
	windowBytes = 1 << 20
)

// Reject tells a proposer of a higher ballot.
type Reject struct{ Ballot uint64 }

// Snapshot goes with a snapshot. No value in that was chosen in a higher ballot.
type Snapshot struct{ Ballot uint64 }

// replica has the state that a crash may lose.
//
// Invariant: up to "match", each value in the log is chosen, or was accepted in the promised ballot. A leader's log ends there.
type replica struct {
	env    protocol.Env
	ballot uint64
	match  uint64

	role   protocol.Role
	leader protocol.ID
	// silence counts the ticks since this replica heard from a leader or candidate, and timeout is its limit.
	silence, timeout int

	election   *election   // nil unless the replica asks for support, or is a candidate
	leadership *leadership // nil unless it leads
}

func newReplica(env protocol.Env) protocol.Protocol {
	r := &replica{env: env, ballot: env.State().Term, match: env.Committed()}
	r.follow(protocol.None)
	return r
}

// Status implements protocol.Protocol.
func (r *replica) Status() protocol.Status {
	s := protocol.Status{Role: r.role, Leader: r.leader}
	if r.leadership != nil {
		s.Match = r.leadership.match
	}
	return s
}

// Tick implements protocol.Protocol.
func (r *replica) Tick() {
	r.silence++
	switch {
	case r.leadership != nil:
		r.tickLeader()
	case r.silence >= r.timeout:
		r.probe()
	}
}

// Step implements protocol.Protocol.
func (r *replica) Step(from protocol.ID, message any) {
	switch m := message.(type) {
	case Probe:
		r.onProbe(from, m)
	case Support:
		r.onSupport(from, m)
	case Prepare:
		r.onPrepare(from, m)
	case Promise:
		r.onPromise(from, m)
	case Accept:
		r.onAccept(from, m)
	case Accepted:
		r.onAccepted(from, m)
	case Reject:
		r.observe(m.Ballot)
	}
}

// StepSnapshot implements protocol.Protocol. A snapshot has only chosen values, so it may come from anybody.
// The promise and the votes after the snapshot stay: another proposer may still rely on them.
func (r *replica) StepSnapshot(_ protocol.ID, message any, s protocol.Snapshot) {
	// Without this promise, "match" would confirm to an older leader values that it has not proposed.
	r.observe(message.(Snapshot).Ballot)
	if r.leadership != nil {
		return
	}
	r.env.Install(s)
	r.match = max(r.match, s.Index)
	if r.role == protocol.Candidate {
		r.prepare()
	}
}

// observe promises a ballot if that is higher than the promised one.
func (r *replica) observe(ballot uint64) {
	if ballot > r.ballot {
		r.ballot, r.match = ballot, r.env.Committed()
		r.env.SetState(protocol.State{Term: ballot})
		r.follow(protocol.None)
	}
}

// admit is the rule of an acceptor: it rejects a request whose ballot is below its promise.
func (r *replica) admit(from protocol.ID, ballot uint64) bool {
	if ballot < r.ballot {
		r.env.Send(from, Reject{r.ballot})
		return false
	}
	r.observe(ballot)
	return true
}

// follow ends any election or leadership, and restarts the timer.
func (r *replica) follow(leader protocol.ID) {
	r.role, r.leader, r.election, r.leadership = protocol.Follower, leader, nil, nil
	r.silence, r.timeout = 0, protocol.ElectionTicks+r.env.Rand().IntN(protocol.ElectionTicks)
}

func (r *replica) broadcast(m any) {
	for _, to := range r.env.Members() {
		r.env.Send(to, m)
	}
}

func (r *replica) majority() int { return len(r.env.Members())/2 + 1 }

// reached returns the highest number that a majority of the members have reached.
func (r *replica) reached(by map[protocol.ID]uint64) uint64 {
	var all []uint64
	for _, id := range r.env.Members() {
		all = append(all, by[id])
	}
	slices.Sort(all)
	return all[len(all)-r.majority()]
}
