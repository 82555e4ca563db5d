package calls

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/sessions"
)

// Table has the calls that wait for their answers, and those that have ended lately. It outlives the
// machine, and snapshots contain it. But no decision may depend on it, because a durable machine's results
// are not replayed, so a replica may lack calls.
//
// Invariants:
//   - A call is added before the replica publishes the progress of its command.
//   - Each call of byNumber is either in "open" or in "ended".
type Table struct {
	mu         sync.Mutex
	byNumber   map[uint64]*call
	open       map[service.SessionID]map[uint64]*call
	ended      []*call // the oldest end first
	endedBytes int
	waiters    map[uint64][]chan struct{} // each channel buffers one signal
}

type call struct {
	number  uint64
	session service.SessionID
	owner   service.Owner
	since   int64 // the command's time; 0 for a call from a snapshot
	end     End   // zero while the call is open
}

// End is how a call has ended, and the group's number and time at that moment.
type End struct {
	How   service.CallEnding
	After uint64
	Time  int64
	Value []byte
	Err   string
}

func (c *call) bytes() int { return 160 + len(c.end.Value) + len(c.end.Err) }

// A client that was cut off finds the end of its call for so long, unless newer ends need the room.
const (
	KeptFor   = sessions.ResultLifetime
	KeptBytes = 16 << 20
)

// New returns an empty table.
func New() *Table {
	return &Table{byNumber: map[uint64]*call{}, open: map[service.SessionID]map[uint64]*call{}, waiters: map[uint64][]chan struct{}{}}
}

// Begin adds an open call, unless a machine that died later in the same batch has begun it.
func (t *Table) Begin(number uint64, since int64, s *sessions.Session) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byNumber[number] == nil {
		t.add(&call{number: number, session: s.ID, owner: s.Owner(), since: since})
	}
}

func (t *Table) add(c *call) {
	t.byNumber[c.number] = c
	if c.end.How != 0 {
		t.ended, t.endedBytes = append(t.ended, c), t.endedBytes+c.bytes()
		return
	}
	if t.open[c.session] == nil {
		t.open[c.session] = map[uint64]*call{}
	}
	t.open[c.session][c.number] = c
}

// IsOpen reports whether a call waits for its answer.
func (t *Table) IsOpen(number uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.byNumber[number]
	return c != nil && c.end.How == 0
}

// EndOf returns the end of a call, which is zero while that is open, and whether the table has the call.
func (t *Table) EndOf(number uint64) (End, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c := t.byNumber[number]; c != nil {
		return c.end, true
	}
	return End{}, false
}

// OpenCall is a call that waits. Since is the time of its command, or 0 if that is not known.
type OpenCall struct {
	Number  uint64
	Session service.SessionID
	Since   int64
}

// Open returns the calls that wait, the oldest first.
func (t *Table) Open() (all []OpenCall) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range t.openCalls() {
		all = append(all, OpenCall{c.number, c.session, c.since})
	}
	return all
}

// Answer ends a call with the machine's answer, if it is open.
func (t *Table) Answer(number uint64, e End) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c := t.byNumber[number]; c != nil && c.end.How == 0 {
		e.Value = bytes.Clone(e.Value)
		t.end(c, e)
	}
}

// GiveUp ends a session's call, if it is open.
func (t *Table) GiveUp(id service.SessionID, number uint64, e End) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c := t.open[id][number]; c != nil {
		t.end(c, e)
	}
}

// EndSession ends the open calls of a session.
func (t *Table) EndSession(id service.SessionID, e End) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, number := range slices.Sorted(maps.Keys(t.open[id])) {
		t.end(t.byNumber[number], e)
	}
}

// EndAll ends all open calls.
func (t *Table) EndAll(e End) { t.EndAllBut(func(uint64) bool { return false }, e) }

// EndAllBut ends the open calls for whose numbers the function returns false.
func (t *Table) EndAllBut(waits func(number uint64) bool, e End) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range t.openCalls() {
		if !waits(c.number) {
			t.end(c, e)
		}
	}
}

func (t *Table) openCalls() (calls []*call) {
	for _, ofSession := range t.open {
		calls = slices.AppendSeq(calls, maps.Values(ofSession))
	}
	slices.SortFunc(calls, func(a, b *call) int { return cmp.Compare(a.number, b.number) })
	return calls
}

func (t *Table) end(c *call, e End) {
	if delete(t.open[c.session], c.number); len(t.open[c.session]) == 0 {
		delete(t.open, c.session)
	}
	for len(t.ended) > 0 && (t.endedBytes > KeptBytes || t.ended[0].end.Time < e.Time-int64(KeptFor)) {
		old := t.ended[0]
		t.ended[0], t.ended, t.endedBytes = nil, t.ended[1:], t.endedBytes-old.bytes()
		delete(t.byNumber, old.number)
	}
	c.end = e
	t.add(c)
	t.wake(c.number)
}

// hasOldAnswer is false for a call that has ended without bytes from the state machine.
func (c *call) hasOldAnswer(isOld func(endTime int64) bool) bool {
	return len(c.end.Value)+len(c.end.Err) > 0 && isOld(c.end.Time)
}

// HasAnswers reports whether ExpireAnswers would drop any.
func (t *Table) HasAnswers(isOld func(endTime int64) bool) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.ContainsFunc(t.ended, func(c *call) bool { return c.hasOldAnswer(isOld) })
}

// ExpireAnswers forgets the calls with old answers. They are unknown from then on.
func (t *Table) ExpireAnswers(isOld func(endTime int64) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.ended = slices.DeleteFunc(t.ended, func(c *call) bool {
		if !c.hasOldAnswer(isOld) {
			return false
		}
		t.endedBytes -= c.bytes()
		delete(t.byNumber, c.number)
		return true
	})
}

func (t *Table) wake(number uint64) {
	for _, woken := range t.waiters[number] {
		notify.Poke(woken)
	}
}

// Find returns those of the calls that have ended. It gets a state that the replica had before the call.
// If none has ended, it registers the channel, unless that is nil. The caller must then call Leave.
func (t *Table) Find(q *service.Calls, now service.Token, woken chan struct{}) (ends []service.CallEnd) {
	t.mu.Lock()
	defer t.mu.Unlock()
	size := 0
	for _, number := range q.Numbers {
		switch c := t.byNumber[number]; {
		case c == nil && number > now.Number: // this replica has not come so far
		case c == nil || c.session != q.Session || !sessions.Allows(c.owner, q.Owner):
			ends = append(ends, service.CallEnd{Number: number, How: service.Unknown, Token: now})
		case c.end.How != 0:
			ends = append(ends, service.CallEnd{Number: number, How: c.end.How, Token: service.Token{History: now.History, Number: c.end.After}, Value: c.end.Value, Err: c.end.Err})
			if size += len(c.end.Value) + len(c.end.Err); size >= service.CallEndsBytes {
				return ends
			}
		}
	}
	if len(ends) == 0 && woken != nil {
		for _, number := range q.Numbers {
			t.waiters[number] = append(t.waiters[number], woken)
		}
	}
	return ends
}

// Leave unregisters a channel that Find has registered.
func (t *Table) Leave(q *service.Calls, woken chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, number := range q.Numbers {
		if t.waiters[number] = slices.DeleteFunc(t.waiters[number], func(c chan struct{}) bool { return c == woken }); len(t.waiters[number]) == 0 {
			delete(t.waiters, number)
		}
	}
}

// IsAwaited reports whether a channel is registered.
func (t *Table) IsAwaited() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.waiters) > 0
}

// Encode writes the number of calls, then the ended ones in their order, then the open ones by number.
func (t *Table) Encode() []byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	b := binary.AppendUvarint(nil, uint64(len(t.byNumber)))
	for _, c := range slices.Concat(t.ended, t.openCalls()) {
		b = append(binary.AppendUvarint(b, c.number), c.session[:]...)
		b = append(binary.LittleEndian.AppendUint64(b, uint64(c.owner)), byte(c.end.How))
		if c.end.How != 0 {
			b = binary.AppendUvarint(binary.AppendUvarint(b, c.end.After), uint64(c.end.Time))
			b = codec.AppendBytes(codec.AppendBytes(b, c.end.Value), []byte(c.end.Err))
		}
	}
	return b
}

// Replace takes over the calls of a snapshot. Snapshots below level.Callers have no bytes for them.
func (t *Table) Replace(b []byte) error {
	read, d := New(), codec.Decoder{Rest: b}
	if len(b) > 0 {
		for range d.Count(26) {
			c := &call{number: d.Uvarint()}
			copy(c.session[:], d.Take(len(c.session)))
			if c.owner, c.end.How = service.Owner(d.Uint64()), service.CallEnding(d.Byte()); c.end.How != 0 {
				c.end.After, c.end.Time, c.end.Value, c.end.Err = d.Uvarint(), int64(d.Uvarint()), bytes.Clone(d.Bytes()), string(d.Bytes())
			}
			if read.byNumber[c.number] != nil {
				d.Fail()
			}
			read.add(c)
		}
	}
	if !d.Ended() {
		return codec.Damaged("the calls in the snapshot")
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.byNumber, t.open, t.ended, t.endedBytes = read.byNumber, read.open, read.ended, read.endedBytes
	for number := range t.waiters {
		t.wake(number)
	}
	return nil
}

// Verify returns an error unless each call is either open or has ended.
func (t *Table) Verify() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	open := 0
	for _, ofSession := range t.open {
		open += len(ofSession)
	}
	if open+len(t.ended) != len(t.byNumber) {
		return errors.New("a call is both open and ended, or neither")
	}
	return nil
}
