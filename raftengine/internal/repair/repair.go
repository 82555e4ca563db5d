// Package repair brings a replica of hashicorp/raft back from damage to its log. It fetches
// damaged entries from other replicas or truncates the log, and it says how the replica must
// vote while the end of its log is lost. It does not find damage: the log stores do. It never
// calls raft.
//
// Read heal.go first (what may be truncated, and when), then lostend.go (the votes) and peer.go
// (the questions between replicas). terms.go has the terms that follow a lost quorum.
package repair

import (
	"context"
	"log/slog"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/diarchy/diarchy/raftengine/internal/snapstore"
	"github.com/hashicorp/raft"
)

type entryID = logstore.EntryID

// Log is the replica's log as raft sees it: the log store behind its cache. All methods may
// be called concurrently with raft's use of the log, except Reload.
type Log interface {
	// Get and Set keep small values beside the log. Set returns when the value is durable.
	Get(key []byte) ([]byte, error)
	Set(key, value []byte) error
	Term() uint64

	// Bounds returns the first and the last index that may be read. If first > last, there is none.
	Bounds() (first, last uint64)
	// End returns the log's last entry, or the last entry of the snapshot that replaced the log.
	End() logstore.EntryID
	// LastStored returns the last entry appended since the replica started.
	LastStored() logstore.EntryID
	// Read returns a *logstore.LostError for a damaged entry.
	Read(index uint64, into *raft.Log) error
	// Cached is Read without the disk.
	Cached(index uint64, into *raft.Log) bool

	Remove(low, high uint64) error
	// Reload is called after the log store was cut, before raft starts.
	Reload() error
	// Fail stops the replica, and returns the first error that did so.
	Fail(error) error
}

// Replica is what a repair needs of the engine. Its methods may be called concurrently.
type Replica interface {
	// Context ends when the replica begins to stop.
	Context() context.Context
	// Others returns the other members of all memberships that may be in force.
	Others() []raft.Server
	// RunsRaft is false until raft has started.
	RunsRaft() bool
	// ReadIndex succeeds if a majority confirms that this replica leads.
	ReadIndex(context.Context) (engine.Position, error)
	// LostEndChanged must not block.
	LostEndChanged()
}

// Config holds the parts of the replica that a Healer works with.
type Config struct {
	Replica   Replica
	Log       Log
	Disk      logstore.Repairer // the store under Log; nil if the log is in memory
	Snapshots *snapstore.Store
	Streams   engine.Streams
	Group     engine.GroupIdentity
	Seed      uint64 // of the checksums of entries
	Stock     bool   // Heal returns ErrStock instead of repairing
	Logger    *slog.Logger
}

// Healer repairs the log of one replica, and answers the healers of the others.
type Healer struct {
	Config
	LostEnd LostEnd

	repairing chan struct{} // a semaphore: one repair at a time
}

// New returns a healer that knows the lost end which the replica saved before it was restarted.
func New(c Config) (h *Healer, err error) {
	h = &Healer{Config: c, repairing: make(chan struct{}, 1)}
	h.LostEnd.h, h.LostEnd.askNow = h, make(chan struct{}, 1)
	h.LostEnd.end, err = SavedEnd(c.Log)
	return h, err
}
