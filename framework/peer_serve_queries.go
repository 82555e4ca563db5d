package framework

import (
	"bytes"
	"context"
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"google.golang.org/grpc"
)

// Query implements peerpb.PeerServer.
func (s *peerService) Query(ctx context.Context, q *peerpb.QueryRequest) (*peerpb.QueryReply, error) {
	reply, err := notify.Await(q, func(qs []*peerpb.QueryRequest, done func(int, *peerpb.QueryReply, error)) { s.read(ctx, qs, done) })
	return reply, peer.WireStatus(err)
}

// read passes reads of one group to this node's replica as one batch. It does not block.
func (s *peerService) read(ctx context.Context, qs []*peerpb.QueryRequest, done func(int, *peerpb.QueryReply, error)) {
	g, err := s.group(qs[0].Group)
	queries := make([]service.ReadQuery, len(qs))
	for i, q := range qs {
		if err == nil && q.Consistency > uint32(service.Stale) {
			err = engine.ErrInvalid.Because("unknown consistency %d", q.Consistency)
		}
		queries[i] = service.ReadQuery{
			Data: q.Data, Consistency: service.Consistency(q.Consistency), After: service.Token{Number: q.AfterNumber}, AnswerBytes: int(q.AnswerBytes),
		}
		copy(queries[i].After.History[:], q.AfterHistory)
	}
	if err != nil {
		batch[*peerpb.QueryRequest, *peerpb.QueryReply]{qs, done}.fail(err)
		return
	}
	g.QueryAsync(ctx, queries, func(i int, a service.Answer, err error) {
		if err != nil {
			done(i, nil, err)
			return
		}
		done(i, &peerpb.QueryReply{
			Value: a.Value, History: a.Token.History[:], Number: a.Token.Number,
			TimeNs: a.Time.UnixNano(), AgeNs: int64(a.Age),
		}, nil)
	})
}

// Queries implements peerpb.PeerServer.
func (s *peerService) Queries(stream grpc.BidiStreamingServer[peerpb.QueryBatch, peerpb.QueryReplies]) error {
	r := &forwardedReads{s: s, ctx: stream.Context(), out: newOutbox[*peerpb.QueryReply](), running: map[uint64]*readRun{}}
	return serveBatches(s, stream, r.out, r.start,
		func(batch []*peerpb.QueryReply) *peerpb.QueryReplies { return &peerpb.QueryReplies{Replies: batch} })
}

// forwardedReads runs the reads of one stream.
type forwardedReads struct {
	s   *peerService
	ctx context.Context
	out *outbox[*peerpb.QueryReply]

	mu      sync.Mutex
	running map[uint64]*readRun // by ref
}

// readRun is the reads of one batch. Their context ends when nobody waits for any of them.
type readRun struct {
	waiting int // under forwardedReads.mu
	cancel  context.CancelFunc
}

// start starts the reads of one message. It returns false once the stream has ended.
func (r *forwardedReads) start(m *peerpb.QueryBatch) bool {
	for qs := range runs(m.Queries, func(a, b *peerpb.QueryRequest) bool {
		return !a.Cancel && !b.Cancel && a.Consistency == b.Consistency && bytes.Equal(a.Group, b.Group)
	}) {
		switch {
		case qs[0].Cancel:
			if r.end(qs[0].Ref) {
				r.out.withdraw()
			}
		case r.out.accept(len(qs)):
			r.startRun(qs)
		default:
			return false
		}
	}
	return true
}

func (r *forwardedReads) startRun(qs []*peerpb.QueryRequest) {
	ctx, cancel := context.WithCancel(r.ctx)
	run := &readRun{waiting: len(qs), cancel: cancel}
	r.mu.Lock()
	for _, q := range qs {
		r.running[q.Ref] = run
	}
	r.mu.Unlock()
	r.s.read(ctx, qs, func(i int, reply *peerpb.QueryReply, err error) { r.answer(qs[i].Ref, reply, err) })
}

func (r *forwardedReads) answer(ref uint64, reply *peerpb.QueryReply, err error) {
	if err != nil {
		reply = &peerpb.QueryReply{Error: peer.ErrorToWire(err)}
	}
	reply.Ref = ref
	if r.end(ref) { // else nobody waits for the reply
		r.out.put(reply)
	}
}

// end removes a read that is running. It returns false if the read was removed before.
func (r *forwardedReads) end(ref uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	run := r.running[ref]
	if run == nil {
		return false
	}
	delete(r.running, ref)
	if run.waiting--; run.waiting == 0 {
		run.cancel()
	}
	return true
}
