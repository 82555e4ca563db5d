package replica

import (
	"encoding/binary"
	"errors"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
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
	owners                   holdings
	unchecked                int // bytes of results since the last call of dropResults
}

type session struct {
	id          service.SessionID
	ordered     bool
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
	}
}

// open registers a session. If the table is full, it evicts one: see holdings.victim. A session may be
// opened again, but only with the same options. That does not change its owner.
func (t *sessionTable) open(id service.SessionID, o service.SessionOptions) error {
	if s := t.byID[id]; s != nil {
		if !s.holding.allows(o.Owner) {
			return errTaken
		}
		if s.ordered != o.Ordered {
			return engine.ErrInvalid.Because("session %x is open already with ordered=%v", id[:4], s.ordered)
		}
		s.holding.touch(s)
		return nil
	}
	if len(t.byID) >= t.limit {
		t.remove(t.owners.victim(o.Owner))
	}
	t.add(&session{id: id, ordered: o.Ordered, acked: 1, next: 1}, o.Owner)
	return nil
}

func (t *sessionTable) close(id service.SessionID, sender service.Owner) error {
	switch s := t.byID[id]; {
	case s == nil:
	case !s.holding.allows(sender):
		return errTaken
	default:
		t.remove(s)
	}
	return nil
}

// verdict is whether a committed command is executed, and if not, why.
type verdict uint8

const (
	execute   verdict = iota // a new command, which is recorded and must be executed
	duplicate                // a retry of a command that was executed before, or is in this batch
	refused                  // not executed; err says why
	skipped                  // the group decided to skip the command; never returned by sessionTable
)

var errNoSession = engine.ErrSessionExpired.Because("the session has expired: it was closed, or never opened, or made room for others (limits.sessions); " +
	"whether the command happened earlier is not known")

// admit decides whether a committed command is executed. If so, it records the command
// with the given number.
func (t *sessionTable) admit(c service.Session, number uint64) (*session, verdict, error) {
	s := t.byID[c.ID]
	if s == nil {
		return nil, refused, errNoSession
	}
	if !s.holding.allows(c.Owner) {
		if c.Owner == ownerUnknown {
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
	t.owners.add(s, owner)
}

func (t *sessionTable) remove(s *session) {
	t.owners.remove(s)
	delete(t.byID, s.id)
}

// The flags of a session in a snapshot.
const (
	sessionOrdered = 1
	sessionOwned   = 2 // only from level.SessionOwners on
)

// appendTo writes the number of sessions, then the list of each owner, the longest first. A snapshot
// has room for at most resultsMax bytes of results, so the first sessions may lose their results.
func (t *sessionTable) appendTo(b []byte, resultsMax int) []byte {
	b = binary.AppendUvarint(b, uint64(len(t.byID)))
	results := 0
	for _, s := range t.byID {
		results += s.resultBytes
	}
	for _, h := range slices.SortedFunc(slices.Values(t.owners.heap), largestFirst) {
		for s := h.oldest; s != nil; s = s.after {
			b = s.appendTo(b, results <= resultsMax)
			results -= s.resultBytes
		}
	}
	return b
}

// appendTo writes id, flags, the owner if there is one, acked, next, the number of records, and the
// records. A record is seq, number, kept, and the result if it is kept.
func (s *session) appendTo(b []byte, withResults bool) []byte {
	b = append(b, s.id[:]...)
	b = append(b, boolByte(s.ordered)*sessionOrdered|boolByte(s.holding.owner != 0)*sessionOwned)
	b = appendOwner(b, s.holding.owner)
	b = binary.AppendUvarint(b, s.acked)
	b = binary.AppendUvarint(b, s.next)
	b = binary.AppendUvarint(b, uint64(len(s.records)))
	for i := range s.records {
		r := &s.records[i]
		b = binary.AppendUvarint(b, r.seq)
		b = binary.AppendUvarint(b, r.number)
		b = append(b, boolByte(r.kept && withResults))
		if r.kept && withResults {
			b = appendBytes(b, r.value)
			b = appendBytes(b, []byte(r.err))
		}
	}
	return b
}

var errBadSessions = errors.New("session table is damaged")

// readFrom fills an empty table with the bytes that appendTo wrote, and returns the
// bytes after them.
func (t *sessionTable) readFrom(b []byte) ([]byte, error) {
	d := decoder{b: b}
	for range d.count(16) {
		s := &session{}
		copy(s.id[:], d.take(16))
		flags, owner := d.byte(), service.Owner(0)
		if s.ordered = flags&sessionOrdered != 0; flags&sessionOwned != 0 {
			owner = service.Owner(d.uint64())
		}
		s.acked, s.next = d.uvarint(), d.uvarint()
		for range d.count(3) {
			r := record{seq: d.uvarint(), number: d.uvarint(), kept: d.byte() == 1}
			if r.kept {
				r.value = slices.Clone(d.bytes())
				r.err = string(d.bytes())
				s.resultBytes += r.bytes()
			}
			if n := len(s.records); n > 0 && s.records[n-1].seq >= r.seq {
				return nil, errBadSessions
			}
			s.records = append(s.records, r)
		}
		if d.bad || t.byID[s.id] != nil {
			return nil, errBadSessions
		}
		t.add(s, owner)
	}
	if d.bad {
		return nil, errBadSessions
	}
	return d.b, nil
}

func boolByte(b bool) byte {
	if b {
		return 1
	}
	return 0
}

func appendBytes(b, p []byte) []byte {
	return append(binary.AppendUvarint(b, uint64(len(p))), p...)
}

func appendNumbers(b []byte, ns []uint64) []byte {
	b = binary.AppendUvarint(b, uint64(len(ns)))
	for _, n := range ns {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

// decoder reads the framework's own encodings. After the first error, the field "bad" is
// true and every read returns zero, so that one check at the end is enough.
type decoder struct {
	b   []byte
	bad bool
}

func (d *decoder) fail() {
	d.bad, d.b = true, nil
}

func (d *decoder) uvarint() uint64 {
	v, n := binary.Uvarint(d.b)
	if n <= 0 {
		d.fail()
		return 0
	}
	d.b = d.b[n:]
	return v
}

func (d *decoder) take(n int) []byte {
	if n < 0 || n > len(d.b) {
		d.fail()
		return nil
	}
	p := d.b[:n]
	d.b = d.b[n:]
	return p
}

func (d *decoder) byte() byte {
	if p := d.take(1); p != nil {
		return p[0]
	}
	return 0
}

func (d *decoder) uint64() uint64 {
	if p := d.take(8); p != nil {
		return binary.LittleEndian.Uint64(p)
	}
	return 0
}

func (d *decoder) bytes() []byte {
	n := d.uvarint()
	if n > uint64(len(d.b)) {
		d.fail()
		return nil
	}
	return d.take(int(n))
}

func (d *decoder) numbers() []uint64 {
	var ns []uint64
	for range d.count(1) {
		ns = append(ns, d.uvarint())
	}
	return ns
}

// count reads the number of items that follow. The parameter "least" is the minimum length of
// an item. If the remaining bytes are too few for that number of items, the input is damaged.
func (d *decoder) count(least int) int {
	n := d.uvarint()
	if n > uint64(len(d.b)/least) {
		d.fail()
		return 0
	}
	return int(n)
}
