package enginetest

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/text/mark"
)

// record holds everything that the hosts of a group received, also from engines that have
// stopped.
type record struct {
	t  *testing.T
	mu sync.Mutex

	sent     []*sentProposal // the proposal with reference n is at index n-1
	log      map[engine.Position]loggedEntry
	order    []engine.Position // keys of the map "log", sorted when needed
	wantBoth bool              // at the end there must be both committed and refused proposals
}

type sentProposal struct {
	lent    []byte // the proposal's memory, if the engine must have copied it before the outcome
	sum     [32]byte
	size    int
	kind    engine.Kind
	told    bool
	outcome engine.Outcome
}

type loggedEntry struct {
	term engine.Term
	kind engine.Kind
	sum  [32]byte
	size int
}

func newRecord(t *testing.T) *record {
	return &record{t: t, log: map[engine.Position]loggedEntry{}}
}

// refBytes is the length of the reference with which a proposal begins, unless the
// proposal is shorter. The reference makes the proposal's bytes unique.
const refBytes = 8

func (r *record) proposal(kind engine.Kind, size int) engine.Proposal {
	r.mu.Lock()
	defer r.mu.Unlock()
	ref := uint64(len(r.sent)) + 1
	data := proposalData(ref, size)
	r.sent = append(r.sent, &sentProposal{sum: sha256.Sum256(data), size: size, kind: kind})
	return engine.Proposal{Kind: kind, Data: data, Ref: ref}
}

// lend allows the record to overwrite the data of proposals once they are committed.
func (r *record) lend(batch []engine.Proposal) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range batch {
		r.sent[batch[i].Ref-1].lent = batch[i].Data
	}
}

func proposalData(ref uint64, size int) []byte {
	data := make([]byte, size)
	if size >= refBytes {
		binary.LittleEndian.PutUint64(data, ref)
		for i := refBytes; i < size; i++ {
			data[i] = byte(uint64(i) * ref)
		}
	}
	return data
}

func (r *record) outcome(ref uint64) (engine.Outcome, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	p := r.sent[ref-1]
	return p.outcome, p.told
}

// isCommitted reports whether an outcome or an announcement has shown a proposal as committed.
func (r *record) isCommitted(ref uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	p := r.sent[ref-1]
	for _, e := range r.log {
		if e.sum == p.sum {
			return true
		}
	}
	return p.told && p.outcome.Err == nil
}

func (r *record) resolve(id engine.NodeID, o engine.Outcome) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if o.Ref == 0 || o.Ref > uint64(len(r.sent)) {
		r.t.Errorf(mark.Unsafe+"%s: an outcome for the unknown proposal %d", id, o.Ref)
		return
	}
	p := r.sent[o.Ref-1]
	if p.told {
		r.t.Errorf(mark.Unsafe+"%s: proposal %d has a second outcome: %v, then %v", id, o.Ref, p.outcome, o)
	}
	p.told, p.outcome = true, o
	if o.Err == nil {
		clear(p.lent) // as if the host reused the memory
	}
	var e *engine.Error
	switch {
	case o.Err == nil && o.Position == 0:
		r.t.Errorf(mark.Unsafe+"%s: proposal %d is committed without a position", id, o.Ref)
	case o.Err != nil && (!errors.As(o.Err, &e) || e.Happened == engine.Yes):
		r.t.Errorf(mark.Unsafe+"%s: proposal %d: error %v must say either that it did not happen or that it may have", id, o.Ref, o.Err)
	}
}

// entry records a committed entry, which must be the same on all replicas and after
// restarts.
func (r *record) entry(id engine.NodeID, e *engine.Entry) {
	now := loggedEntry{e.Term, e.Kind, sha256.Sum256(e.Data), len(e.Data)}
	r.mu.Lock()
	defer r.mu.Unlock()
	was, known := r.log[e.Position]
	if known && was != now {
		r.t.Errorf(mark.Unsafe+"%s: position %d has %+v, but had %+v earlier or on another replica", id, e.Position, now, was)
	}
	if !known {
		r.log[e.Position] = now
		r.order = append(r.order, e.Position)
	}
}

// The method "between" returns the positions of the entries from a to b.
func (r *record) between(a, b engine.Position) (out []engine.Position) {
	r.mu.Lock()
	defer r.mu.Unlock()
	slices.Sort(r.order)
	for _, p := range r.order {
		if p >= a && p <= b {
			out = append(out, p)
		}
	}
	return out
}

// check compares the outcomes with the log, when all engines have stopped.
func (r *record) check() {
	r.t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	at := map[[32]byte]engine.Position{}
	for p, e := range r.log {
		if e.size < refBytes {
			continue
		}
		if was := at[e.sum]; was != 0 {
			r.t.Errorf(mark.Unsafe+"one proposal is at position %d and at %d", was, p)
		}
		at[e.sum] = p
	}
	committed, refused := 0, 0
	for i, p := range r.sent {
		where := at[p.sum]
		delete(at, p.sum)
		switch {
		case !p.told:
			r.t.Errorf("proposal %d has no outcome", i+1)
		case p.outcome.Err == nil:
			committed++
			if e := r.log[p.outcome.Position]; e.sum != p.sum || e.kind != p.kind {
				r.t.Errorf(mark.Unsafe+"proposal %d is not at its reported position %d", i+1, p.outcome.Position)
			}
		case engine.HappenedOf(p.outcome.Err) == engine.No:
			refused++
			if p.size >= refBytes && where != 0 {
				r.t.Errorf(mark.Unsafe+"proposal %d was refused (%v), but is at position %d", i+1, p.outcome.Err, where)
			}
		}
	}
	for _, p := range at {
		r.t.Errorf(mark.Unsafe+"the entry at position %d was never proposed", p)
	}
	if r.wantBoth && (committed == 0 || refused == 0) && !r.t.Failed() {
		r.t.Errorf("%d committed, %d refused: the test needs both", committed, refused)
	}
}

// host is the engine.Host of one engine, from its start to its Close.
type host struct {
	t      *testing.T
	id     engine.NodeID
	record *record

	mu        sync.Mutex
	open      bool // becomes false when Close has returned
	proposing int  // calls of Propose in progress; they may call Resolve even after Close
	through   engine.Position
	term      engine.Term
	kept      []keptEntry
	installs  []engine.Position
}

// keptEntry is an entry that the host received, with the hash of its data on arrival.
type keptEntry struct {
	entry engine.Entry
	sum   [32]byte
}

func (h *host) checkOpen(what string) {
	if !h.open {
		h.t.Errorf(mark.Unsafe+"%s: %s after Close has returned", h.id, what)
	}
}

// Announce implements engine.Host.
func (h *host) Announce(entries []engine.Entry, through engine.Position) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.checkOpen("Announce")
	if through <= h.through {
		h.t.Errorf(mark.Unsafe+"%s: announced through %d after %d", h.id, through, h.through)
	}
	at := h.through
	for i := range entries {
		e := &entries[i]
		if e.Position <= at || e.Position > through || e.Term < h.term {
			h.t.Errorf(mark.Unsafe+"%s: announced position %d of term %d after %d of %d, through %d", h.id, e.Position, e.Term, at, h.term, through)
		}
		at, h.term = e.Position, e.Term
		h.kept = append(h.kept, keptEntry{*e, sha256.Sum256(e.Data)})
		h.record.entry(h.id, e)
	}
	h.through = through
}

// Install implements engine.Host.
func (h *host) Install(at engine.Position) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.checkOpen("Install")
	if at <= h.through {
		h.t.Errorf(mark.Unsafe+"%s: install at %d after %d", h.id, at, h.through)
	}
	h.installs = append(h.installs, at)
	h.through = at
}

// Resolve implements engine.Host.
func (h *host) Resolve(outcomes []engine.Outcome) {
	h.mu.Lock()
	if h.proposing == 0 {
		h.checkOpen("Resolve outside of Propose")
	}
	h.mu.Unlock()
	for _, o := range outcomes {
		h.record.resolve(h.id, o)
	}
}

func (h *host) propose(e engine.Engine, batch []engine.Proposal) {
	if e.Features().CopiesData {
		h.record.lend(batch)
	}
	h.count(1)
	e.Propose(batch)
	h.count(-1)
}

func (h *host) count(n int) {
	h.mu.Lock()
	h.proposing += n
	h.mu.Unlock()
}

func (h *host) at() engine.Position {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.through
}

func (h *host) isClosed() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return !h.open
}

func (h *host) installed() []engine.Position {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.installs)
}

// close is called when the engine's Close has returned. It checks that the entries which
// the host received were not modified.
func (h *host) close() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.open = false
	for _, k := range h.kept {
		if sha256.Sum256(k.entry.Data) != k.sum {
			h.t.Errorf(mark.Unsafe+"%s: the data of position %d was modified after the host had received it", h.id, k.entry.Position)
		}
	}
}
