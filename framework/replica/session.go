package replica

import (
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/codec"
	"github.com/diarchy/diarchy/framework/service"
)

// sessionTable is the replicated memory that makes retries safe. It is determined by the
// log alone: replicas that have applied the same entries hold equal tables. Kept results
// are an exception: they may be dropped at any time. So kept results have no influence on
// which session is evicted.
//
// Invariants:
//   - len(byID) <= limit; every session is in byID and in the list of its owner exactly once.
//   - A session's records are sorted by seq, all >= acked and < acked+window.
//   - resultBytes is the sum over the session's kept results, <= resultMax.
//
// Owned by the applier's goroutine.
type sessionTable struct {
	limit, window, resultMax int
	byID                     map[service.SessionID]*session
	owners                   holdings // the sessions without a timeout, which can be evicted
	timed                    holdings // the others
	timedCount               int
	unchecked                int // bytes of results since the last call of dropResults
}

type session struct {
	id          service.SessionID
	ordered     bool
	caller      uint64 // fsm.Caller.ID; 0 until a command was executed at level.Callers or higher
	name        string
	timeout     time.Duration
	acked       uint64 // the client has the answers to all commands below this seq
	next        uint64 // one above the highest seq executed
	records     []record
	resultBytes int
	holding     *holding
	prev, after *session // in the list of the holding
}

// record says that a command of the session was executed. It has the command's sequence
// number in the session, and its number in the group.
type record struct {
	seq, number uint64
	kept        bool // value and err are still stored
	value       []byte
	err         string
}

func (r *record) bytes() int { return len(r.value) + len(r.err) }

func newSessionTable(l service.Limits) *sessionTable {
	return &sessionTable{
		limit: l.Sessions, window: l.SessionWindow, resultMax: l.SessionResultBytes,
		byID: map[service.SessionID]*session{}, owners: holdings{byOwner: map[service.Owner]*holding{}},
		timed: holdings{byOwner: map[service.Owner]*holding{}},
	}
}

// open registers a session. If the table is full, it evicts one: see holdings.victim. A session may be
// opened again, but only with the same options. That does not change its owner or its name.
func (t *sessionTable) open(id service.SessionID, o service.SessionOptions) (evicted *session, _ error) {
	switch s := t.byID[id]; {
	case s == nil:
	case !s.holding.allows(o.Owner):
		return nil, errTaken
	case s.ordered != o.Ordered:
		return nil, engine.ErrInvalid.Because("session %x is open already with ordered=%v", id[:4], s.ordered)
	case s.timeout != o.Timeout:
		return nil, engine.ErrInvalid.Because("session %x is open already with the timeout %s", id[:4], s.timeout)
	default:
		s.holding.touch(s)
		return nil, nil
	}
	if o.Timeout != 0 && !t.hasRoomForTimed(o.Owner) {
		return nil, engine.ErrBusy.Because("the group has %d sessions with a timeout, and no room for another of this caller: close some, or raise limits.sessions", t.timedCount)
	}
	if len(t.byID) >= t.limit {
		evicted = t.owners.victim(o.Owner)
		t.remove(evicted)
	}
	t.add(&session{id: id, ordered: o.Ordered, name: o.Name, timeout: o.Timeout, acked: 1, next: 1}, o.Owner)
	return evicted, nil
}

// hasRoomForTimed reports whether an owner may open another session that cannot be evicted. A tenth of the
// table is kept for the other kind, and each owner must leave a share of the rest to later owners.
func (t *sessionTable) hasRoomForTimed(owner service.Owner) bool {
	free, own := t.limit-max(t.limit/10, 1)-t.timedCount, 0
	if h := t.timed.byOwner[owner]; h != nil && owner != 0 {
		own = h.count
	}
	return own < 4*free
}

// close returns the session that it has removed, if any.
func (t *sessionTable) close(id service.SessionID, sender service.Owner) (*session, error) {
	s := t.byID[id]
	switch {
	case s == nil:
	case !s.holding.allows(sender):
		return nil, errTaken
	default:
		t.remove(s)
	}
	return s, nil
}

// verdict is whether a committed command is executed, and if not, why.
type verdict uint8

const (
	execute   verdict = iota // a new command, which is recorded and must be executed
	duplicate                // a retry of a command that was executed before, or is in this batch
	refused                  // not executed; err says why
	skipped                  // the group decided to skip the command; never returned by sessionTable
)

var errNoSession = engine.ErrSessionExpired.Because("the session has expired: it was closed, has timed out, was never opened, or made room for others (limits.sessions); " +
	"whether the command happened earlier is not known")

// admit decides whether a committed command is executed. If so, it records the command
// with the given number.
func (t *sessionTable) admit(c service.Session, number uint64) (*session, verdict, error) {
	s := t.byID[c.ID]
	if s == nil {
		return nil, refused, errNoSession
	}
	if !s.holding.allows(c.Owner) {
		if c.Owner == codec.OwnerUnknown {
			return nil, refused, errOwnerUnknown
		}
		return nil, refused, errNotYours
	}
	s.holding.touch(s)
	if c.Seq == 0 {
		return s, refused, engine.ErrInvalid.Because("sequence numbers of a session start at 1")
	}
	s.acknowledge(min(c.AckedBelow, c.Seq))
	if c.Seq < s.acked {
		return s, refused, &engine.Error{Code: engine.CodeResultGone, Happened: engine.Yes,
			Message: "the command happened and its answer was acknowledged"}
	}
	if _, found := s.find(c.Seq); found {
		return s, duplicate, nil
	}
	if c.Seq >= s.acked+uint64(t.window) {
		return s, refused, engine.ErrWindow.Because("command %d is beyond the session's window of %d (limits.session_window) above %d: acknowledge the earlier ones", c.Seq, t.window, s.acked)
	}
	if s.ordered && c.Seq != s.next {
		return s, refused, engine.ErrOutOfOrder.Because("command %d of an ordered session came before command %d", c.Seq, s.next)
	}
	at, _ := s.find(c.Seq)
	s.records = slices.Insert(s.records, at, record{seq: c.Seq, number: number})
	s.next = max(s.next, c.Seq+1)
	return s, execute, nil
}

// find returns the index of seq in the records, and whether it is there.
func (s *session) find(seq uint64) (int, bool) {
	n := len(s.records)
	if n == 0 || s.records[n-1].seq < seq {
		return n, false
	}
	return slices.BinarySearchFunc(s.records, seq, func(r record, seq uint64) int {
		switch {
		case r.seq < seq:
			return -1
		case r.seq > seq:
			return 1
		}
		return 0
	})
}

// acknowledge drops the records below a number: the client has their answers.
func (s *session) acknowledge(below uint64) {
	if below <= s.acked {
		return
	}
	s.acked = below
	s.next = max(s.next, below)
	n, _ := s.find(below)
	for i := range n {
		s.resultBytes -= s.records[i].bytes()
	}
	s.records = slices.Delete(s.records, 0, n)
}

// keep stores a copy of an executed command's result in the command's record, if the record
// still exists. Then it drops the oldest results until the others fit into resultMax bytes.
func (s *session) keep(seq uint64, value []byte, err string, resultMax int) {
	at, found := s.find(seq)
	if !found || len(value)+len(err) > resultMax {
		return
	}
	r := &s.records[at]
	r.kept, r.value, r.err = true, slices.Clone(value), err
	s.resultBytes += r.bytes()
	s.dropOldest(resultMax)
}

func (t *sessionTable) add(s *session, owner service.Owner) {
	t.byID[s.id] = s
	if s.timeout == 0 {
		t.owners.add(s, owner)
		return
	}
	t.timed.add(s, owner)
	t.timedCount++
}

func (t *sessionTable) remove(s *session) {
	delete(t.byID, s.id)
	if s.timeout == 0 {
		t.owners.remove(s)
		return
	}
	t.timed.remove(s)
	t.timedCount--
}

// The flags of a session in a snapshot.
const (
	sessionOrdered = 1
	sessionOwned   = 2 // only from level.SessionOwners on
	sessionCaller  = 4 // only from level.Callers on
)

// appendTo writes the number of sessions, then the list of each owner, the longest first. A snapshot
// has room for at most resultsMax bytes of results, so the first sessions may lose their results.
func (t *sessionTable) appendTo(b []byte, resultsMax int) []byte {
	b = binary.AppendUvarint(b, uint64(len(t.byID)))
	results := 0
	for _, s := range t.byID {
		results += s.resultBytes
	}
	for _, h := range slices.Concat(t.owners.sorted(), t.timed.sorted()) {
		for s := h.oldest; s != nil; s = s.after {
			b = s.appendTo(b, results <= resultsMax)
			results -= s.resultBytes
		}
	}
	return b
}

// appendTo writes id, flags, the owner if there is one, caller, timeout and name if one of them is set,
// acked, next, the number of records, and the records. A record is seq, number, kept, and the result if it is kept.
func (s *session) appendTo(b []byte, withResults bool) []byte {
	b = append(b, s.id[:]...)
	isCaller := s.caller != 0 || s.timeout != 0 || s.name != ""
	b = append(b, codec.BoolByte(s.ordered)*sessionOrdered|codec.BoolByte(s.holding.owner != 0)*sessionOwned|codec.BoolByte(isCaller)*sessionCaller)
	if b = codec.AppendOwner(b, s.holding.owner); isCaller {
		b = codec.AppendBytes(binary.AppendUvarint(binary.AppendUvarint(b, s.caller), uint64(s.timeout)), []byte(s.name))
	}
	b = binary.AppendUvarint(b, s.acked)
	b = binary.AppendUvarint(b, s.next)
	b = binary.AppendUvarint(b, uint64(len(s.records)))
	for i := range s.records {
		r := &s.records[i]
		b = binary.AppendUvarint(b, r.seq)
		b = binary.AppendUvarint(b, r.number)
		b = append(b, codec.BoolByte(r.kept && withResults))
		if r.kept && withResults {
			b = codec.AppendBytes(b, r.value)
			b = codec.AppendBytes(b, []byte(r.err))
		}
	}
	return b
}

var errBadSessions = errors.New("session table is damaged")

// readFrom fills an empty table with the bytes that appendTo wrote, and returns the
// bytes after them.
func (t *sessionTable) readFrom(b []byte) ([]byte, error) {
	d := codec.Decoder{Rest: b}
	for range d.Count(16) {
		s := &session{}
		copy(s.id[:], d.Take(16))
		flags, owner := d.Byte(), service.Owner(0)
		if s.ordered = flags&sessionOrdered != 0; flags&sessionOwned != 0 {
			owner = service.Owner(d.Uint64())
		}
		if flags&sessionCaller != 0 {
			s.caller, s.timeout, s.name = d.Uvarint(), time.Duration(d.Uvarint()), string(d.Bytes())
		}
		s.acked, s.next = d.Uvarint(), d.Uvarint()
		for range d.Count(3) {
			r := record{seq: d.Uvarint(), number: d.Uvarint(), kept: d.Byte() == 1}
			if r.kept {
				r.value = slices.Clone(d.Bytes())
				r.err = string(d.Bytes())
				s.resultBytes += r.bytes()
			}
			if n := len(s.records); n > 0 && s.records[n-1].seq >= r.seq {
				return nil, errBadSessions
			}
			s.records = append(s.records, r)
		}
		if d.Bad || t.byID[s.id] != nil {
			return nil, errBadSessions
		}
		t.add(s, owner)
	}
	if d.Bad {
		return nil, errBadSessions
	}
	return d.Rest, nil
}
