package replica

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/codec"
	"github.com/diarchy/diarchy/framework/replica/internal/sessions"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
)

// AwaitCalls waits on this replica until some of the calls have ended (see service.Callers).
func (g *Group) AwaitCalls(ctx context.Context, c service.Calls) ([]service.CallEnd, error) {
	if len(c.Numbers) == 0 || len(c.Numbers) > service.CallsMax {
		return nil, engine.ErrInvalid.Because("%d calls: wait for 1 to %d at once", len(c.Numbers), service.CallsMax)
	}
	pass := g.a.passFor(forFollower)
	ends, err := g.awaitCalls(ctx, &c)
	if refusal := pass.check(); refusal != nil {
		ends, err = nil, refusal
	}
	switch {
	case len(ends) > 0:
		return ends, nil
	case g.closing.Load():
		return nil, engine.ErrStopped
	case isEndOf(ctx, err):
		return nil, nil
	}
	return nil, err
}

func (g *Group) awaitCalls(ctx context.Context, c *service.Calls) ([]service.CallEnd, error) {
	newest := slices.Max(c.Numbers)
	now, err := g.lookout.enter(ctx, service.Token{History: c.History, Number: newest})
	if err != nil {
		return nil, err
	}
	for history := now.History; ; {
		now, moved := g.a.progress.watch(func(t service.Token) bool { return t.Number >= newest })
		if now.History != history {
			return nil, service.HistoryEnded(g.cfg.Identity.Name)
		}
		if c.NoWait {
			return g.a.calls.find(c, now, nil), nil
		}
		woken := make(chan struct{}, 1)
		if ends := g.a.calls.find(c, now, woken); len(ends) > 0 {
			return ends, nil
		}
		g.a.progress.awaited()
		err := g.lookout.await(ctx, woken, moved)
		if g.a.calls.leave(c, woken); err != nil {
			return nil, err
		}
	}
}

// GiveUp, called on the leader, ends one call (see service.Callers).
func (g *Group) GiveUp(ctx context.Context, c service.Calls) (service.CallEnd, error) {
	if len(c.Numbers) != 1 {
		return service.CallEnd{}, engine.ErrInvalid.Because("%d calls: give up one at a time", len(c.Numbers))
	}
	if !g.a.allRead(level.Callers) {
		return service.CallEnd{}, needsCallers("a call")
	}
	pass := g.a.passFor(forFollower)
	_, number, _, history := g.a.progress.get()
	ends := g.a.calls.find(&c, service.Token{History: history, Number: number}, nil)
	if refusal := pass.check(); refusal != nil {
		return service.CallEnd{}, cmp.Or(g.MustLead(), refusal)
	}
	if len(ends) > 0 && ends[0].How != service.Unknown {
		return ends[0], nil
	}
	body := binary.AppendUvarint(append([]byte{byte(codec.ControlGiveUp)}, c.Session[:]...), c.Numbers[0])
	r, err := g.proposer.control(ctx, codec.AppendOwner(body, c.Owner))
	if err != nil {
		return service.CallEnd{}, err
	}
	ends = append(g.a.calls.find(&c, r.Token, nil), service.CallEnd{Number: c.Numbers[0], How: service.Unknown, Token: r.Token})
	if refusal := pass.check(); refusal != nil {
		return service.CallEnd{}, engine.ErrMaybe.Because("the call has ended, but another replica must tell how (%v); retry", refusal)
	}
	return ends[0], nil
}

// callTable has the calls that wait for their answers, and those that have ended lately. It outlives the
// machine, and snapshots contain it. But no decision may depend on it, because a durable machine's results
// are not replayed, so a replica may lack calls.
//
// Invariants:
//   - A call is added before the replica publishes the progress of its command.
//   - Each call of byNumber is either in "open" or in "ended".
type callTable struct {
	mu         sync.Mutex
	byNumber   map[uint64]*laterCall
	open       map[service.SessionID]map[uint64]*laterCall
	ended      []*laterCall // the oldest end first
	endedBytes int
	waiters    map[uint64][]chan struct{} // each channel buffers one signal
}

type laterCall struct {
	number  uint64
	session service.SessionID
	owner   service.Owner
	callEnd // zero while the call is open
}

// callEnd is how a call has ended, and the group's number and time at that moment.
type callEnd struct {
	how   service.CallEnding
	after uint64
	time  int64
	value []byte
	err   string
}

func (c *laterCall) bytes() int { return 160 + len(c.value) + len(c.err) }

// A client that was cut off finds the end of its call for so long, unless newer ends need the room.
const (
	endsKeptFor   = 10 * time.Minute
	endsKeptBytes = 16 << 20
)

func newCallTable() *callTable {
	return &callTable{byNumber: map[uint64]*laterCall{}, open: map[service.SessionID]map[uint64]*laterCall{}, waiters: map[uint64][]chan struct{}{}}
}

// begin adds an open call, unless a machine that died later in the same batch has begun it.
func (t *callTable) begin(number uint64, s *sessions.Session) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byNumber[number] == nil {
		t.add(&laterCall{number: number, session: s.ID, owner: s.Owner()})
	}
}

func (t *callTable) add(c *laterCall) {
	t.byNumber[c.number] = c
	if c.how != 0 {
		t.ended, t.endedBytes = append(t.ended, c), t.endedBytes+c.bytes()
		return
	}
	if t.open[c.session] == nil {
		t.open[c.session] = map[uint64]*laterCall{}
	}
	t.open[c.session][c.number] = c
}

func (t *callTable) isOpen(number uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.byNumber[number]
	return c != nil && c.how == 0
}

// answer ends a call with the machine's answer, if it is open.
func (t *callTable) answer(number uint64, e callEnd) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c := t.byNumber[number]; c != nil && c.how == 0 {
		e.value = bytes.Clone(e.value)
		t.end(c, e)
	}
}

// giveUp ends a session's call, if it is open.
func (t *callTable) giveUp(id service.SessionID, number uint64, e callEnd) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c := t.open[id][number]; c != nil {
		t.end(c, e)
	}
}

// endSession ends the open calls of a session.
func (t *callTable) endSession(id service.SessionID, e callEnd) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, number := range slices.Sorted(maps.Keys(t.open[id])) {
		t.end(t.byNumber[number], e)
	}
}

// endAll ends all open calls.
func (t *callTable) endAll(e callEnd) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range t.openCalls() {
		t.end(c, e)
	}
}

func (t *callTable) openCalls() (calls []*laterCall) {
	for _, ofSession := range t.open {
		calls = slices.AppendSeq(calls, maps.Values(ofSession))
	}
	slices.SortFunc(calls, func(a, b *laterCall) int { return cmp.Compare(a.number, b.number) })
	return calls
}

func (t *callTable) end(c *laterCall, e callEnd) {
	if delete(t.open[c.session], c.number); len(t.open[c.session]) == 0 {
		delete(t.open, c.session)
	}
	for len(t.ended) > 0 && (t.endedBytes > endsKeptBytes || t.ended[0].time < e.time-int64(endsKeptFor)) {
		old := t.ended[0]
		t.ended[0], t.ended, t.endedBytes = nil, t.ended[1:], t.endedBytes-old.bytes()
		delete(t.byNumber, old.number)
	}
	c.callEnd = e
	t.add(c)
	t.wake(c.number)
}

func (t *callTable) wake(number uint64) {
	for _, woken := range t.waiters[number] {
		notify.Wake(woken)
	}
}

// find returns those of the calls that have ended. It gets a state that the replica had before the call.
// If none has ended, it registers the channel, unless that is nil. The caller must then leave.
func (t *callTable) find(q *service.Calls, now service.Token, woken chan struct{}) (ends []service.CallEnd) {
	t.mu.Lock()
	defer t.mu.Unlock()
	size := 0
	for _, number := range q.Numbers {
		switch c := t.byNumber[number]; {
		case c == nil && number > now.Number: // this replica has not come so far
		case c == nil || c.session != q.Session || !sessions.Allows(c.owner, q.Owner):
			ends = append(ends, service.CallEnd{Number: number, How: service.Unknown, Token: now})
		case c.how != 0:
			ends = append(ends, service.CallEnd{Number: number, How: c.how, Token: service.Token{History: now.History, Number: c.after}, Value: c.value, Err: c.err})
			if size += len(c.value) + len(c.err); size >= service.CallEndsBytes {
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

func (t *callTable) leave(q *service.Calls, woken chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, number := range q.Numbers {
		if t.waiters[number] = slices.DeleteFunc(t.waiters[number], func(c chan struct{}) bool { return c == woken }); len(t.waiters[number]) == 0 {
			delete(t.waiters, number)
		}
	}
}

func (t *callTable) isAwaited() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.waiters) > 0
}

// encode writes the number of calls, then the ended ones in their order, then the open ones by number.
func (t *callTable) encode() []byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	b := binary.AppendUvarint(nil, uint64(len(t.byNumber)))
	for _, c := range slices.Concat(t.ended, t.openCalls()) {
		b = append(binary.AppendUvarint(b, c.number), c.session[:]...)
		b = append(binary.LittleEndian.AppendUint64(b, uint64(c.owner)), byte(c.how))
		if c.how != 0 {
			b = binary.AppendUvarint(binary.AppendUvarint(b, c.after), uint64(c.time))
			b = codec.AppendBytes(codec.AppendBytes(b, c.value), []byte(c.err))
		}
	}
	return b
}

// replace takes over the calls of a snapshot. Snapshots below level.Callers have no bytes for them.
func (t *callTable) replace(b []byte) error {
	read, d := newCallTable(), codec.Decoder{Rest: b}
	if len(b) > 0 {
		for range d.Count(26) {
			c := &laterCall{number: d.Uvarint()}
			copy(c.session[:], d.Take(len(c.session)))
			if c.owner, c.how = service.Owner(d.Uint64()), service.CallEnding(d.Byte()); c.how != 0 {
				c.after, c.time, c.value, c.err = d.Uvarint(), int64(d.Uvarint()), bytes.Clone(d.Bytes()), string(d.Bytes())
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
