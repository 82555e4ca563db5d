package inbound

import (
	"context"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/internal/router"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"google.golang.org/grpc"
)

// Query implements peerpb.PeerServer.
func (s *Server) Query(ctx context.Context, q *peerpb.QueryRequest) (*peerpb.QueryReply, error) {
	reply, err := notify.Await(q, func(qs []*peerpb.QueryRequest, done func(int, *peerpb.QueryReply, error)) { s.read(ctx, qs, done) })
	return reply, peer.WireStatus(err)
}

// read passes reads of one group to this node's replica as one batch. It does not block.
func (s *Server) read(ctx context.Context, qs []*peerpb.QueryRequest, done func(int, *peerpb.QueryReply, error)) {
	g, err := s.group(qs[0].Group)
	queries := make([]service.ReadQuery, len(qs))
	for i, q := range qs {
		if err == nil && q.Consistency > uint32(service.Stale) {
			err = engine.ErrInvalid.Because("unknown consistency %d", q.Consistency)
		}
		queries[i] = service.ReadQuery{
			Data: q.Data, Consistency: service.Consistency(q.Consistency), After: service.Token{Number: q.AfterNumber}, AnswerBytes: int(q.AnswerBytes),
			Client: q.Client, PositionOnly: q.PositionOnly,
		}
		copy(queries[i].After.History[:], q.AfterHistory)
	}
	if err != nil {
		router.Batch[*peerpb.QueryRequest, *peerpb.QueryReply]{Requests: qs, Done: done}.Fail(err)
		return
	}
	g.QueryAsync(ctx, queries, func(i int, a service.Answer, err error) {
		if err != nil {
			done(i, nil, err)
			return
		}
		done(i, &peerpb.QueryReply{
			Value: a.Value, History: a.Token.History[:], Number: a.Token.Number,
			TimeNs: a.Time.UnixNano(), AgeNs: int64(a.Age), Position: uint64(a.Position),
		}, nil)
	})
}

// Queries implements peerpb.PeerServer.
func (s *Server) Queries(stream grpc.BidiStreamingServer[peerpb.QueryBatch, peerpb.QueryReplies]) error {
	f := newForwarded[*peerpb.QueryRequest, *peerpb.QueryReply](stream.Context())
	return serveBatches(s, stream, f.out, func(m *peerpb.QueryBatch) bool { return s.readAll(f, m) },
		func(batch []*peerpb.QueryReply) *peerpb.QueryReplies { return &peerpb.QueryReplies{Replies: batch} })
}

type forwardedReads = forwarded[*peerpb.QueryRequest, *peerpb.QueryReply]

// readAll starts the reads of one message. It returns false once the stream has ended.
func (s *Server) readAll(f *forwardedReads, m *peerpb.QueryBatch) bool {
	for qs := range runs(m.Queries, func(a, b *peerpb.QueryRequest) bool {
		return !a.Cancel && !b.Cancel && a.Consistency == b.Consistency && mayShareRun(a, b)
	}) {
		if qs[0].Cancel {
			f.abandon(qs[0].Ref)
			continue
		}
		ctx, ok := f.begin(qs)
		if !ok {
			return false
		}
		s.read(ctx, qs, func(i int, reply *peerpb.QueryReply, err error) {
			if err != nil {
				reply = &peerpb.QueryReply{Error: peer.ErrorToWire(err)}
			}
			reply.Ref = qs[i].Ref
			f.respond(reply.Ref, reply)
		})
	}
	return true
}
