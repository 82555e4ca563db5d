package replica

import (
	"context"
	"errors"
	"hash/maphash"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/replica/internal/admission"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/internal/node/replica/internal/turns"
)

// valves are the replica's admission control. See package admission.
type valves struct {
	commands *admission.Commands
	queries  *admission.Queries
}

func newValves(c *GroupConfig) valves {
	cfg := admission.Config{
		Group: c.Identity.Name, Exempt: c.Identity.Name == service.SystemGroup,
		WaitingMax: c.Queues.Proposals, WaitingBytesMax: c.Queues.ProposalBytes,
	}
	return valves{admission.NewCommands(cfg), admission.NewQueries(cfg)}
}

// overload ignores the requests that were rejected while the machine was starting or down, which is another problem.
func (v valves) overload(l *life.State) service.Overload {
	if l.Phase() != life.Running {
		return service.Overload{}
	}
	return service.Overload{Commands: v.commands.Overload(l.Since()), Queries: v.queries.Overload(l.Since())}
}

// wake is called when waiting may have become futile.
func (v valves) wake() {
	v.commands.Wake()
	v.queries.Wake()
}

// throttleMax is for how long after its start a replica can slow the group down. One that needs longer is probably too slow.
const throttleMax = 10 * time.Minute

// throttle leaves new and restarted replicas the time to catch up. At full capacity they would stay behind, and with them
// rolling restarts, drains and repairs.
func (l *leader) throttle(s *engine.Status) {
	l.valves.commands.Throttle(slices.ContainsFunc(s.Peers, func(p engine.PeerProgress) bool {
		r, _ := l.cfg.peer(p.Node)
		return isLive(p) && isCatchingUp(&r.Machine, time.Now())
	}))
}

// isCatchingUp reports whether a machine has started recently, and is working off a backlog.
func isCatchingUp(m *service.MachineStatus, now time.Time) bool {
	return makesProgress(m) && m.CatchUp > health.CatchUpMax && now.Sub(m.Since) < throttleMax
}

// admit submits clients' commands when the machine has time for them. The map "refused" is as for submit.
func (p *proposer) admit(ctx context.Context, cs []service.Command, refused map[int]error, done func(int, service.Receipt, error)) {
	if p.valves.commands.Pass(ctx, len(cs)) {
		p.submit(ctx, engine.KindCommand, cs, refused, done)
		return
	}
	w := &waitingCommands{p: p, ctx: ctx, since: time.Now(), done: done}
	p.checkCommands(ctx, cs, refused)
	for i := range cs {
		if err := refused[i]; err != nil {
			p.metrics.CountFailure(err)
			done(i, service.Receipt{}, err)
		} else {
			w.commands, w.index = append(w.commands, cs[i]), append(w.index, i)
		}
	}
	p.valves.commands.Wait(ctx, w)
}

// waitingCommands implements admission.Batch.
type waitingCommands struct {
	p        *proposer
	ctx      context.Context
	since    time.Time
	commands []service.Command
	index    []int // of each command, for done
	done     func(int, service.Receipt, error)
}

var sessionSeed = maphash.MakeSeed()

func (w *waitingCommands) Len() int { return len(w.commands) }

// Describe makes each session a client of its own, so that its commands keep their order whichever way they come.
func (w *waitingCommands) Describe(i int) admission.Request {
	c := &w.commands[i]
	r := admission.Request{Client: c.Client, Bytes: len(c.Data)}
	if s := c.Session; s.ID != (service.SessionID{}) {
		r.Client, r.Seq, r.AckedBelow = maphash.Comparable(sessionSeed, s.ID)^uint64(s.Owner), s.Seq, min(s.AckedBelow, s.Seq)
	}
	return r
}

// Keep copies the data, which the caller may reuse when ProposeAsync has returned.
func (w *waitingCommands) Keep(i int) { w.commands[i].Data = slices.Clone(w.commands[i].Data) }

func (w *waitingCommands) Start(from, to int) {
	w.p.submitAfter(w.ctx, time.Since(w.since), engine.KindCommand, w.commands[from:to], map[int]error{}, func(i int, r service.Receipt, err error) {
		w.done(w.index[from+i], r, err)
	})
}

func (w *waitingCommands) Reject(i int, err error) {
	if errors.Is(err, engine.ErrBusy) {
		w.p.metrics.full.Inc()
	}
	w.p.metrics.CountFailure(err)
	w.done(w.index[i], service.Receipt{}, err)
}

func (w *waitingCommands) IsFutile() bool {
	p, l := w.p, w.p.life()
	return p.follows.Load() || p.stopping.Load() || p.departure.leaving.Load() > 0 || l.Halt() != nil || l.MustStandAside() || p.isDistrusted()
}

// ask passes the queries to the machine when that has time for them.
func (b *readBatch) ask() {
	turns.NoteUse(b.g.cfg.Neighbours)
	if v := b.g.a.valves.queries; v.Pass(b.ctx, len(b.reads)) {
		b.askNow()
	} else {
		v.Wait(b.ctx, waitingReads{b})
	}
}

// waitingReads implements admission.Batch.
type waitingReads struct{ *readBatch }

func (w waitingReads) Len() int { return len(w.reads) }

func (w waitingReads) Describe(i int) admission.Request {
	return admission.Request{Client: w.reads[i].Client, Bytes: len(w.reads[i].Data)}
}

// Keep has nothing to do, because a caller leaves its query alone until it has the answer.
func (w waitingReads) Keep(int) {}

func (w waitingReads) Start(from, to int) {
	part := &readBatch{g: w.g, ctx: w.ctx, reads: w.reads[from:to], done: func(i int, a service.Answer, err error) { w.done(from+i, a, err) }}
	part.askNow()
}

func (w waitingReads) Reject(i int, err error) { w.done(i, service.Answer{}, err) }

func (w waitingReads) IsFutile() bool { return w.g.closing.Load() || !w.g.a.life().IsServing() }
