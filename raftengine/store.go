package raftengine

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/raftengine/internal/journallog"
	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/hashicorp/raft"
)

// store is the layer between raft and the log's backend. It detects calls that hang, and caches
// the newest entries. After the first failure it stops using the backend: a failed fsync is not
// retried, since nobody knows what it wrote. It also shows the engine what raft writes: the
// engine's own proposals when they enter the log, and configurations. raft uses the store
// through raftLog and raftStable.
//
// Invariants, under mu: the fields first and last are the backend's first and last index, or 0
// if the log is empty. The field "floor" is an index. Entries below it are not returned, since
// an installed snapshot has replaced them. Once failed is set, the backend is not called again.
type store struct {
	back     backend
	watch    *stallWatch
	cache    *cache
	confs    *configHistory
	terms    *termGuard
	election *election
	// setAll stores several values with one write. It is nil if the backend cannot, and with option stock.
	setAll   func(map[string][]byte) error
	voteTerm uint64 // waits to be stored with the vote's candidate; used only by raft's main goroutine
	// repair restores a damaged entry. onEnd is called with the log's new last entry before
	// that entry counts as stored.
	repair func(index uint64) error
	onEnd  func(entryID) error
	// isInnerCommand reports whether NewRaft can do without an entry. It is nil if the backend would have to read the entry for that.
	isInnerCommand func(index uint64) bool
	// raft's goroutines call these functions, which must not block.
	onDispatch func([]*raft.Log) (inBackground bool) // called before entries are stored; returns true if they may be written in the background (writebehind.go)
	onWipe     func(stale bool)                      // called after raft emptied the log for an installed snapshot; stale is true if raft still remembers the old log's end (restart.go)
	onChange   func()                                // the term or the configuration changed
	onFail     func(error)
	onSynced   func(time.Duration) // called when entries are durable, with the time that this took; may be nil

	scanning atomic.Bool // NewRaft or Recover is reading the log: entries are not repaired, and configurations are collected
	changing bool        // the newest membership may be uncommitted (members.go); used only by raft's main goroutine
	appends  atomic.Uint64
	term     atomic.Uint64

	firstUnwritten atomic.Uint64 // first entry not durable yet (writebehind.go); 0 if all are

	deleting sync.Mutex // held from a deletion in the backend until first and last are updated

	mu          sync.Mutex
	first, last uint64
	floor       uint64
	floorTerm   uint64 // term of the installed snapshot's last entry, which is the entry before floor
	failed      error
	newest      entryID       // last entry appended since the replica started
	writeDone   chan struct{} // closed when the background write has ended
}

// openStore reads the log's first and last index, and the term.
func openStore(back backend, w *stallWatch, confs *configHistory) (*store, error) {
	s := &store{back: back, watch: w, cache: newCache(logCacheEntries, logCacheBytes), confs: confs, terms: newTermGuard(), election: newElection()}
	s.repair, s.onEnd = func(uint64) error { return logstore.ErrAppendOnly }, func(entryID) error { return nil }
	s.onWipe = func(bool) {}
	if err := s.reload(); err != nil {
		return nil, err
	}
	term, err := back.GetUint64(keyCurrentTerm)
	if err != nil && err.Error() != logstore.NotFound {
		return nil, fmt.Errorf("read the term: %w", err)
	}
	s.term.Store(term)
	before, _ := s.savedMembers(keyPreviousMembers)
	s.changing = before != 0
	return s, nil
}

// reload reads the log's first and last index.
func (s *store) reload() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	var err error
	if s.first, err = s.back.FirstIndex(); err == nil {
		s.last, err = s.back.LastIndex()
	}
	if err != nil {
		return fmt.Errorf("read the log's ends: %w", err)
	}
	return nil
}

// raft's keys for its term and its vote.
var (
	keyCurrentTerm  = []byte("CurrentTerm")
	keyLastVoteTerm = []byte("LastVoteTerm")
	keyLastVoteCand = []byte("LastVoteCand")
)

// call runs one backend call and watches how long it takes.
func (s *store) call(what string, f func() error) error {
	if err := s.failure(); err != nil {
		return err
	}
	i := s.watch.begin()
	err := f()
	s.watch.end(i)
	if err == nil || errors.Is(err, raft.ErrLogNotFound) || logstore.IsLost(err) {
		return err
	}
	return s.fail(fmt.Errorf("log store: %s: %w", what, err))
}

// fail records the first failure and returns it.
func (s *store) fail(err error) error {
	s.mu.Lock()
	first := s.failed == nil
	if first {
		s.failed = err
	}
	err = s.failed
	s.mu.Unlock()
	if first && s.onFail != nil {
		s.onFail(err)
	}
	return err
}

func (s *store) failure() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.failed
}

// bounds returns the index of the first entry that may be read, and the last index. If first >
// last, no entry may be read.
func (s *store) bounds() (first, last uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.last == 0 {
		return max(s.floor, 1), 0
	}
	return max(s.first, s.floor), s.last
}

func (s *store) holds(index uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.last != 0 && index >= s.first && index <= s.last
}

// installed is called when another replica's snapshot has replaced the log up to index.
func (s *store) installed(index, term uint64) {
	s.mu.Lock()
	s.floor, s.floorTerm = index+1, term
	s.mu.Unlock()
}

// end returns the log's last entry, or the last entry of the snapshot that replaced the log.
func (s *store) end() (end entryID) {
	_, last := s.bounds()
	var l raft.Log
	if s.read(last, &l) == nil {
		return entryID{Term: l.Term, Index: last}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return entryID{Term: s.floorTerm, Index: max(s.floor, 1) - 1}
}

// lastStored returns the last entry appended since the replica started.
func (s *store) lastStored() entryID {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.newest
}

// get reads an entry, or returns raft.ErrLogNotFound. It first restores a damaged entry from
// another replica.
func (s *store) get(index uint64, into *raft.Log) error {
	err := s.read(index, into)
	if logstore.IsLost(err) && !s.scanning.Load() {
		if repairErr := s.repair(index); repairErr != nil {
			err = fmt.Errorf("%w: %w", err, repairErr)
			if errors.Is(repairErr, logstore.ErrAppendOnly) {
				return s.fail(err) // the next start repairs the log
			}
			return err
		}
		err = s.read(index, into)
	}
	return err
}

// read is like the method "get", but repairs nothing: for a damaged entry it returns a
// *logstore.LostError.
func (s *store) read(index uint64, into *raft.Log) error {
	if !s.cache.get(index, into) {
		if err := s.readBackend(index, into); err != nil {
			return err
		}
	}
	if into.Type == raft.LogConfiguration && s.scanning.Load() {
		s.confs.found(index, raft.DecodeConfiguration(into.Data))
	}
	return nil
}

func (s *store) readBackend(index uint64, into *raft.Log) error {
	s.awaitDurable(index)
	if !s.holds(index) {
		return raft.ErrLogNotFound // raft-wal still returns deleted entries for a while
	}
	return s.call("read entry", func() error { return s.back.GetLog(index, into) })
}

func (s *store) append(logs []*raft.Log) error {
	if len(logs) == 0 {
		return nil
	}
	if s.onDispatch != nil && s.onDispatch(logs) {
		return s.appendInBackground(logs)
	}
	s.awaitWrite()
	if err := s.write(logs); err != nil {
		return err
	}
	s.cache.add(logs)
	s.noteAppended(logs)
	for _, l := range logs {
		if l.Type == raft.LogConfiguration && s.confs.add(l.Index, raft.DecodeConfiguration(l.Data)) {
			s.changed()
			if err := s.saveMembers(l.Index, l.Data); err != nil {
				return err
			}
		}
	}
	if err := s.forgetPreviousMembers(); err != nil {
		return err
	}
	return s.onEnd(s.lastStored())
}

// write makes entries durable.
func (s *store) write(logs []*raft.Log) error {
	began := time.Now()
	if err := s.call("append", func() error { return s.back.StoreLogs(logs) }); err != nil {
		return err
	}
	took := time.Since(began)
	s.appends.Add(1)
	s.watch.observeWrite(took)
	if s.onSynced != nil {
		s.onSynced(took)
	}
	return nil
}

// noteAppended updates the log's bounds after an append.
func (s *store) noteAppended(logs []*raft.Log) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.last == 0 {
		s.first = logs[0].Index
	}
	s.last = logs[len(logs)-1].Index
	s.newest = entryID{Term: logs[len(logs)-1].Term, Index: s.last}
}

// remove deletes entries from the beginning or the end of the log.
func (s *store) remove(low, high uint64) error {
	s.deleting.Lock()
	defer s.deleting.Unlock()
	s.awaitWrite()
	if err := s.call("delete entries", func() error { return s.back.DeleteRange(low, high) }); err != nil {
		return err
	}
	s.cache.remove(low, high)
	s.mu.Lock()
	switch {
	case high < s.first || low > s.last:
	case low <= s.first && high >= s.last:
		s.first, s.last = 0, 0
	case low <= s.first:
		s.first = high + 1
	default:
		s.last = low - 1
	}
	s.mu.Unlock()
	return nil
}

// removeByRaft is what raft calls as DeleteRange. raft deletes the conflicting end of a
// follower's log, or the whole log after it installed a snapshot. In the second case raft may
// still remember the deleted entries above the snapshot (hashicorp/raft#697); the argument of
// onWipe says whether it does remember them (restart.go).
func (s *store) removeByRaft(low, high uint64) error {
	s.mu.Lock()
	last, floor, term := s.last, s.floor, s.floorTerm
	s.mu.Unlock()
	wipe := low < floor // a conflict is never at an index that the snapshot covers
	stale := last >= floor
	if last == floor-1 {
		// The log and the snapshot end at the same index. What raft remembers is wrong only
		// if their last entries have different terms. In doubt, raft is restarted.
		var l raft.Log
		stale = s.get(last, &l) != nil || l.Term != term
	}
	if err := s.remove(low, high); err != nil {
		return err
	}
	if s.confs.removeFrom(low) { // an installed snapshot's configuration stays, since it is committed
		s.changed()
	}
	if wipe {
		s.onWipe(stale)
	}
	return s.restoreMembers(low, high)
}

func (s *store) changed() {
	if s.onChange != nil {
		s.onChange()
	}
}

func (s *store) set(what string, f func() error) error {
	s.awaitWrite()
	began := time.Now()
	err := s.call("write "+what, f)
	s.watch.observeWrite(time.Since(began))
	return err
}

func (s *store) close() error {
	s.mu.Lock()
	if s.failed == nil {
		s.failed = logstore.ErrClosed
	}
	s.mu.Unlock()
	s.awaitWrite()
	if err := s.back.Close(); err != nil {
		return fmt.Errorf("close log store: %w", err)
	}
	return nil
}

// raftLog is the store as raft's LogStore.
type raftLog struct{ *store }

func (l raftLog) FirstIndex() (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.first, l.failed
}

func (l raftLog) LastIndex() (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.last, l.failed
}

// logNotRead is the type of an entry that was not read. raft would panic if it had to apply one.
const logNotRead raft.LogType = 0xff

// GetLog implements raft.LogStore. NewRaft asks for all entries after the snapshot, but uses only the
// configurations and the last entry. So it gets placeholders for commands, if the backend can tell them apart.
func (l raftLog) GetLog(index uint64, into *raft.Log) error {
	if l.scanning.Load() && l.isInnerCommand != nil && l.isInnerCommand(index) {
		*into = raft.Log{Index: index, Type: logNotRead}
		return nil
	}
	err := l.exitBeforePanic(l.get(index, into))
	// raft's Shutdown does not wait for the goroutine that reports the log's age. It must not linger here.
	if err != nil && !l.scanning.Load() && !errors.Is(l.failure(), logstore.ErrClosed) {
		time.Sleep(unreadablePause)
	}
	return err
}

// unreadablePause follows each entry that raft cannot get. While raft hands leadership over, it would
// otherwise ask again without any pause, and log each failure, if it has no snapshot to send instead.
const unreadablePause = 5 * time.Millisecond

func (l raftLog) StoreLog(log *raft.Log) error { return l.append([]*raft.Log{log}) }

func (l raftLog) StoreLogs(logs []*raft.Log) error { return l.append(logs) }

func (l raftLog) DeleteRange(low, high uint64) error { return l.removeByRaft(low, high) }

// IsMonotonic makes raft empty the log when it installs a snapshot. So the log never has a gap,
// whatever the backend.
func (raftLog) IsMonotonic() bool { return true }

// raftStable is the store as raft's StableStore.
type raftStable struct{ *store }

func (s raftStable) Set(key, value []byte) error {
	if string(key) == string(keyLastVoteCand) {
		return s.setVote(value)
	}
	return s.exitBeforePanic(s.set(string(key), func() error { return s.back.Set(key, value) }))
}

// setVote stores a vote. raft sets the vote's term and then its candidate, and acts only after both. So they may
// share a write, or change places.
//
// In raft's order, a crash between the writes leaves a vote in the new term for the previous candidate. raft would
// repeat that vote without comparing logs. In the opposite order, it leaves a wrong candidate for an earlier term.
// That is harmless: the new term is stored before the vote, so raft refuses all requests of earlier terms.
func (s raftStable) setVote(candidate []byte) error {
	defer s.election.beginWrite()()
	if s.setAll != nil {
		vote := map[string][]byte{string(keyLastVoteTerm): journallog.Uint64(s.voteTerm), string(keyLastVoteCand): candidate}
		return s.set(string(keyLastVoteCand), func() error { return s.setAll(vote) })
	}
	if err := s.set(string(keyLastVoteCand), func() error { return s.back.Set(keyLastVoteCand, candidate) }); err != nil {
		return err
	}
	return s.set(string(keyLastVoteTerm), func() error { return s.back.SetUint64(keyLastVoteTerm, s.voteTerm) })
}

func (s raftStable) SetUint64(key []byte, value uint64) error {
	if string(key) == string(keyLastVoteTerm) {
		s.voteTerm = value
		return nil
	}
	isTerm := string(key) == string(keyCurrentTerm)
	if isTerm && !s.terms.change(value) && s.term.Load() == value {
		return nil // it is stored already, and raft's fast path must not wait for the disk (fastpath.go)
	}
	if isTerm {
		defer s.election.beginWrite()()
	}
	err := s.set(string(key), func() error { return s.back.SetUint64(key, value) })
	if err == nil && isTerm {
		s.term.Store(value)
		s.changed()
	}
	return s.exitBeforePanic(err)
}

func (s raftStable) Get(key []byte) (value []byte, err error) {
	if err := s.failure(); err != nil {
		return nil, err
	}
	return s.back.Get(key)
}

func (s raftStable) GetUint64(key []byte) (uint64, error) {
	if err := s.failure(); err != nil {
		return 0, err
	}
	return s.back.GetUint64(key)
}

// exitBeforePanic ends the calling goroutine if err would make raft panic, because a panic
// would end the process with all its groups. raft panics if it cannot store a term or read a
// committed entry. In both cases the replica stops anyway, so raft's main goroutine may exit.
// Its deferred calls answer the open requests.
func (s *store) exitBeforePanic(err error) error {
	if err == nil {
		return nil
	}
	pcs := make([]uintptr, 12)
	frames := runtime.CallersFrames(pcs[:runtime.Callers(2, pcs)])
	for {
		f, more := frames.Next()
		if strings.HasSuffix(f.Function, ".(*Raft).setCurrentTerm") || strings.HasSuffix(f.Function, ".(*Raft).processLogs") {
			_ = s.fail(err)
			runtime.Goexit()
		}
		if !more {
			return err
		}
	}
}
