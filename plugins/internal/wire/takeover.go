package wire

import (
	"context"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/plugins/fsmpb"
)

// TakeOver implements fsmpb.MachineServer.
func (s *Server) TakeOver(ctx context.Context, q *fsmpb.TakeOverRequest) (*fsmpb.TakeOverReply, error) {
	s.state.Lock()
	defer s.state.Unlock()
	step := q.GetStep()
	if s.takeOver == nil || step < fsmpb.TakeOverRequest_OFFER || step > fsmpb.TakeOverRequest_MOVE_IN {
		return &fsmpb.TakeOverReply{Failure: failureOf(fsm.ErrUnsupported)}, nil
	}
	migrated, err := s.takeOver(ctx, fsm.TakeOverRequest{Step: fsm.TakeOverStep(step), Dir: q.GetDir(), Host: q.GetHost()})
	return &fsmpb.TakeOverReply{Failure: failureOf(err), Migrated: migrated, StateBytes: s.stateBytes(err)}, nil
}

// takeOver returns the machine's TakeOver for the host; nil if it has none.
func (c *Client) takeOver(has bool) fsm.TakeOver {
	if !has {
		return nil
	}
	return func(ctx context.Context, q fsm.TakeOverRequest) (bool, error) {
		ctx, cancel := c.within(ctx)
		defer cancel()
		r, err := c.rpc.TakeOver(ctx, &fsmpb.TakeOverRequest{Step: fsmpb.TakeOverRequest_Step(q.Step), Dir: q.Dir, Host: q.Host})
		if err != nil {
			return false, c.failed(ctx, "take over", err)
		}
		if q.Step == fsm.MoveIn {
			c.size.Store(r.GetStateBytes())
		}
		return r.GetMigrated(), errorOf(r.GetFailure())
	}
}
