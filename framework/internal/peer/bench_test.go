package peer

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"google.golang.org/grpc"
)

// instantNode answers each message at once.
type instantNode struct{ *laneRig }

func answerEach[In, Out any](stream grpc.BidiStreamingServer[In, Out], answer func(*In, *Out)) error {
	for {
		m, err := stream.Recv()
		if err != nil {
			return err
		}
		out := new(Out)
		answer(m, out)
		if err := stream.Send(out); err != nil {
			return err
		}
	}
}

func (instantNode) Propose(stream grpc.BidiStreamingServer[peerpb.Ops, peerpb.Outcomes]) error {
	return answerEach(stream, func(m *peerpb.Ops, out *peerpb.Outcomes) {
		for _, op := range m.Ops {
			out.Outcomes = append(out.Outcomes, &peerpb.Outcome{Ref: op.Ref})
		}
	})
}

func (instantNode) Queries(stream grpc.BidiStreamingServer[peerpb.QueryBatch, peerpb.QueryReplies]) error {
	return answerEach(stream, func(m *peerpb.QueryBatch, out *peerpb.QueryReplies) {
		for _, q := range m.Queries {
			out.Replies = append(out.Replies, &peerpb.QueryReply{Ref: q.Ref})
		}
	})
}

// BenchmarkForward measures callers that each forward 256 bytes and wait for the answer.
func BenchmarkForward(b *testing.B) {
	r := newRig(b, Limits{Ops: 1 << 10, Bytes: 1 << 20}, func(l *laneRig) peerpb.PeerServer { return instantNode{l} })
	p, err := r.peers.Get(node(2))
	if err != nil {
		b.Fatal(err)
	}
	data := make([]byte, 256)
	for kind, call := range map[string]func(context.Context) error{
		"command": func(ctx context.Context) error {
			_, err := p.Lane.Do(ctx, engine.UUID{7}, service.Command{Data: data})
			return err
		},
		"read": func(ctx context.Context) error {
			_, err := p.QueryGroup(ctx, engine.UUID{7}, service.ReadQuery{Data: data})
			return err
		},
	} {
		for _, callers := range []int{1, 64} {
			b.Run(fmt.Sprintf("%s/%d", kind, callers), func(b *testing.B) {
				b.ReportAllocs()
				var all sync.WaitGroup
				for range callers {
					all.Go(func() {
						for range b.N/callers + 1 {
							if err := call(b.Context()); err != nil {
								b.Error(err)
								return
							}
						}
					})
				}
				all.Wait()
			})
		}
	}
}
