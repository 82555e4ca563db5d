package inbound

import (
	"context"
	"io"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"github.com/diarchy/diarchy/internal/node/replica"
	"google.golang.org/grpc"
)

// Payload implements peerpb.PeerServer.
func (s *Server) Payload(q *peerpb.PayloadRequest, stream grpc.ServerStreamingServer[peerpb.Chunk]) error {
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
func (s *Server) Backup(q *peerpb.BackupRequest, stream grpc.ServerStreamingServer[peerpb.Chunk]) error {
	if q.KeptAt != 0 {
		return s.sendKept(q, stream.Send)
	}
	if q.State {
		return s.sendFile(q, stream, (*replica.Group).GiveState)
	}
	return s.sendFile(q, stream, (*replica.Group).Backup)
}

// Export implements peerpb.PeerServer.
func (s *Server) Export(q *peerpb.BackupRequest, stream grpc.ServerStreamingServer[peerpb.Chunk]) error {
	return s.sendFile(q, stream, (*replica.Group).Export)
}

func (s *Server) sendFile(q *peerpb.BackupRequest, stream grpc.ServerStreamingServer[peerpb.Chunk], write WriteFile) error {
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
func (s *Server) Lend(q *peerpb.LendRequest, stream grpc.ServerStreamingServer[peerpb.Chunk]) error {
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
func (s *Server) Restore(stream grpc.ClientStreamingServer[peerpb.Chunk, peerpb.ReportReply]) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	reply, err := replyWith(s, first.Group, func(g *replica.Group) (*peerpb.ReportReply, error) {
		id, r := engine.UUID(first.Group), &peer.ChunkReader{Next: stream.Recv, Rest: first.Data}
		if id == s.cfg.Identity.SystemID() {
			return nil, engine.ErrInvalid.Because("a restore of the system group is not forwarded: it would replace the catalogue")
		}
		o := service.RestoreOptions{OnlyEmpty: first.OnlyEmpty, AnyVersion: first.AnyVersion, FromGroup: first.FromGroup, AcceptLoss: first.AcceptLoss}
		return reportReply(s.cfg.Rollout.Restore(stream.Context(), id, g, r, o))
	})
	if err != nil {
		return err
	}
	return stream.SendAndClose(reply)
}

// A WriteFile makes a backup or an export of a replica. A FetchFile gets it from another node.
type (
	WriteFile func(*replica.Group, context.Context, io.Writer) (service.SnapshotReport, error)
	FetchFile func(*peer.Peer, context.Context, *peerpb.BackupRequest, *peer.ArchiveWriter) (service.SnapshotReport, error)
)

// TryBackup implements peerpb.PeerServer.
func (s *Server) TryBackup(stream grpc.ClientStreamingServer[peerpb.TrialChunk, peerpb.TrialOutcome]) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	archive := &peer.ChunkReader{Next: func() (*peerpb.Chunk, error) {
		next, err := stream.Recv()
		return &peerpb.Chunk{Data: next.GetData()}, err
	}}
	failure, err := replyWith(s, first.Group, func(g *replica.Group) (string, error) {
		return g.TrySizedBackup(stream.Context(), archive, first.Size)
	})
	if err != nil {
		return err
	}
	return stream.SendAndClose(&peerpb.TrialOutcome{Failure: failure})
}

// sendKept serves a request for a kept state. Any member may.
func (s *Server) sendKept(q *peerpb.BackupRequest, send func(*peerpb.Chunk) error) error {
	return s.with(q.Group, func(g *replica.Group) error {
		f, err := g.OpenKept(engine.Position(q.KeptAt))
		if err != nil {
			return err
		}
		defer f.Close()
		if _, err := io.CopyBuffer(peer.OnlyWriter{Writer: peer.ChunkWriter(send)}, f, make([]byte, peer.ChunkBytes)); err != nil {
			return err
		}
		return send(&peerpb.Chunk{Report: []byte("{}")})
	})
}

// TryStaged implements peerpb.PeerServer.
func (s *Server) TryStaged(ctx context.Context, q *peerpb.TryStagedRequest) (*peerpb.Empty, error) {
	return &peerpb.Empty{}, s.with(q.Group, func(g *replica.Group) error {
		hash, err := wireHash(q.Hash)
		if err != nil {
			return err
		}
		return g.TryStaged(ctx, hash, q.Machine, q.Suspend)
	})
}

// Stage implements peerpb.PeerServer: the caller has a backup, which this node fetches.
func (s *Server) Stage(ctx context.Context, q *peerpb.StageRequest) (*peerpb.Empty, error) {
	return &peerpb.Empty{}, s.with(q.Group, func(g *replica.Group) error {
		hash, err := wireHash(q.Hash)
		if err != nil {
			return err
		}
		from, err := callerOf(ctx)
		if err != nil {
			return err
		}
		stage := g.StagePayload
		if q.Machine != "" {
			if err := s.admitOnMember(ctx, engine.UUID(q.Group), q.Machine); err != nil {
				return err
			}
			stage = g.StageReverted
		}
		r, err := s.cfg.Others.FetchPayload(ctx, engine.UUID(q.Group), from, hash)
		if err != nil {
			return err
		}
		defer r.Close()
		return stage(ctx, hash, r)
	})
}

func wireHash(b []byte) (h [32]byte, err error) {
	if len(b) != len(h) {
		return h, engine.ErrInvalid.Because("a hash of %d bytes", len(b))
	}
	return [32]byte(b), nil
}
