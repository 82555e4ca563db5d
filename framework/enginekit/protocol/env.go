package protocol

import (
	"math/rand/v2"

	"github.com/diarchy/diarchy/framework/enginekit/internal/sealed"
)

// Env is a replica's disk, network and state machine. A protocol may use it in [Spec.New] and in its methods.
// No method blocks or returns an error: if the disk fails, the kit stops the replica. Reads see all earlier writes.
//
// The log has the indexes from Trimmed()+1 to Last(), and Trimmed() <= Committed() <= Last().
//
// Only the kit implements Env. Later releases may add methods.
type Env interface {
	sealed.Interface

	// Self is this replica.
	Self() ID
	// Members returns all members in ascending order, including Self. The caller must not change the slice.
	Members() []ID
	// Rand is the protocol's only source of randomness.
	Rand() *rand.Rand

	// Send sends a message once the writes so far, and all those of this call, are durable. It copies m.
	// A message to Self is lost only in a crash, so it can tell the protocol that its writes are durable.
	// A message may have 64 MiB, and one entry more. Keep it near 1 MiB, because heartbeats wait behind it.
	Send(to ID, m any)
	// SendSnapshot is like Send, but adds the newest snapshot, which reaches at least to Trimmed(). The message is the
	// snapshot's metadata, such as the sender's term. Trimmed() must be above 0, and the receiver must be another member.
	//
	// Both may be lost. The kit drops them if it is sending a snapshot to that member already, so a protocol may
	// simply call it at each tick until the member replies. A snapshot can take long: keep sending heartbeats meanwhile.
	SendSnapshot(to ID, m any)

	// State returns the stored state. It is zero on a new replica.
	State() State
	// SetState replaces the stored state.
	SetState(s State)

	// Last is the index of the last entry, or Trimmed() if the log is empty.
	Last() uint64
	// Trimmed is the index up to which the kit has discarded the log, or 0. It may rise between any two calls of the protocol.
	Trimmed() uint64
	// Term returns the term of the entry at an index, also for Trimmed(). It is 0 for all other indexes outside the log.
	Term(index uint64) uint64
	// Entries returns the entries from an index on, which must be above Trimmed(): about maxBytes of them, but at least
	// one if there is any. The caller may keep and change the slice, but not the values.
	Entries(from uint64, maxBytes int) []Entry
	// Put stores entries at an index and those after it. It replaces what is there, and keeps all later entries.
	// Beyond Last()+1 it leaves empty places, at most 65,536. It skips entries that are committed, whose values must not differ.
	Put(index uint64, entries ...Entry)
	// Truncate removes the entries after an index, which must be at least Committed().
	Truncate(after uint64)

	// Committed is the index up to which the log is committed. After a restart it may be lower than before.
	Committed() uint64
	// Commit declares that the entries up to an index are final, and that this replica has them. It ignores an index below
	// Committed(). The state machine gets the entries once they and the State are durable here. So a leader may count
	// its own writes towards a majority at once.
	Commit(index uint64)
	// ConfirmRead lets the reads of all rounds up to this one see the log up to Committed(). See [Protocol.Read].
	ConfirmRead(round uint64)
	// Install may be called only by [Protocol.StepSnapshot], with its snapshot. It does nothing unless s.Index is above Committed().
	// Otherwise Trimmed() and Committed() become s.Index. The State and the entries after s.Index stay. If those do not
	// continue the snapshot, as in Raft when Term(s.Index) differs from s.Term before the call, call Truncate too.
	Install(s Snapshot)
}
