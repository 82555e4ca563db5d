package sessions

import (
	"cmp"
	"errors"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// Table is the replicated memory that makes retries safe. It is determined by the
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
type Table struct {
	limit, window, resultMax int
	byID                     map[service.SessionID]*Session
	owners                   holdings // the sessions without a timeout, which can be evicted
	timed                    holdings // the others
	unchecked                int      // bytes of results since the last call of DropResults
}

// A Session is one client's sequence of commands. Other packages write only Caller.
type Session struct {
	ID          service.SessionID
	ordered     bool
	Caller      uint64 // fsm.Caller.ID; 0 until a command was executed at level.Callers or higher
	Name        string
	Timeout     time.Duration
	acked       uint64 // the client has the answers to all commands below this seq
	next        uint64 // one above the highest seq executed
	records     []record
	resultBytes int
	holding     *holding
	prev, after *Session // in the list of the holding
}

// record says that a command of the session was executed. It has the command's sequence
// number in the session, and its number in the group.
type record struct {
	seq, number uint64
	kept        bool        // value and err are still stored
	key         codec.KeyID // zero without one
	time        int64       // of the command; set if the result is kept
	value       []byte
	err         string
}

// Owner returns who has opened the session; 0 if that is not known.
func (s *Session) Owner() service.Owner { return s.holding.owner }

func (r *record) bytes() int { return len(r.value) + len(r.err) }

// expires reports whether the record has a state machine's bytes. The sign that a call waits must last as long as the call.
func (r *record) expires() bool { return r.bytes() > 0 && r.err != fsm.Later }

// New returns an empty table.
func New(l service.Limits) *Table {
	return &Table{
		limit: l.Sessions, window: l.SessionWindow, resultMax: l.SessionResultBytes,
		byID: map[service.SessionID]*Session{}, owners: holdings{byOwner: map[service.Owner]*holding{}},
		timed: holdings{byOwner: map[service.Owner]*holding{}},
	}
}

// RaiseLimits takes limits that are not below the present ones.
func (t *Table) RaiseLimits(l service.Limits) {
	t.limit, t.resultMax = l.Sessions, l.SessionResultBytes
}

// Open registers a session. If the table is full, it evicts one: see holdings.victim. A session may be
// opened again, but only with the same options. That does not change its owner or its name.
func (t *Table) Open(id service.SessionID, o service.SessionOptions) (evicted *Session, _ error) {
	switch s := t.byID[id]; {
	case s == nil:
	case !Allows(s.Owner(), o.Owner):
		return nil, errTaken
	case s.ordered != o.Ordered:
		return nil, engine.ErrInvalid.Because("session %x is open already with ordered=%v", id[:4], s.ordered)
	case s.Timeout != o.Timeout:
		return nil, engine.ErrInvalid.Because("session %x is open already with the timeout %s", id[:4], s.Timeout)
	default:
		s.holding.touch(s)
		return nil, nil
	}
	if o.Timeout != 0 && !t.hasRoomForTimed(o.Owner) {
		return nil, engine.ErrBusy.Because("the group has %d sessions with a timeout, and no room for another of this caller: close some, or raise limits.sessions with 'diarchy group limits'", t.timed.count)
	}
	if len(t.byID) >= t.limit {
		evicted = t.owners.victim(o.Owner)
		t.remove(evicted)
	}
	t.add(&Session{ID: id, ordered: o.Ordered, Name: o.Name, Timeout: o.Timeout, acked: 1, next: 1}, o.Owner)
	return evicted, nil
}

// hasRoomForTimed reports whether an owner may open another session that cannot be evicted. A tenth of the
// table is kept for the other kind, and each owner must leave a share of the rest to later owners.
func (t *Table) hasRoomForTimed(owner service.Owner) bool {
	free, own := t.limit-max(t.limit/10, 1)-t.timed.count, 0
	if h := t.timed.byOwner[owner]; h != nil && owner != 0 {
		own = h.count
	}
	return own < 4*free
}

// Close returns the session that it has removed, if any.
func (t *Table) Close(id service.SessionID, sender service.Owner) (*Session, error) {
	s := t.byID[id]
	switch {
	case s == nil:
	case !Allows(s.Owner(), sender):
		return nil, errTaken
	default:
		t.remove(s)
	}
	return s, nil
}

// Verdict is whether a committed command is executed, and if not, why.
type Verdict uint8

// The verdicts.
const (
	Execute   Verdict = iota // a new command, which is recorded and must be executed
	Duplicate                // a retry of a command that was executed before, or is in this batch
	Refused                  // not executed; err says why
	Skipped                  // the group decided to skip the command; never returned by Table
)

var errNoSession = engine.ErrSessionExpired.Because("the session has expired: it was closed, has timed out, was never opened, or made room for others (limits.sessions); " +
	"whether the command happened earlier is not known")

// Admit decides whether a committed command is executed. If so, it records the command
// with the given number.
func (t *Table) Admit(c service.Session, number uint64) (*Session, Verdict, error) {
	s := t.byID[c.ID]
	if s == nil {
		return nil, Refused, errNoSession
	}
	if !Allows(s.Owner(), c.Owner) {
		if c.Owner == codec.OwnerUnknown {
			return nil, Refused, errOwnerUnknown
		}
		return nil, Refused, ErrNotYours
	}
	s.holding.touch(s)
	if c.Seq == 0 {
		return s, Refused, engine.ErrInvalid.Because("sequence numbers of a session start at 1")
	}
	s.acknowledge(min(c.AckedBelow, c.Seq))
	if c.Seq < s.acked {
		return s, Refused, errAcknowledged()
	}
	at, found := s.find(c.Seq)
	if found {
		return s, Duplicate, nil
	}
	if c.Seq >= s.acked+uint64(t.window) {
		return s, Refused, engine.ErrWindow.Because("command %d is beyond the session's window of %d (limits.session_window) above %d: acknowledge the earlier ones", c.Seq, t.window, s.acked)
	}
	if s.ordered && c.Seq != s.next {
		return s, Refused, engine.ErrOutOfOrder.Because("command %d of an ordered session came before command %d", c.Seq, s.next)
	}
	s.records = slices.Insert(s.records, at, record{seq: c.Seq, number: number})
	s.next = max(s.next, c.Seq+1)
	return s, Execute, nil
}

// NoteKey records the idempotency key of a command that was just admitted. Its retries can outlast the key's retention.
func (s *Session) NoteKey(seq uint64, key codec.KeyID) {
	if at, found := s.find(seq); found {
		s.records[at].key = key
	}
}

// HasKey reports whether NoteKey has recorded this key for a command.
func (s *Session) HasKey(seq uint64, key codec.KeyID) bool {
	at, found := s.find(seq)
	return found && s.records[at].key == key
}

// find returns the index of seq in the records, and whether it is there.
func (s *Session) find(seq uint64) (int, bool) {
	n := len(s.records)
	if n == 0 || s.records[n-1].seq < seq {
		return n, false
	}
	return slices.BinarySearchFunc(s.records, seq, func(r record, seq uint64) int { return cmp.Compare(r.seq, seq) })
}

// acknowledge drops the records below a number: the client has their answers.
func (s *Session) acknowledge(below uint64) {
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

func (t *Table) holdingsOf(s *Session) *holdings {
	if s.Timeout != 0 {
		return &t.timed
	}
	return &t.owners
}

func (t *Table) add(s *Session, owner service.Owner) {
	t.byID[s.ID] = s
	t.holdingsOf(s).add(s, owner)
}

func (t *Table) remove(s *Session) {
	delete(t.byID, s.ID)
	t.holdingsOf(s).remove(s)
}

// Find returns a session, or nil.
func (t *Table) Find(id service.SessionID) *Session { return t.byID[id] }

// All returns the sessions in no order.
func (t *Table) All() iter.Seq[*Session] { return maps.Values(t.byID) }

// Verify returns the first invariant of Table that does not hold, or nil.
func (t *Table) Verify() error {
	if len(t.byID) > t.limit || len(t.byID) != t.owners.count+t.timed.count {
		return errors.New("the sessions are miscounted, or too many")
	}
	for _, s := range t.byID {
		next, bytes := s.acked, 0
		for i := range s.records {
			r := &s.records[i]
			if r.seq < next || r.seq-s.acked >= uint64(t.window) {
				return errors.New("a record is out of order, or outside its window")
			}
			next, bytes = r.seq+1, bytes+r.bytes()
		}
		if bytes != s.resultBytes || bytes > t.resultMax {
			return errors.New("a session's results are miscounted, or too large")
		}
	}
	return nil
}
