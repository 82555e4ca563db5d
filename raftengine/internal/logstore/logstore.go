// Package logstore says what the engine needs of a store for raft's log. It stores nothing itself:
// packages journallog and oldstore do.
package logstore

import (
	"errors"
	"fmt"
	"io"
	"runtime/debug"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/hashicorp/raft"
)

// Backend stores raft's log and the few values that raft keeps beside it, such as its term and
// its vote.
type Backend interface {
	raft.LogStore
	raft.StableStore
	io.Closer
}

// EntryID identifies an entry of raft's log. Two logs that both have the entry are equal up to
// this entry.
type EntryID struct{ Term, Index uint64 }

// Before reports whether a log that ends at entry a is older than one that ends at entry b. raft
// compares logs in the same way.
func (a EntryID) Before(b EntryID) bool {
	return a.Term < b.Term || a.Term == b.Term && a.Index < b.Index
}

// Repairer is a Backend that reports damaged entries and can repair its log.
type Repairer interface {
	Backend
	// Damage returns what is damaged above an index. It may read the whole log.
	Damage(above uint64) (Damage, error)
	// Repair rewrites damaged entries. It returns ErrAppendOnly, even for an empty list, if the
	// store can only append.
	Repair(logs []*raft.Log) error
	// Cut durably removes the entry at the given index and all later entries.
	Cut(index uint64) error
}

// Damage is what is wrong with a log.
type Damage struct {
	Lost []uint64 // indexes of the entries that cannot be read, ascending
	// EndTerm and EndIndex name the last entry that this log ever stored. It may be beyond the log's
	// current end.
	EndTerm, EndIndex uint64
	// Uncertain is true if there is also damage whose place in the log is unknown.
	Uncertain bool
	// Cause may say why Uncertain is true.
	Cause error
}

// LostError means that an entry of the log is damaged.
type LostError struct{ Index uint64 }

func (e *LostError) Error() string { return fmt.Sprintf("entry %d is damaged on this disk", e.Index) }

// IsLost reports whether err is a *LostError, or wraps one.
func IsLost(err error) bool {
	var lost *LostError
	return errors.As(err, &lost)
}

const (
	// EntryBytesMax is the most data that an entry may have. raft-wal's limit is 64 MiB.
	EntryBytesMax = 60 << 20
	// NotFound is the text of the error by which raft recognises a missing key.
	NotFound = "not found"
)

var (
	// ErrAppendOnly means that the store cannot rewrite entries in the middle of the log.
	ErrAppendOnly = errors.New("this log store only appends")
	// ErrForgotten is for a replica that has lost its votes and must not rejoin under its name.
	ErrForgotten = engine.BeyondRepair(errors.New("this replica cannot take part any more; replace it: diarchy group replace GROUP OLD NEW"))
	// ErrClosed is the error of a store that is closed.
	ErrClosed = errors.New("log store: closed")
)

// CatchPanic runs f and returns its panic as an error. bbolt and raft's decoders panic on damaged data.
// This includes the page fault of a read beyond the end of bbolt's file.
func CatchPanic(f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("the log store is damaged: %v", p)
		}
	}()
	return f()
}
