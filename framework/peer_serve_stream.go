package framework

import (
	"bytes"
	"context"
	"io"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
	"google.golang.org/grpc"
)

// Propose implements peerpb.PeerServer.
func (s *peerService) Propose(stream grpc.BidiStreamingServer[peerpb.Ops, peerpb.Outcomes]) error {
	f := newForwarded[*peerpb.Op, *peerpb.Outcome](stream.Context())
	return serveBatches(s, stream, f.out, func(m *peerpb.Ops) bool { return s.proposeAll(f, m) },
		func(batch []*peerpb.Outcome) *peerpb.Outcomes { return &peerpb.Outcomes{Outcomes: batch} })
}

type forwardedCommands = forwarded[*peerpb.Op, *peerpb.Outcome]

// proposeAll proposes the commands of one message. It returns false once the stream has ended.
func (s *peerService) proposeAll(f *forwardedCommands, m *peerpb.Ops) bool {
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

func (s *peerService) proposeRun(ctx context.Context, f *forwardedCommands, ops []*peerpb.Op) {
	fail := func(err error) {
		for _, op := range ops {
			f.answer(op.Ref, &peerpb.Outcome{Ref: op.Ref, Error: peer.ErrorToWire(err)})
		}
	}
	g, err := s.group(ops[0].Group)
	if err == nil {
		err = s.links.Refusal(engine.UUID(ops[0].Group))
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
		f.answer(out.Ref, out)
	})
}

// Tail implements peerpb.PeerServer.
func (s *peerService) Tail(q *peerpb.TailRequest, stream grpc.ServerStreamingServer[peerpb.TailBatch]) error {
	return s.with(q.Group, func(g *replica.Group) error {
		return g.TailFrom(stream.Context(), service.Token{Number: q.From}, func(e service.TailEntry) error {
			return stream.Send(&peerpb.TailBatch{Entries: []*peerpb.TailEntry{{Number: e.Number, TimeNs: e.Time.UnixNano(), Data: e.Data}}})
		})
	})
}

// Payload implements peerpb.PeerServer.
func (s *peerService) Payload(q *peerpb.PayloadRequest, stream grpc.ServerStreamingServer[peerpb.Chunk]) error {
	return s.with(q.Group, func(g *replica.Group) error {
		hash, err := wireHash(q.Hash)
		if err != nil {
			return err
		}
		r, err := g.OpenStaged(hash)
		if err != nil {
			return err
		}
		defer r.Close()
		_, err = io.CopyBuffer(peer.OnlyWriter{Writer: peer.ChunkWriter(stream.Send)}, r, make([]byte, peer.ChunkBytes))
		return err
	})
}

// Backup implements peerpb.PeerServer.
func (s *peerService) Backup(q *peerpb.BackupRequest, stream grpc.ServerStreamingServer[peerpb.Chunk]) error {
	if q.KeptAt != 0 {
		return s.sendKept(q, stream.Send)
	}
	if q.State {
		return s.sendFile(q, stream, (*replica.Group).GiveState)
	}
	return s.sendFile(q, stream, (*replica.Group).Backup)
}

// Export implements peerpb.PeerServer.
func (s *peerService) Export(q *peerpb.BackupRequest, stream grpc.ServerStreamingServer[peerpb.Chunk]) error {
	return s.sendFile(q, stream, (*replica.Group).Export)
}

func (s *peerService) sendFile(q *peerpb.BackupRequest, stream grpc.ServerStreamingServer[peerpb.Chunk], write writeFile) error {
	reply, err := replyWith(s, q.Group, func(g *replica.Group) (*peerpb.ReportReply, error) {
		if err := g.MustLead(); err != nil {
			return nil, err
		}
		return reportReply(write(g, stream.Context(), peer.ChunkWriter(stream.Send)))
	})
	if err != nil {
		return err
	}
	return stream.Send(&peerpb.Chunk{Report: reply.Report})
}

// Lend implements peerpb.PeerServer.
func (s *peerService) Lend(q *peerpb.LendRequest, stream grpc.ServerStreamingServer[peerpb.Chunk]) error {
	reply, err := replyWith(s, q.Group, func(g *replica.Group) (*peerpb.ReportReply, error) {
		want := replica.LoanRequest{After: engine.Position(q.After), Now: engine.Position(q.Now), Handover: q.Handover}
		return reportReply(g.Lend(stream.Context(), want, peer.ChunkWriter(stream.Send)))
	})
	if err != nil {
		return err
	}
	return stream.Send(&peerpb.Chunk{Report: reply.Report})
}

// Restore implements peerpb.PeerServer.
func (s *peerService) Restore(stream grpc.ClientStreamingServer[peerpb.Chunk, peerpb.ReportReply]) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	reply, err := replyWith(s, first.Group, func(g *replica.Group) (*peerpb.ReportReply, error) {
		id, r := engine.UUID(first.Group), &peer.ChunkReader{Next: stream.Recv, Rest: first.Data}
		if id == s.identity.systemID() { // only nodes of earlier releases forward this request
			return reportReply(s.restoreCatalogue(stream.Context(), r, service.RestoreOptions{}))
		}
		return reportReply(s.coordinator.restore(stream.Context(), id, g, r, service.RestoreOptions{OnlyEmpty: first.OnlyEmpty, AnyVersion: first.AnyVersion}))
	})
	if err != nil {
		return err
	}
	return stream.SendAndClose(reply)
}
