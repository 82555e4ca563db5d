package wire

import (
	"context"
	"math"

	"google.golang.org/protobuf/proto"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/plugins/fsmpb"
)

// Invariant implements fsmpb.MachineServer.
func (s *Server) Invariant(ctx context.Context, q *fsmpb.InvariantRequest) (*fsmpb.InvariantReply, error) {
	s.state.Lock()
	defer s.state.Unlock()
	if s.invariant == nil {
		return &fsmpb.InvariantReply{}, nil
	}
	return &fsmpb.InvariantReply{Broken: failureOf(s.invariant(ctx, stepOf(q)))}, nil
}

// invariant returns the machine's Invariant for the host; nil if it has none.
func (c *Client) invariant(has bool) fsm.Invariant {
	if !has {
		return nil
	}
	return func(ctx context.Context, last fsm.Step) error {
		q := requestOf(last)
		if proto.Size(q) > fsmpb.RequestBytesMax {
			q.Reset()
		}
		ctx, cancel := c.within(ctx)
		defer cancel()
		r, err := c.rpc.Invariant(ctx, q)
		if err != nil {
			return c.failed(ctx, "invariant", err)
		}
		return errorOf(r.GetBroken())
	}
}

func requestOf(s fsm.Step) *fsmpb.InvariantRequest {
	e, r := s.Entry, s.Result
	q := &fsmpb.InvariantRequest{
		Entry:  &fsmpb.Entry{Index: e.Index, Time: e.Time, Data: e.Data, Quota: e.Quota, Caller: e.Caller.ID, CallerName: []byte(e.Caller.Name)},
		Result: &fsmpb.Result{Value: r.Value, Err: []byte(r.Err), Due: r.Due},
	}
	for _, n := range s.Notices {
		q.Notices = append(q.Notices, &fsmpb.Notice{Kind: fsmpb.Notice_Kind(n.Kind), Caller: n.Caller, Call: n.Call})
	}
	for _, o := range r.Out {
		q.Outputs = append(q.Outputs, &fsmpb.Output{Call: o.Call, Topic: []byte(o.Topic), Data: o.Data, Err: []byte(o.Err)})
	}
	return q
}

func stepOf(q *fsmpb.InvariantRequest) fsm.Step {
	e, r := q.GetEntry(), q.GetResult()
	caller := fsm.Caller{ID: e.GetCaller(), Name: string(e.GetCallerName())}
	s := fsm.Step{
		Entry:  fsm.Entry{Index: e.GetIndex(), Time: e.GetTime(), Data: e.GetData(), Quota: e.GetQuota(), Caller: caller},
		Result: fsm.Result{Value: r.GetValue(), Err: string(r.GetErr()), Due: r.GetDue()},
	}
	for _, n := range q.GetNotices() {
		s.Notices = append(s.Notices, fsm.Notice{Kind: fsm.NoticeKind(min(uint32(n.GetKind()), math.MaxUint8)), Caller: n.GetCaller(), Call: n.GetCall()})
	}
	for _, o := range q.GetOutputs() {
		s.Result.Out = append(s.Result.Out, fsm.Output{Call: o.GetCall(), Topic: string(o.GetTopic()), Data: o.GetData(), Err: string(o.GetErr())})
	}
	return s
}
