package peer

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/base/flow/pipeline"
	"github.com/diarchy/diarchy/internal/node/peerpb"
)

// Limits are the largest numbers of commands, and of their bytes, that may wait to be forwarded to
// one node or wait for its answers. A longer command is accepted if it is alone.
type Limits struct{ Ops, Bytes int }

// The limits of one message with forwarded commands or reads, or with their answers.
const (
	LaneBatchOps   = 512
	LaneBatchBytes = 1 << 20
)

// lane forwards commands to one node. Each command gets exactly one result: the node's answer, "did not
// happen" if it was never sent, or "may have happened" if it was sent and no answer came.
type lane struct {
	link[laneOp, service.Receipt, peerpb.Ops, peerpb.Outcomes]
	watched   atomic.Bool // a timer will call failStale; true while there are commands
	abandoned []uint64    // for the message that pack fills
}

// laneOp is one forwarded command.
type laneOp struct {
	service.Command
	group           engine.UUID
	since, deadline time.Time // the deadline is zero for none
}

func newLane(ps *Pool, p *Peer) *lane {
	l := &lane{}
	l.link = link[laneOp, service.Receipt, peerpb.Ops, peerpb.Outcomes]{
		ps: ps, node: p.Node, open: p.Propose, pack: l.pack, unpack: l.unpack,
		lost: func(error) error {
			return engine.ErrMaybe.Because("the connection to node %s was lost before its answer: the command may have happened", p.Name())
		},
	}
	l.start(pipeline.Config[laneOp]{
		RequestsMax: ps.limits.Ops, BytesMax: ps.limits.Bytes,
		Size:   func(c *laneOp) int { return len(c.Data) },
		Cancel: func(ref uint64) { l.abandoned = append(l.abandoned, ref) },
		Expired: func(error) pipeline.Errors {
			return pipeline.Errors{
				Sent:   engine.ErrMaybe.Because("no answer from node %s in time: the command may have happened, or may yet", p.Name()),
				Unsent: engine.ErrDeadline,
			}
		},
	})
	return l
}

// Submit forwards the commands of cs with the given indexes; nil means all. It calls the
// given function once for each command, perhaps before Submit returns. The function must
// not block.
func (l *lane) Submit(ctx context.Context, group engine.UUID, cs []service.Command, indexes []int, done func(i int, r service.Receipt, err error)) {
	if indexes != nil {
		chosen := make([]service.Command, len(indexes))
		for k, i := range indexes {
			chosen[k] = cs[i]
		}
		indexes = slices.Clone(indexes)
		l.Submit(ctx, group, chosen, nil, func(k int, r service.Receipt, err error) { done(indexes[k], r, err) })
		return
	}
	now := time.Now() // read before the timer starts: failStale skips commands that are younger than staleAfter
	deadline, _ := ctx.Deadline()
	accepted, err := l.mux.Start(ctx, len(cs), func(i int) laneOp { return laneOp{cs[i], group, now, deadline} }, done)
	l.watch(staleAfter)
	if errors.Is(err, pipeline.ErrFull) {
		err = engine.ErrBusy
	}
	for i := accepted; i < len(cs); i++ {
		done(i, service.Receipt{}, err)
	}
}

// Do forwards one command and waits for its answer.
func (l *lane) Do(ctx context.Context, group engine.UUID, c service.Command) (service.Receipt, error) {
	return notify.Await(c, func(cs []service.Command, done func(int, service.Receipt, error)) {
		l.Submit(ctx, group, cs, nil, done)
	})
}

func (l *lane) pack() *peerpb.Ops {
	var ops []*peerpb.Op
	var size messageSize
	l.mux.Take(func(ref uint64, c *laneOp) bool {
		if !size.add(len(c.Data)) {
			return false
		}
		ops = append(ops, c.wire(ref))
		return true
	})
	if len(ops)+len(l.abandoned) == 0 {
		return nil
	}
	m := &peerpb.Ops{Ops: ops, Abandoned: l.abandoned}
	l.abandoned = nil
	return m
}

// wire returns a message that shares no memory with the command. It is encoded later, and by then the
// caller may have given up and reused its bytes.
func (c *laneOp) wire(ref uint64) *peerpb.Op {
	w := &struct {
		op      peerpb.Op
		group   engine.UUID // copies, because c is cleared when it has its result
		session service.SessionID
	}{group: c.group, session: c.Session.ID}
	op := &w.op
	op.Ref, op.Group, op.Data, op.Measure = ref, w.group[:], slices.Clone(c.Data), c.Measure
	if w.session != (service.SessionID{}) {
		op.Session, op.Seq, op.AckedBelow = w.session[:], c.Session.Seq, c.Session.AckedBelow
		op.Owner = uint64(c.Session.Owner)
	} else {
		op.Client = c.Client
	}
	if c.Key.Name != "" {
		op.Key, op.KeyOwner = []byte(c.Key.Name), uint64(c.Key.Owner)
	}
	if !c.deadline.IsZero() {
		op.TimeoutNs = max(1, int64(time.Until(c.deadline)))
	}
	return op
}

func (l *lane) unpack(m *peerpb.Outcomes) {
	for _, o := range m.Outcomes {
		if o.Error != nil {
			l.mux.Receive(o.Ref, service.Receipt{}, errorFromWire(o.Error))
			continue
		}
		r := service.Receipt{Value: o.Value, Err: o.AppError, Duplicate: o.Duplicate, Token: service.Token{Number: o.Number}}
		copy(r.Token.History[:], o.History)
		if d := o.StagesNs; len(d) >= 3 {
			r.Stages = service.Stages{Replicating: time.Duration(d[0]), Waiting: time.Duration(d[1]), Executing: time.Duration(d[2]), Leader: l.node}
			r.Stages.Pause = service.Pause{Cause: service.PauseCause(o.PauseCause), Took: time.Duration(o.PauseNs)}
		}
		l.mux.Receive(o.Ref, r, nil)
	}
}
