package peer

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/pipeline"
	"github.com/diarchy/diarchy/internal/node/peerpb"
)

// readStream forwards reads to one node, in batches on one stream. A call of its own for each
// read would cost several times as much CPU time.
type readStream struct {
	link[*peerpb.QueryRequest, *peerpb.QueryReply, peerpb.QueryBatch, peerpb.QueryReplies]
	batch []*peerpb.QueryRequest // the message that pack fills
}

const (
	// streamQueryBytes is the largest query on the stream. Larger ones use a call of their own, so
	// that they do not delay others.
	streamQueryBytes = 64 << 10
	// streamReads is how many reads may wait for answers on the stream. Further ones use calls of their
	// own. The reason: while twice this number of reads is unanswered, the other node receives no
	// more of them. So without the limit, reads that wait for one group's hung machine could block
	// the reads of all groups.
	streamReads = 4096
	// streamReadBytes is the same limit for the bytes of their queries.
	streamReadBytes = 16 << 20
)

// errOwnCall means that a read cannot use the stream.
var errOwnCall = errors.New("the read needs a call of its own")

func newReadStream(ps *Pool, p *Peer) *readStream {
	s := &readStream{}
	s.link = link[*peerpb.QueryRequest, *peerpb.QueryReply, peerpb.QueryBatch, peerpb.QueryReplies]{
		ps: ps, node: p.Node, open: p.Queries, pack: s.pack, unpack: s.unpack, lost: s.lost,
	}
	s.start(pipeline.Config[*peerpb.QueryRequest]{
		RequestsMax: streamReads, BytesMax: streamReadBytes,
		Size:   func(q **peerpb.QueryRequest) int { return len((*q).Data) },
		Cancel: func(ref uint64) { s.batch = append(s.batch, &peerpb.QueryRequest{Ref: ref, Cancel: true}) },
		Expired: func(error) pipeline.Errors {
			err := engine.ErrDeadline.Because("node %s did not answer in time", p.Name())
			return pipeline.Errors{Sent: err, Unsent: err}
		},
	})
	return s
}

// ask forwards a read and waits for its answer. It returns errOwnCall if the read cannot use the stream.
func (s *readStream) ask(ctx context.Context, q *peerpb.QueryRequest) (*peerpb.QueryReply, error) {
	if len(q.Data) > streamQueryBytes {
		return nil, errOwnCall
	}
	reply, err := s.mux.TryDo(ctx, q)
	if errors.Is(err, pipeline.ErrFull) {
		err = errOwnCall
	}
	return reply, err
}

func (s *readStream) pack() *peerpb.QueryBatch {
	var size messageSize
	s.mux.Take(func(ref uint64, q **peerpb.QueryRequest) bool {
		if !size.add(len((*q).Data)) {
			return false
		}
		(*q).Ref, (*q).Data = ref, slices.Clone((*q).Data) // see laneOp.wire
		s.batch = append(s.batch, *q)
		return true
	})
	if len(s.batch) == 0 {
		return nil
	}
	m := &peerpb.QueryBatch{Queries: s.batch}
	s.batch = nil
	return m
}

func (s *readStream) unpack(m *peerpb.QueryReplies) {
	for _, r := range m.Replies {
		if r.Error != nil {
			s.mux.Receive(r.Ref, nil, errorFromWire(r.Error))
		} else {
			s.mux.Receive(r.Ref, r, nil)
		}
	}
}

// lost returns the error of reads whose stream broke. Reads change nothing, so their callers may ask
// again.
func (s *readStream) lost(why error) error {
	if s.ps.ctx.Err() != nil {
		return errClosing
	}
	return CallError(s.ps.name(s.node), why, false, false)
}

// QueryGroup forwards a read. A failed read has changed nothing.
func (p *Peer) QueryGroup(ctx context.Context, group engine.UUID, q service.ReadQuery) (service.Answer, error) {
	m := &peerpb.QueryRequest{
		Group: group[:], Data: q.Data, Consistency: uint32(q.Consistency), Client: q.Client, PositionOnly: q.PositionOnly,
		AfterHistory: q.After.History[:], AfterNumber: q.After.Number, AnswerBytes: uint32(min(max(q.AnswerBytes, 0), service.CommandBytesMax)),
	}
	if deadline, ok := ctx.Deadline(); ok {
		m.TimeoutNs = max(1, int64(time.Until(deadline)))
	}
	reply, err := p.reads.ask(ctx, m)
	if errors.Is(err, errOwnCall) {
		if reply, err = p.Query(ctx, m); err != nil {
			err = p.CallError(err, false, false)
		}
	}
	if err != nil {
		return service.Answer{}, err
	}
	a := service.Answer{
		Value: reply.Value, Time: time.Unix(0, reply.TimeNs), Age: time.Duration(reply.AgeNs),
		Token: service.Token{Number: reply.Number}, Position: engine.Position(reply.Position),
	}
	copy(a.Token.History[:], reply.History)
	return a, nil
}
