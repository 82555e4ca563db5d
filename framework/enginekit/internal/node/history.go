package node

import (
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
)

// History has what a Node has output as committed: the newest durable snapshot, and the entries that are not trimmed.
// It is apart from the protocol's log, so that other goroutines can read it, and so that a snapshot
// replaces it only when that is durable. The zero value is empty.
type History struct {
	Snapshot Snapshot
	trimmed  uint64
	entries  []Committed
}

// Trimmed returns the index up to which there are no entries.
func (h *History) Trimmed() uint64 { return h.trimmed }

// Last returns the highest committed index.
func (h *History) Last() uint64 { return h.trimmed + uint64(len(h.entries)) }

// Add continues the history.
func (h *History) Add(c Committed) {
	if c.IsSnapshot {
		*h = History{Snapshot: c.Snapshot, trimmed: c.Index}
		return
	}
	h.entries = append(h.entries, c)
}

// Describe describes a snapshot at an index above h.Snapshot.Index, and at most h.Last().
func (h *History) Describe(index uint64) Snapshot { return h.entries[index-h.trimmed-1].Snapshot }

// Keep says how much of the log before a snapshot stays, for followers that are a little behind.
type Keep struct {
	Entries, Bytes int
	// After, if not 0, is an index after which all entries stay.
	After uint64
}

// Trim records a durable snapshot, unless there is a newer one, and discards entries before it.
func (h *History) Trim(s Snapshot, keep Keep) {
	if s.Index <= h.Snapshot.Index {
		return
	}
	h.Snapshot = s
	through := s.Index
	for bytes := 0; through > h.trimmed && s.Index-through < uint64(keep.Entries) && bytes < keep.Bytes; through-- {
		bytes += len(h.entries[through-h.trimmed-1].Value)
	}
	if keep.After != 0 {
		through = max(h.trimmed, min(through, keep.After))
	}
	h.entries, h.trimmed = slices.Clone(h.entries[through-h.trimmed:]), through
}

// Entries is engine.Engine.Entries.
func (h *History) Entries(from engine.Position, maxBytes int) ([]engine.Entry, engine.Position, error) {
	index := max(uint64(from), 1)
	if index <= h.trimmed {
		return nil, 0, &engine.CompactedError{Oldest: engine.Position(h.trimmed + 1)}
	}
	var entries []engine.Entry
	for bytes := 0; index <= h.Last() && (bytes < maxBytes || len(entries) == 0); index++ {
		if c := &h.entries[index-h.trimmed-1]; c.Kind != 0 {
			entries = append(entries, c.Entry())
			bytes += len(c.Value)
		}
	}
	return entries, engine.Position(min(index-1, h.Last())), nil
}
