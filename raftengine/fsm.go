package raftengine

import (
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/raftengine/internal/snapstore"
	"github.com/hashicorp/raft"
)

// committedFSM is raft's FSM. It passes committed entries to the host and returns. It runs no
// state machine and waits for nothing but this replica's own disk (writebehind.go), so raft's
// goroutines are never blocked by the host.
//
// raft passes commands and configurations to its FSM, but not the no-op with which a new leader
// begins its term. So this engine's leader writes one more entry after the no-op, the marker, which
// raft treats as a command (doc.go). When the marker is committed, the positions of both entries
// are announced to the host.
type committedFSM struct {
	e *replica
	// through is the index of the last entry announced to the host. The field "ready" is the
	// newest term whose marker is committed.
	through, ready atomic.Uint64

	mu       sync.Mutex // held during calls to the host
	muted    bool
	nothing  []any
	settled  []settled
	outcomes []engine.Outcome
}

var (
	_ raft.BatchingFSM = (*committedFSM)(nil)

	errNoRaftSnapshots = errors.New("raftengine: raft takes no snapshots by itself: the framework does")
)

// Apply implements raft.FSM. raft does not call it, since there is ApplyBatch.
func (h *committedFSM) Apply(l *raft.Log) any { return h.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch implements raft.BatchingFSM.
func (h *committedFSM) ApplyBatch(logs []*raft.Log) []any {
	written := h.e.store.awaitDurable(logs[len(logs)-1].Index)
	h.mu.Lock()
	defer h.mu.Unlock()
	for len(h.nothing) < len(logs) {
		h.nothing = append(h.nothing, nil)
	}
	answers := h.nothing[:len(logs)]
	// After restart.go has restarted raft, raft applies the entries after the snapshot again.
	// Skip those that the host already has.
	for len(logs) > 0 && logs[0].Index <= h.through.Load() {
		logs = logs[1:]
	}
	if len(logs) == 0 || h.muted || !written {
		return answers
	}
	h.announce(logs)
	return answers
}

// announce passes entries to the host and reports the outcomes of proposals. The caller holds
// mu.
func (h *committedFSM) announce(logs []*raft.Log) {
	n := h.e.set.numbering
	entries := make([]engine.Entry, 0, len(logs))
	noteworthy := false
	for _, l := range logs {
		var class entryClass
		var err error
		if entries, class, err = n.entries(l, entries); err != nil {
			h.muted = true // announce no later entry either
			_ = h.e.store.fail(err)
			return
		}
		switch class {
		case entryMarker:
			h.ready.Store(l.Term)
			noteworthy = true
		case entryConfiguration:
			h.e.confs.commit(l.Index)
			noteworthy = true
		}
	}
	through := logs[len(logs)-1].Index
	h.e.committed.advance(entryID{Term: logs[len(logs)-1].Term, Index: through})
	h.through.Store(through)
	h.e.trace.Committed(logs)
	h.e.host.Announce(entries, n.through(through))
	h.settled = h.e.pend.applied(logs, h.e.errOverwritten, h.settled[:0])
	if n := len(h.settled); n > 0 {
		for len(h.outcomes) < n {
			h.outcomes = append(h.outcomes, engine.Outcome{})
		}
		h.e.finishProposalsInto(h.settled, h.outcomes[:n])
	}
	if noteworthy {
		h.e.wake()
	}
}

// entryClass says what an entry of raft's log means to the framework.
type entryClass uint8

const (
	entryHost entryClass = iota
	entryMarker
	entryConfiguration
	entryOther // no-ops, and types that a later version may add
)

// entries unpacks one record of raft's log. It appends the commands in it as entries for the
// host.
func (n numbering) entries(l *raft.Log, into []engine.Entry) ([]engine.Entry, entryClass, error) {
	switch {
	case l.Type == raft.LogConfiguration:
		return into, entryConfiguration, nil
	case l.Type != raft.LogCommand:
		return into, entryOther, nil
	}
	e := engine.Entry{Position: n.at(l.Index, 0), Term: engine.Term(l.Term), Kind: engine.KindCommand, Data: l.Data}
	if len(l.Extensions) > 0 {
		switch l.Extensions[0] {
		case extControl:
			e.Kind = engine.KindControl
		case extMarker:
			return into, entryMarker, nil
		case extPacked:
			into, err := n.unpack(l, into)
			return into, entryHost, err
		default:
			return into, entryOther, nil
		}
	}
	return append(into, e), entryHost, nil
}

// Snapshot implements raft.FSM. Nothing calls it.
func (h *committedFSM) Snapshot() (raft.FSMSnapshot, error) { return nil, errNoRaftSnapshots }

// Restore implements raft.FSM. It does not read the stream: the snapshot is already durable in
// the store, and the host opens it from there.
func (h *committedFSM) Restore(rc io.ReadCloser) error {
	var source io.ReadCloser = rc
	if w, ok := rc.(raft.ReadCloserWrapper); ok {
		source = w.WrappedReadCloser()
	}
	s, ok := source.(*snapstore.Reader)
	if !ok {
		return fmt.Errorf("raftengine: restore from %T, which this engine's store did not open", source)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.e.confs.reset(s.Meta.ConfigurationIndex, s.Meta.Configuration)
	if s.Meta.Index <= h.through.Load() || h.muted {
		return nil
	}
	if !h.e.store.scanning.Load() {
		h.e.store.installed(s.Meta.Index, s.Meta.Term)
		h.e.installs.Add(1)
	}
	h.e.committed.advance(entryID{Term: s.Meta.Term, Index: s.Meta.Index})
	h.through.Store(s.Meta.Index)
	h.e.finishProposals(h.e.pend.coveredBySnapshot(s.Meta.Index, h.e.errMaybe))
	h.e.host.Install(h.e.set.numbering.through(s.Meta.Index))
	h.e.wake()
	return nil
}

// mute stops all further calls to the host.
func (h *committedFSM) mute() {
	h.mu.Lock()
	h.muted = true
	h.mu.Unlock()
}
