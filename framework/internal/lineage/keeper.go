package lineage

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// Config is what a Keeper needs of its node.
type Config struct {
	// Tick and Now are the fields of framework.NodeConfig with the same names.
	Tick time.Duration
	Now  func() time.Time
	// Save replaces the record on the disk, durably.
	Save func(Record) error
	// Volatile: the node has no disk. It makes no marks, because it would lose them.
	Volatile bool
	// Active reports whether the node has reached level.Lineage. Until then it makes no mark.
	Active func() bool
	// Progress returns a number that changes whenever a replica votes or stores an entry.
	Progress func() uint64
	// Witnesses returns the nodes that must soon have each new mark. Tell exchanges stamps with one of them.
	Witnesses func() []engine.NodeID
	Tell      func(ctx context.Context, to engine.NodeID, stamp []byte) ([]byte, error)
	// Gone reports whether a node's mark is not needed any more.
	Gone func(engine.NodeID) bool
	// NameOf names a node in a message.
	NameOf func(engine.NodeID) string
	// Disconnect breaks all connections of the node, and must not call the keeper. End is called once it has lost to a twin.
	Disconnect func()
	End        func(error)
	Log        *slog.Logger
}

// Keeper has a running node's record. It is safe for concurrent use. Only Run and Settle wait for the disk.
//
// Invariants:
//   - record.Past is on the disk; the rest of the record is there within a tick;
//   - record.Past changes only under the mutex "saving", and the maps and the Refusal of a record are replaced, never changed;
//   - every channel that MayOpen has returned before a refusal is closed.
type Keeper struct {
	cfg   Config
	start uint64
	wake  chan struct{} // buffers one signal for Run

	saving sync.Mutex
	saved  Record

	mu        sync.Mutex
	began     time.Time
	record    Record
	closing   chan struct{}            // closed and replaced at each refusal
	witnessed Mark                     // the newest mark of this node that another is known to have, or else the newest at its start
	told      map[engine.NodeID]uint64 // the count of this node that each other one has
	calling   map[engine.NodeID]bool   // a call of Tell is under way
	contacts  contacts
	// unsaved is why the record could not be written since unsavedSince, or nil.
	unsaved      error
	unsavedSince time.Time
	// conflicts has texts for service.CopyStatus, each with the time at which it was last true.
	conflicts map[string]time.Time
}

// Limits of what other nodes can make a keeper remember.
const (
	othersMax    = 4096
	conflictsMax = 8
	conflictFor  = 10 * time.Minute
)

// unsavedPatience is how long writes may fail before Status says so.
const unsavedPatience = time.Minute

// ErrReplicaClosed is the error of MayOpen.
var ErrReplicaClosed = errors.New("its node has it from " + service.OldCopy + ", so it could vote against what the node has acknowledged")

// New returns a keeper without a record. Call Open before any other method.
func New(c Config) *Keeper {
	return &Keeper{
		cfg: c, start: newStart(), wake: make(chan struct{}, 1), closing: make(chan struct{}),
		told: map[engine.NodeID]uint64{}, calling: map[engine.NodeID]bool{}, conflicts: map[string]time.Time{},
	}
}

// Open takes the record from the disk. It returns an error if the node must not start.
func (k *Keeper) Open(stored Record) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.record, k.saved, k.began = stored, stored, k.cfg.Now()
	k.witnessed, k.contacts = stored.Past.Newest(), newContacts(k.cfg.Tick)
	return stored.CheckStart()
}

// Active reports whether all nodes can read a stamp.
func (k *Keeper) Active() bool { return k.cfg.Active() }

// stamp needs the mutex "mu".
func (k *Keeper) stamp(yours Mark) stamp {
	return stamp{start: k.start, began: k.began.UnixNano(), standing: k.record.standing(), yours: yours, past: k.record.Past}
}

// Show returns the stamp for another node.
func (k *Keeper) Show(to engine.NodeID) []byte {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.stamp(k.record.Others[to]).encode()
}

// Check takes another node's stamp, which is empty if that has shown none. It returns an error if the engines of the two
// nodes must not talk.
func (k *Keeper) Check(from engine.NodeID, shown []byte) error {
	theirs, err := decodeStamp(shown)
	if err != nil {
		return err
	}
	name := k.cfg.NameOf(from)
	k.mu.Lock()
	defer k.mu.Unlock()
	known := k.record.Others[from]
	ownLacks, theyLack, theySkipped := !k.record.Past.Has(theirs.yours), !theirs.follows(known), theirs.past.skipped(known)
	restsOnLeap := theirs.past.leaptSince(known) || k.record.Past.isLeapAhead(theirs.yours)
	switch {
	case ownLacks && (theyLack || theySkipped):
		// Both have run on apart. If such a witness counted, one stray node of a cloned cluster could close all
		// replicas of the real one.
		k.noteConflict("and node " + name + " have each seen a state of the other that it lacks, so one of them is a copy: " +
			"they do not replicate to each other")
		return errors.New("each of the two nodes has seen a state of the other that it lacks")
	case ownLacks && restsOnLeap && k.contacts.outvote(from):
		k.noteConflict("is taken for a copy by node " + name + " since a 'node accept' that the majority does not know of: " +
			"they do not replicate to each other")
		return errors.New("node " + name + " follows a 'node accept' that the majority does not know of")
	case ownLacks:
		k.refuse(Refusal{Proof: "node " + name + " has seen a later state of this node", Count: theirs.yours.Count})
	case theyLack, theirs.standing != sound:
		if theirs.standing == refused { // beside its original it would end, so an operator's choice need not wait for that
			delete(k.contacts.passed, from)
		}
		return errors.New("node " + name + " runs on " + service.OldCopy)
	case theySkipped && k.contacts.mayRun(from):
		k.contacts.contested[from] = time.Now()
		return errors.New("node " + name + " runs on an accepted copy, and its original may still be running")
	default:
		if _, contested := k.contacts.contested[from]; contested && !theySkipped {
			k.noteConflict("has met an accepted copy of node " + name + " while the original runs: stop one of the two")
		}
		delete(k.contacts.contested, from)
		k.keep(from, theirs)
	}
	if k.record.isRefused() {
		return errors.New("this node runs on " + service.OldCopy)
	}
	return nil
}

// keep notes the marks of a stamp that has passed. It needs the mutex "mu".
func (k *Keeper) keep(from engine.NodeID, theirs stamp) {
	if _, known := k.told[from]; !known && len(k.told) >= othersMax {
		return
	}
	k.told[from], k.contacts.passed[from] = theirs.yours.Count, time.Now()
	if theirs.yours.Count > k.witnessed.Count {
		k.witnessed = theirs.yours
	}
	if newest := theirs.past.Newest(); newest.Count > k.record.Others[from].Count {
		others := map[engine.NodeID]Mark{}
		maps.Copy(others, k.record.Others)
		others[from] = newest
		k.record.Others = others
	}
}

// refuse makes the node leave all its groups at once. It needs the mutex "mu".
func (k *Keeper) refuse(found Refusal) {
	switch old := k.record.Refusal; {
	case !k.record.isRefused():
		close(k.closing)
		k.closing = make(chan struct{})
		k.cfg.Disconnect()
		k.cfg.Log.Error("this node runs on "+service.OldCopy+": its replicas stay closed", "proof", found.Proof)
	case found.Twin && !old.Twin:
		found.Count = max(found.Count, old.Count)
	default:
		return
	}
	k.record.Refusal = &found
	notify.Poke(k.wake)
}

// noteConflict needs the mutex "mu".
func (k *Keeper) noteConflict(text string) {
	k.forgetConflicts()
	_, known := k.conflicts[text]
	if !known && len(k.conflicts) >= conflictsMax {
		return
	}
	if !known {
		k.cfg.Log.Error("this node " + text)
	}
	k.conflicts[text] = time.Now()
}

// forgetConflicts needs the mutex "mu".
func (k *Keeper) forgetConflicts() {
	maps.DeleteFunc(k.conflicts, func(_ string, last time.Time) bool { return time.Since(last) > conflictFor })
}

// Status returns nil if there is nothing to report.
func (k *Keeper) Status() *service.CopyStatus {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.forgetConflicts()
	s := service.CopyStatus{Refused: k.record.isRefused(), Conflicts: slices.Sorted(maps.Keys(k.conflicts))}
	if r := k.record.Refusal; r != nil {
		s.Proof = r.Proof
	}
	if k.unsaved != nil && time.Since(k.unsavedSince) > unsavedPatience {
		s.Unsaved = k.unsaved.Error()
	}
	if k.record.Refusal == nil && len(s.Conflicts) == 0 && s.Unsaved == "" {
		return nil
	}
	return &s
}

// MayOpen returns an error if a group's replica must stay closed. Otherwise the channel is closed when the
// replica must close.
func (k *Keeper) MayOpen(group engine.UUID) (<-chan struct{}, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.record.mayOpen(group) {
		return nil, ErrReplicaClosed
	}
	return k.closing, nil
}

// Unsettled reports whether Settle may have something to do.
func (k *Keeper) Unsettled() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.record.Refusal != nil
}
