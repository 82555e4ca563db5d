// Package protocol is the interface for a consensus protocol that does no I/O. Its author writes
// handlers for ticks, messages, proposals and reads. The kit does the rest: package runner makes
// an engine of the protocol, and package explorer searches it for bugs.
//
// Audience: authors of engines.
//
// Write handlers as if the disk were synchronous: no message leaves until all earlier writes, and all
// writes of the same call, are durable. After a power cut, the writes of a call are all there or all gone.
//
// A protocol must be deterministic. It has no goroutines, no clock but Tick, and no randomness but
// [Env.Rand]. It may range over a map to send messages, since the kit sorts them by receiver.
//
// The kit is for protocols with one leader and one log, such as Raft, Multi-Paxos and Viewstamped Replication. It does not fit
// those in which several replicas take commands at once, such as Mencius or EPaxos: it makes a command a no-op if the log
// has one of a later term before it. The members of a protocol never change, and all of them vote.
//
// Read [Protocol] first, then [Env]. docs/engines/tutorial.md builds examples/engine-paxos with them.
package protocol

import "github.com/diarchy/diarchy/framework/engine"

// Spec describes a protocol to the kit.
type Spec struct {
	// Name is for metrics and errors. It has lower-case letters, digits and underscores, and begins with a letter.
	// It is stored with each replica, so that no other protocol opens its files.
	Name string
	// Messages has one value of each type of message. A message is a struct whose fields are all exported. They
	// may be booleans, integers, strings, and slices or structs of these, such as [Entry]. It may be empty
	// if the protocol sends nothing, as one that is only for groups of one member.
	//
	// A type's name and fields identify it on the wire. A replica drops messages of a type that its build
	// lacks, so a rolling upgrade can add a type, but not change one.
	Messages []any
	// New is called at each start of a replica. It reads what has survived from env. It may write and send.
	// The kit may also call it for a replica that it discards, to see whether the result is a [Campaigner].
	New func(env Env) Protocol
}

// Protocol is one replica. The kit calls one method at a time. A method must not block.
// If it panics, or breaks a rule of [Env], the replica stops.
type Protocol interface {
	// Tick tells the protocol that time has passed. See [ElectionTicks]. The kit slows ticks down while the
	// replica's disk is slow.
	Tick()

	// Step handles a message, which has one of the types in [Spec.Messages]. Messages may be lost, delayed
	// and reordered, also across restarts. They are never duplicated or changed. The protocol may keep m.
	Step(from ID, m any)

	// StepSnapshot is Step for a message of [Env.SendSnapshot]. Pass the snapshot to [Env.Install], unless the message is outdated.
	// If s.Index is not above [Env.Committed], the replica needs no snapshot, but the sender may still need a reply.
	// It is called only when all earlier writes are durable, and all messages to [Env.Self] have arrived.
	StepSnapshot(from ID, m any, s Snapshot)

	// Propose is called only on a leader. It must put each value into the log once, in this order. As long as the
	// replica leads in this term, it must keep trying to commit them. The kit answers the clients.
	Propose(values []Value)

	// Read is called only on a leader, for a linearizable read. The protocol calls [Env.ConfirmRead] when it knows that
	// [Env.Committed] covers all that any replica had committed before this call. Rounds ascend from 1 in each start.
	// If the replica stops leading first, the kit answers the clients.
	Read(round uint64)

	// Status is called after each of the other methods. It must not write or send.
	Status() Status
}

// A Campaigner is a Protocol whose leadership can be transferred. Without it, only a timeout changes the leader.
//
// The kit does the leader's part. It holds proposals back, waits until [Status.Match] shows that the successor
// has the whole log, and then asks that replica to campaign. If the caller names no successor, it takes one that sends a message meanwhile.
type Campaigner interface {
	// Campaign begins an election at once. The other members must take part although they have a leader, so skip any pre-vote.
	// It should raise the term before it returns. Otherwise the transfer is reported as a failure of the old leader.
	// It is called on a replica that does not lead, and whose term is still that of the leader. The request
	// may be late or repeated, so safety must not depend on it.
	Campaign()
}

// ElectionTicks is the number of ticks in the node's election timeout, which is 500 ms by default.
// A leader should send a heartbeat at each tick. A follower should wait for at least this many ticks,
// and a random number more, before it suspects its leader.
const ElectionTicks = 10

// ID is a member of the group. Members are numbered from 1, in the same way on all replicas.
type ID int

// None is no member.
const None ID = 0

// A Value is one command of a client. It is opaque: the protocol stores and sends it, and never changes it.
// An empty Value is a no-op, which the state machine does not see. A protocol makes no other values of its own.
type Value []byte

// An Entry is one place in the log. Its index is not part of it. It will never gain a field, because messages contain it.
type Entry struct {
	// Term is at least 1: a Raft term, a view, or the ballot of a Paxos vote. Replicas may have the same Value at an index
	// with different terms. The zero Entry is an empty place.
	Term  uint64
	Value Value
}

// State is what a replica stores beside its log.
type State struct {
	// Term is the replica's term, view, or promised ballot. It never falls. Each term has at most one leader,
	// and term 0 has none. After a restart, a replica leads only in a later term.
	Term uint64
	// Vote and Data are for the protocol. Data is part of every write, so keep it small.
	Vote ID
	Data []byte
}

// Snapshot stands for the committed entries up to an index. The kit holds its content.
type Snapshot struct {
	// Term is that of the entry at Index, on the replica that took the snapshot.
	Index, Term uint64
}

// Status is what a replica reports about itself.
type Status struct {
	// Role is [Follower], [Candidate] or [Leader].
	Role Role
	// Leader is the member that a follower follows, or None. A leader may leave it None.
	Leader ID
	// Match is required of a leader: the index up to which each other member is known to have the log.
	// The kit only reads it.
	Match map[ID]uint64
}

// Role is a replica's role in its group.
type Role = engine.Role

// The roles of a Status.
const (
	Follower  = engine.RoleFollower
	Candidate = engine.RoleCandidate
	Leader    = engine.RoleLeader
)
