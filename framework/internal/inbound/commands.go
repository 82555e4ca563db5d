package inbound

import (
	"bytes"
	"context"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"github.com/diarchy/diarchy/internal/node/replica"
	"google.golang.org/grpc"
)

// GiveUp implements peerpb.PeerServer.
func (s *Server) GiveUp(ctx context.Context, r *peerpb.CallsRequest) (*peerpb.CallsReply, error) {
	return replyWith(s, r.Group, func(g *replica.Group) (*peerpb.CallsReply, error) {
		end, err := g.GiveUp(ctx, peer.CallsFromWire(r))
		return peer.CallEndsToWire(end), err
	})
}

// KeepAlive implements peerpb.PeerServer.
func (s *Server) KeepAlive(ctx context.Context, r *peerpb.SessionRequest) (*peerpb.Empty, error) {
	var id service.SessionID
	copy(id[:], r.Id)
	return &peerpb.Empty{}, s.with(r.Group, func(g *replica.Group) error { return g.KeepAlive(ctx, id, service.Owner(r.Owner)) })
}

// Session implements peerpb.PeerServer.
func (s *Server) Session(ctx context.Context, q *peerpb.SessionRequest) (*peerpb.Empty, error) {
	return &peerpb.Empty{}, s.with(q.Group, func(g *replica.Group) error {
		if len(q.Id) != len(service.SessionID{}) {
			return engine.ErrInvalid.Because("a session id has 16 bytes, not %d", len(q.Id))
		}
		id, owner := service.SessionID(q.Id), service.Owner(q.Owner)
		if q.Close {
			return g.CloseSessionAs(ctx, id, owner)
		}
		return g.OpenSession(ctx, id, service.SessionOptions{Ordered: q.Ordered, Owner: owner, Timeout: time.Duration(q.TimeoutNs), Name: string(q.Name)})
	})
}

// Propose implements peerpb.PeerServer.
func (s *Server) Propose(stream grpc.BidiStreamingServer[peerpb.Ops, peerpb.Outcomes]) error {
	f := newForwarded[*peerpb.Op, *peerpb.Outcome](stream.Context())
	return serveBatches(s, stream, f.out, func(m *peerpb.Ops) bool { return s.proposeAll(f, m) },
		func(batch []*peerpb.Outcome) *peerpb.Outcomes { return &peerpb.Outcomes{Outcomes: batch} })
}

type forwardedCommands = forwarded[*peerpb.Op, *peerpb.Outcome]

// proposeAll proposes the commands of one message. It returns false once the stream has ended.
func (s *Server) proposeAll(f *forwardedCommands, m *peerpb.Ops) bool {
	for _, ref := range m.Abandoned {
		f.abandon(ref)
	}
	for ops := range runs(m.Ops, func(a, b *peerpb.Op) bool { return mayShareRun(a, b) && bytes.Equal(a.Session, b.Session) }) {
		ctx, ok := f.begin(ops)
		if !ok {
			return false
		}
		s.proposeRun(ctx, f, ops)
	}
	return true
}

func (s *Server) proposeRun(ctx context.Context, f *forwardedCommands, ops []*peerpb.Op) {
	fail := func(err error) {
		for _, op := range ops {
			f.respond(op.Ref, &peerpb.Outcome{Ref: op.Ref, Error: peer.ErrorToWire(err)})
		}
	}
	g, err := s.group(ops[0].Group)
	if err == nil {
		err = s.cfg.Links.Refusal(engine.UUID(ops[0].Group))
	}
	if err != nil {
		fail(err)
		return
	}
	cs := make([]service.Command, len(ops))
	for i, op := range ops {
		cs[i].Data, cs[i].Measure, cs[i].Client = op.Data, op.Measure, op.Client
		cs[i].Key = service.IdempotencyKey{Name: string(op.Key), Owner: service.Owner(op.KeyOwner)}
		if len(op.Session) == len(service.SessionID{}) {
			cs[i].Session = service.Session{ID: service.SessionID(op.Session), Seq: op.Seq, AckedBelow: op.AckedBelow, Owner: service.Owner(op.Owner)}
		} else if len(op.Session) != 0 {
			fail(engine.ErrInvalid.Because("a session id has 16 bytes, not %d", len(op.Session)))
			return
		}
	}
	g.ProposeAsync(ctx, cs, func(i int, r service.Receipt, err error) {
		out := &peerpb.Outcome{Ref: ops[i].Ref}
		if err != nil {
			out.Error = peer.ErrorToWire(err)
		} else {
			out.History, out.Number, out.Value = r.Token.History[:], r.Token.Number, r.Value
			out.AppError, out.Duplicate = service.ValidText(r.Err), r.Duplicate
			if cs[i].Measure {
				out.StagesNs = []int64{int64(r.Stages.Replicating), int64(r.Stages.Waiting), int64(r.Stages.Executing)}
				pause := g.PauseWithin(r.Stages.Replicating + r.Stages.Waiting + r.Stages.Executing)
				out.PauseCause, out.PauseNs = string(pause.Cause), int64(pause.Took)
			}
		}
		f.respond(out.Ref, out)
	})
}
