package engine

// A TraceEvent is one step of an engine's protocol on one replica (see Config.Trace). It has no
// command's data. It has no time either: the receiver reads its own clock, which may be simulated.
//
// An engine sets the fields that it knows, and may leave out whole kinds. Later releases may add
// kinds and purposes, so a receiver must ignore those that it does not know.
type TraceEvent struct {
	Kind TraceKind
	// Name is in the protocol's own words. Each TraceKind says what it names.
	Name string
	// Peer is the other end of a message.
	Peer NodeID
	// Purpose is what a message or a write is for.
	Purpose TracePurpose
	// Role is the new role, for TraceRole.
	Role Role
	Term Term
	// Index is the last place in the log that the event is about, as the protocol counts: a Raft
	// index, a VSR op, a Paxos slot. It need not be a Position.
	Index uint64
	// Seq numbers a replica's writes, in ascending order. For messages it is optional, and tells
	// apart those that are otherwise equal.
	Seq uint64
	// Commands is the number of proposals that are sent, written or committed. Payload is the
	// size of their Data.
	Commands, Payload int
	// Bytes is the size of a sent message as the engine encodes it, including Payload.
	Bytes int
}

// TraceKind is the kind of a TraceEvent.
type TraceKind string

// The kinds of TraceEvent.
const (
	// TraceSent and TraceReceived are the two ends of a message, and Name is its type, such as
	// "AppendEntries". Both ends must report the same Name, Term, Index and Seq.
	TraceSent     TraceKind = "sent"
	TraceReceived TraceKind = "received"
	// TraceWrite: a write was handed to the disk. Name is what it stores, such as "log" or "vote".
	TraceWrite TraceKind = "write"
	// TraceSynced: the writes up to Seq are durable.
	TraceSynced TraceKind = "synced"
	// TraceCommitted: this replica has learned that the log is committed up to Index.
	TraceCommitted TraceKind = "committed"
	// TraceRole: the replica has started, or has a new role. Name is optional, such as "primary of view 2".
	TraceRole TraceKind = "role"
	// TraceNote: Name tells people why the replica acts. It follows the node's name: "suspects the leader".
	TraceNote TraceKind = "note"
)

// TracePurpose groups messages and writes in the same way for all protocols. It is empty for all
// that has none of the purposes below, such as snapshots and repairs.
type TracePurpose string

// The purposes.
const (
	// PurposeReplication is for new entries, their acknowledgements and their commitment.
	PurposeReplication TracePurpose = "replication"
	// PurposeElection is for replacing a leader, from the first suspicion on.
	PurposeElection TracePurpose = "election"
	// PurposeHeartbeat is for showing or confirming that a leader still leads, also for reads.
	PurposeHeartbeat TracePurpose = "heartbeat"
)
