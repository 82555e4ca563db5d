package server

import (
	"cmp"
	"context"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/server/internal/budget"
)

// A stream's message has runs, one for each group and session. A run's calls start in parts, as many
// together as there is room for the answers of.

const (
	// expiryGrace is how long after a call's deadline the framework may still report
	// its outcome. After that the answer is "outcome unknown".
	expiryGrace = 500 * time.Millisecond
	// A stream runs at most probeCalls calls of a kind until it knows the size of their answers, or for
	// probeWait. Otherwise its first burst of long results would have to fit into the spare pool, and
	// its first long reads would all be made twice.
	probeCalls = 8
	probeWait  = 100 * time.Millisecond
	// stalledAfter is how long a group that answers nothing may keep a stream's other groups waiting.
	stalledAfter = time.Second
)

var errStalled = engine.ErrBusy.Because("the group has not answered the earlier calls, and they use up its part of this node's budget; nothing was done")

// message holds the room of a message's bytes until all its calls are answered.
type message struct {
	room *budget.Lease
	open int // under batches.mu: runs with calls that are not answered, unsent answers that have no other room, and 1 until all have begun
}

// end is called under batches.mu.
func (m *message) end() {
	if m.open--; m.open == 0 {
		m.room.Release()
	}
}

// run holds the calls of one message for one group. These calls share a deadline.
type run struct {
	b            *batches
	message      *message
	group        string
	calls        []call // under b.mu
	left         int    // under b.mu
	abandoned    int    // under b.mu: the calls among them for which nobody waits
	ctx          context.Context
	cancel       context.CancelFunc
	cancelExpiry func() bool
}

type call struct {
	id          uint64
	size        int
	part        *part // nil unless the framework executes the call
	answered    bool
	isAbandoned bool // see batches.abandon
}

// part holds the room for the answers of some calls until they are sent. It is under batches.mu.
type part struct {
	room    *budget.Lease
	kind    callKind
	amount  int // of the lease, as it was granted
	used    int // by the answers
	running int // calls that the framework executes
	unsent  int // answers within the room
	// results and resultBytes count the answers that are no errors, wherever they have found room.
	results, resultBytes int
}

func (p *part) releaseIfOver() {
	if p.running == 0 && p.unsent == 0 {
		p.room.Release()
	}
}

// take starts the calls of one message. An empty message is a ping.
func (b *batches) take(in *pb.StreamRequest) {
	group, bytes := measure(in)
	b.tab.decoded(group, bytes)
	m := &message{room: b.tab.request, open: 1}
	b.tab.request = nil
	if len(in.Runs) == 0 {
		b.ping()
	}
	if len(in.Abandoned) > 0 {
		b.abandon(in.Abandoned)
	}
	now := time.Now()
	for _, r := range in.Runs {
		timeout := b.s.timeoutFor(time.Duration(cmp.Or(r.TimeoutMs, in.TimeoutMs)) * time.Millisecond)
		b.takeRun(m, r, now.Add(leaveTimeToAnswer(timeout)))
	}
	b.mu.Lock()
	m.end()
	b.mu.Unlock()
}

// measure returns the group with the longest run of a message, and what the message counts.
func measure(in *pb.StreamRequest) (group string, bytes int) {
	longest := 0
	for _, r := range in.Runs {
		n := len(r.Group) + len(r.Session) + (1+len(r.Proposals)+len(r.Reads))*callBytes
		for _, p := range r.Proposals {
			n += len(p.Data) + len(p.Traceparent)
		}
		for _, q := range r.Reads {
			n += len(q.Data) + len(q.After.GetHistory()) + len(q.Traceparent)
		}
		if bytes += n; n > longest {
			group, longest = r.Group, n
		}
	}
	return group, bytes
}

func (b *batches) takeRun(from *message, m *pb.Run, deadline time.Time) {
	n := len(m.Proposals) + len(m.Reads)
	if n == 0 {
		return
	}
	r := &run{b: b, message: from, group: m.Group, calls: make([]call, 0, n), left: n}
	size := 0
	for _, p := range m.Proposals {
		r.calls = append(r.calls, call{id: p.Id, size: len(p.Data)})
		size += len(p.Data)
	}
	for _, q := range m.Reads {
		r.calls = append(r.calls, call{id: q.Id, size: len(q.Data)})
		size += len(q.Data)
	}
	r.ctx, r.cancel = context.WithDeadline(b.ctx, deadline)
	b.mu.Lock()
	b.inFlight += n
	b.bytes += size
	from.open++
	b.runs[r] = struct{}{}
	b.mu.Unlock()
	r.cancelExpiry = context.AfterFunc(r.ctx, func() { time.AfterFunc(expiryGrace, r.expire) })
	if len(m.Proposals) > 0 {
		r.propose(m)
	}
	if len(m.Reads) > 0 {
		r.read(m)
	}
}

// check checks the sender's rights to the run's group. If the result "limited" is true, each
// command or query must also pass checkLimited.
func (r *run) check(p permission) (limited bool, err error) {
	if err := checkGroupName(r.group); err != nil {
		return false, err
	}
	if limited, err = r.b.who.check(need{p, keyData}, r.group); err != nil {
		return false, err
	}
	return limited, r.b.checkOpen()
}

// checkOpen returns an error if the stream must start no more calls.
func (b *batches) checkOpen() error {
	select {
	case <-b.who.ended():
		return errAccessChanged
	case <-b.s.stopping.Done():
		return errStopping
	default:
		return nil
	}
}

func (r *run) propose(m *pb.Run) {
	b := r.b
	b.s.metrics.calls.WithLabelValues("propose").Add(float64(len(m.Proposals)))
	limited, refusal := r.check(writer)
	commands := make([]service.Command, 0, len(m.Proposals))
	index := make([]int, 0, len(m.Proposals))
	kind := commandCall
	for i, p := range m.Proposals {
		err := refusal
		var session service.Session
		if err == nil {
			session, err = sessionFromPB(b.who, m.Session, p.Seq, m.AckedBelow)
		}
		if err == nil {
			err = b.s.checkSize(p.Data)
		}
		var key service.IdempotencyKey
		if err == nil {
			key, err = b.s.keyFromPB(b.who, p.IdempotencyKey)
		}
		if err == nil && limited {
			err = b.s.checkLimited(r.ctx, b.who, writer, r.group, p.Data)
		}
		if err == nil {
			err = b.who.rate.take()
		}
		if err != nil {
			r.finish(i, outcome{err: err})
			continue
		}
		commands = append(commands, service.Command{Data: p.Data, Session: session, Key: key, NoForward: m.NoForward, Client: b.tab.client, Traceparent: p.Traceparent})
		index, kind = append(index, i), max(kind, kindOf(p.Data))
	}
	for len(index) > 0 {
		n, _ := r.startPart(kind, index, r.probe(kind, len(index)), false)
		if n == 0 {
			return
		}
		started := index[:n]
		b.s.svc.ProposeAsync(r.ctx, r.group, commands[:n:n], func(i int, rec service.Receipt, err error) {
			r.finish(started[i], outcome{err: err, value: rec.Value, token: rec.Token, refusal: rec.Err, duplicate: rec.Duplicate})
		})
		commands, index = commands[n:], index[n:]
	}
}

// probe returns how many of n calls may start before the size of their answers is known.
func (r *run) probe(kind callKind, n int) int {
	b, expected := r.b, &r.b.tab.conn.expected[kind]
	if expected.Load() != 0 {
		return n
	}
	ctx, cancel := context.WithTimeout(r.ctx, probeWait)
	defer cancel()
	free := 0
	if !b.await(ctx, func() bool {
		b.mu.Lock()
		defer b.mu.Unlock()
		free = probeCalls - b.running[kind]
		return free > 0 || expected.Load() != 0
	}) {
		expected.CompareAndSwap(0, answerBytesMin)
	}
	if expected.Load() != 0 {
		return n
	}
	return min(n, free)
}

// startPart waits for room for the answers to the first n of the given calls, but not to more than
// "most" of them. It returns n and the room for each. If n is 0, it has refused all the calls.
func (r *run) startPart(kind callKind, index []int, most int, sure bool) (n, each int) {
	b := r.b
	room, n := b.tab.askForAnswers(r.group, kind, most, sure)
	err := b.tab.await(r.ctx, room, func() error {
		if room.Stalled(stalledAfter) {
			return errStalled
		}
		return b.checkOpen()
	})
	if err == nil && room.Ready() != nil {
		err = b.checkOpen()
	}
	if err != nil {
		room.Release()
		for _, i := range index {
			r.finish(i, outcome{err: err})
		}
		return 0, 0
	}
	p := &part{room: room, kind: kind, amount: room.Amount()}
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, i := range index[:n] {
		if c := &r.calls[i]; !c.answered {
			c.part = p
			p.running++
		}
	}
	b.running[kind] += p.running
	p.releaseIfOver()
	return n, p.amount / n
}

// finish answers the i-th call of the run, unless it has been answered already.
func (r *run) finish(i int, o outcome) {
	b := r.b
	o.err = b.who.errorFor(r.group, o.err)
	b.mu.Lock()
	first := b.done == nil
	last := r.finishLocked(i, o)
	isUnwanted := r.isUnwanted()
	b.mu.Unlock()
	if first {
		notify.Poke(b.wake)
	}
	if last {
		r.cancelExpiry()
	}
	if isUnwanted {
		r.cancel()
	}
}

func (r *run) finishLocked(i int, o outcome) (last bool) {
	b, c := r.b, &r.calls[i]
	if c.answered {
		return false
	}
	c.answered = true
	if c.isAbandoned {
		r.abandoned--
	}
	if p := c.part; p != nil && (o.err == nil || p.kind == readCall) { // the error of a read may have a machine's text
		b.findRoom(p, &o)
	}
	if o.part == nil && o.surplus == nil {
		o.message = r.message
		o.message.open++
	}
	b.leavePart(c)
	o.id, o.size = c.id, c.size
	if b.ended {
		o.forget()
	} else {
		b.bytes += o.bytes()
		if b.done == nil {
			b.done = freeOutcomes.Get().(*outcomes)
		}
		b.done.list = append(b.done.list, o)
	}
	if r.left--; r.left > 0 {
		return false
	}
	delete(b.runs, r)
	r.message.end()
	return true
}

// findRoom puts an answer into the room of its part, or into the spare pool. If neither has room, it
// replaces the answer by an error. The caller holds b.mu.
func (b *batches) findRoom(p *part, o *outcome) {
	n := o.bytes()
	if o.err == nil {
		p.results++
		p.resultBytes += n
	}
	if p.used+n <= p.amount {
		p.used += n
		p.unsent++
		o.part = p
		return
	}
	b.tab.conn.learn(p.kind, n, 1) // at once, so that fewer such calls start
	switch o.surplus = b.s.pools.spare.Try(b.tab.holder(""), n); {
	case o.surplus != nil:
	case p.kind == readCall: // from a node or a service that does not know ReadQuery.AnswerBytes
		*o = outcome{err: errNoRoom}
	default:
		*o = outcome{err: resultDropped(o.token, o.duplicate)}
	}
}

// leavePart is called when the framework has completed a call. After its last call, a part gives back
// the room that the answers have not needed. The caller holds b.mu.
func (b *batches) leavePart(c *call) {
	p := c.part
	if c.part = nil; p == nil {
		return
	}
	b.running[p.kind]--
	if p.running--; p.running > 0 {
		return
	}
	if p.results > 0 {
		b.tab.conn.learn(p.kind, p.resultBytes, p.results)
	}
	p.room.Keep(p.used+p.unsent*callBytes, "")
	p.releaseIfOver()
}

// expire is called expiryGrace after the run's deadline. It answers the calls that the
// framework has not completed.
func (r *run) expire() {
	b := r.b
	b.mu.Lock()
	for i := range r.calls {
		r.finishLocked(i, outcome{err: errNoResult})
	}
	b.mu.Unlock()
	notify.Poke(b.wake)
	r.cancel()
}

var errNoResult = engine.ErrMaybe.Because("no result within the timeout: the command may have been executed, or may still be")
