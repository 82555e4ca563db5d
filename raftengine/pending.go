package raftengine

import (
	"encoding/binary"
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/hashicorp/raft"
)

// pending holds the proposals that were handed to raft and have no outcome yet, in the order
// in which raft got them. It finds their outcomes without raft's futures:
//
//   - raft's leader first stores the proposals that it accepts, in order. The log store calls
//     the method "dispatch", which learns each entry's index and term. If a proposal is missing
//     although a later one is present, raft has refused it: it did not happen.
//   - When an entry at the proposal's index is committed, the method "applied" compares the
//     terms. The same term means that the proposal was committed. Another term means that
//     another leader's entry has replaced it for good: it did not happen.
//   - When leadership ends, the method "sweep" ends the proposals that are not known to be
//     committed: they may have happened. It skips those that raft has already applied, since
//     the method "applied" will end them.
//
// The log store recognises this replica's own proposals by the address of their Extensions, a
// slice that raft passes on unchanged. Its spare capacity holds a sequence number, which is
// neither written to disk nor sent.
//
// Invariants, under mu: the ring "slots" has "count" used slots, from "head" on. Their sequence
// numbers are consecutive and begin with "base". All slots whose number is less than "sent" are
// dispatched or done. Among dispatched slots, a higher number means a higher log index. The field
// "live" counts the slots that are not done.
type pending struct {
	numbering numbering

	mu      sync.Mutex
	slots   []slot // a ring; its length is a power of two
	head    int
	count   int
	base    uint64
	sent    uint64
	live    int
	waiting []chan struct{} // closed when every proposal is dispatched
}

type slot struct {
	proposals   []proposalRef // none for a marker (see addMarker)
	index, term uint64        // 0 until dispatched
	tag         *byte
	done        bool
}

// proposalRef is a proposal that waits for its outcome.
type proposalRef struct {
	ref   uint64
	bytes int
}

// The first byte of an entry's Extensions.
const (
	extControl = 1
	extMarker  = 2
	extPacked  = 3
)

// tagBytes is the capacity of an entry's Extensions: the kind, then the sequence number.
const tagBytes = 9

func newPending(n numbering) *pending {
	return &pending{numbering: n, slots: make([]slot, 256), base: 1, sent: 1}
}

func (p *pending) at(seq uint64) *slot {
	if seq < p.base || seq >= p.base+uint64(p.count) {
		return nil
	}
	return &p.slots[(p.head+int(seq-p.base))&(len(p.slots)-1)]
}

// add registers proposals and returns the log entries for them. These entries have no data yet: the
// caller adds it with numbering.fill.
func (p *pending) add(batch []engine.Proposal, into []raft.Log) []raft.Log {
	tags := make([]byte, tagBytes*len(batch))
	waiting := make([]proposalRef, len(batch))
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(batch) > 0 {
		n := p.numbering.fit(batch)
		for i := range n {
			waiting[i] = proposalRef{batch[i].Ref, len(batch[i].Data)}
		}
		tag := tags[:tagBytes:tagBytes]
		into = append(into, raft.Log{Extensions: tag})
		p.push(slot{proposals: waiting[:n]}, tag)
		batch, waiting, tags = batch[n:], waiting[n:], tags[tagBytes:]
	}
	return into
}

// addMarker registers a marker, which is an entry without a command (doc.go).
func (p *pending) addMarker() raft.Log {
	tag := make([]byte, tagBytes)
	tag[0] = extMarker
	p.mu.Lock()
	defer p.mu.Unlock()
	p.push(slot{}, tag)
	return raft.Log{Extensions: tag[:1]}
}

// push appends a slot. The caller holds mu.
func (p *pending) push(s slot, tag []byte) {
	if p.count == len(p.slots) {
		p.grow()
	}
	binary.LittleEndian.PutUint64(tag[1:], p.base+uint64(p.count))
	s.tag = &tag[0]
	p.slots[(p.head+p.count)&(len(p.slots)-1)] = s
	p.count++
	p.live++
}

func (p *pending) grow() {
	bigger := make([]slot, 2*len(p.slots))
	n := copy(bigger, p.slots[p.head:])
	copy(bigger[n:], p.slots[:p.head])
	p.slots, p.head = bigger, 0
}

// slotOf returns the slot of an entry that is being stored, or nil if this replica did not
// propose it.
func (p *pending) slotOf(l *raft.Log) (uint64, *slot) {
	if cap(l.Extensions) != tagBytes {
		return 0, nil
	}
	tag := l.Extensions[:tagBytes]
	seq := binary.LittleEndian.Uint64(tag[1:])
	s := p.at(seq)
	if s == nil || s.tag != &tag[0] {
		return 0, nil
	}
	return seq, s
}

// dispatch is called just before entries are stored. It returns the number of this replica's
// own entries, the proposals that raft has refused, and whether one entry is a marker. The
// caller replaces the refused proposals' error, engine.ErrNotLeader, by a more precise error.
func (p *pending) dispatch(logs []*raft.Log) (own int, refused []settled, marker bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, l := range logs {
		seq, s := p.slotOf(l)
		if s == nil {
			continue
		}
		own++
		s.index, s.term = l.Index, l.Term
		marker = marker || len(s.proposals) == 0
		for ; p.sent < seq; p.sent++ {
			if passed := p.at(p.sent); passed != nil && !passed.done && passed.index == 0 {
				refused = p.finish(passed, engine.ErrNotLeader, refused)
			}
		}
		p.sent = max(p.sent, seq+1)
	}
	p.wake()
	return own, refused, marker
}

// settled is a proposal's outcome and the inbox bytes that it frees.
type settled struct {
	engine.Outcome
	bytes int
}

// finish ends an entry's proposals. They were committed if err is nil. The caller holds mu.
func (p *pending) finish(s *slot, err error, out []settled) []settled {
	s.done = true
	p.live--
	for i, a := range s.proposals {
		o := engine.Outcome{Ref: a.ref, Err: err}
		if err == nil {
			o.Position = p.numbering.at(s.index, i)
		}
		out = append(out, settled{o, a.bytes})
	}
	return out
}

// applied is called with committed entries, in order. It ends the proposals whose outcome these
// entries decide. Proposals that another leader's entry has replaced get the error "lost".
func (p *pending) applied(logs []*raft.Log, lost error, out []settled) []settled {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, l := range logs {
		for p.count > 0 {
			s := &p.slots[p.head]
			switch {
			case s.done:
			case s.index == 0 || s.index > l.Index:
				goto next
			case s.index == l.Index && s.term == l.Term:
				out = p.finish(s, nil, out)
			default:
				out = p.finish(s, lost, out)
			}
			p.pop()
		}
		return out
	next:
	}
	return out
}

func (p *pending) pop() {
	p.slots[p.head] = slot{}
	p.head = (p.head + 1) & (len(p.slots) - 1)
	p.count--
	p.base++
	p.sent = max(p.sent, p.base)
}

// sweep ends the proposals that are not known to be committed. It skips the proposals that
// entered the log in the term "keep", if that is not 0. It also skips the proposals whose
// index is at most "applied": raft has applied them, so they are committed. Proposals that
// are not in the log yet get the error notLogged, and all others get the error "logged".
func (p *pending) sweep(keep, applied uint64, notLogged, logged error, out []settled) []settled {
	p.mu.Lock()
	defer p.mu.Unlock()
	for seq := p.base; seq < p.base+uint64(p.count); seq++ {
		s := p.at(seq)
		switch {
		case s.done || keep != 0 && s.term == keep:
		case s.index == 0:
			out = p.finish(s, notLogged, out)
		case s.index > applied:
			out = p.finish(s, logged, out)
		}
	}
	for p.count > 0 && p.slots[p.head].done {
		p.pop()
	}
	p.wake()
	return out
}

// coveredBySnapshot ends the proposals whose entries lie at or before the index of another
// replica's snapshot. This replica cannot know whether the snapshot contains them, so they get
// the given error ("may have happened").
func (p *pending) coveredBySnapshot(index uint64, maybe error) (out []settled) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.count > 0 {
		s := &p.slots[p.head]
		if !s.done && (s.index == 0 || s.index > index) {
			break
		}
		if !s.done {
			out = p.finish(s, maybe, out)
		}
		p.pop()
	}
	return out
}

// undispatched counts the proposals that raft has neither logged nor refused. The caller holds mu.
func (p *pending) undispatched() int {
	n := 0
	for seq := p.sent; seq < p.base+uint64(p.count); seq++ {
		if s := p.at(seq); !s.done && s.index == 0 {
			n++
		}
	}
	return n
}

// dispatched returns a channel that is closed once raft has logged or refused every proposal so
// far.
func (p *pending) dispatched() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	done := make(chan struct{})
	p.waiting = append(p.waiting, done)
	p.wake()
	return done
}

// wake closes the channels in the field "waiting" if raft has logged or refused every proposal. The
// caller holds mu.
func (p *pending) wake() {
	if len(p.waiting) > 0 && p.undispatched() == 0 {
		for _, w := range p.waiting {
			close(w)
		}
		p.waiting = nil
	}
}
