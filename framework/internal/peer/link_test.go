package peer

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"google.golang.org/grpc"
)

// stuckStream takes one message, and then blocks in Send until it is cut.
type stuckStream struct {
	grpc.ClientStream
	ctx  context.Context
	cut  context.CancelFunc
	sent chan *peerpb.Ops
}

func (s *stuckStream) Send(m *peerpb.Ops) error {
	s.sent <- m
	<-s.ctx.Done()
	return io.EOF
}

func (s *stuckStream) Recv() (*peerpb.Outcomes, error) {
	<-s.ctx.Done()
	return nil, s.ctx.Err()
}

// stuckNode opens such streams.
type stuckNode struct {
	peerpb.PeerClient
	streams chan *stuckStream
}

func (n stuckNode) Propose(ctx context.Context, _ ...grpc.CallOption) (grpc.BidiStreamingClient[peerpb.Ops, peerpb.Outcomes], error) {
	s := &stuckStream{sent: make(chan *peerpb.Ops, 1)}
	s.ctx, s.cut = context.WithCancel(ctx)
	n.streams <- s
	return s, nil
}

// When a stream breaks, only the commands of its messages fail. The others go on the next stream, in
// messages within the limits. When the pool closes, those that are still queued did not happen.
func TestQueuedCommandsOutliveTheirStream(t *testing.T) {
	ps := NewPool(nil, Limits{Ops: 2 * LaneBatchOps, Bytes: 4 * LaneBatchBytes})
	defer ps.Close()
	far := stuckNode{streams: make(chan *stuckStream, 3)}
	l := newLane(ps, &Peer{Node: node(2), PeerClient: far})
	cs := make([]service.Command, LaneBatchOps+2)
	cs[LaneBatchOps].Data, cs[LaneBatchOps+1].Data = make([]byte, LaneBatchBytes), []byte("a")
	errs := make([]error, len(cs))
	l.Submit(context.Background(), engine.UUID{7}, cs, nil, func(i int, _ service.Receipt, err error) { errs[i] = err })

	first := <-far.streams
	if m := <-first.sent; len(m.Ops) != LaneBatchOps {
		t.Fatalf("%d commands in the first message", len(m.Ops))
	}
	first.cut()
	if m := <-(<-far.streams).sent; len(m.Ops) != 1 {
		t.Fatalf("%d commands in the second message", len(m.Ops))
	}
	if !errors.Is(errs[0], engine.ErrMaybe) || errs[LaneBatchOps] != nil {
		t.Fatalf("a command that was sent: %v; one that was queued: %v", errs[0], errs[LaneBatchOps])
	}
	ps.Close()
	if !errors.Is(errs[LaneBatchOps], engine.ErrMaybe) || !errors.Is(errs[LaneBatchOps+1], engine.ErrStopped) {
		t.Fatalf("at the end, a command that was sent: %v; one that was queued: %v", errs[LaneBatchOps], errs[LaneBatchOps+1])
	}
}

// openStream takes any message, and never answers.
type openStream struct{ stuckStream }

func (*openStream) Send(*peerpb.Ops) error { return nil }

type silentNode struct {
	peerpb.PeerClient
	streams chan context.Context
}

func (n silentNode) Propose(ctx context.Context, _ ...grpc.CallOption) (grpc.BidiStreamingClient[peerpb.Ops, peerpb.Outcomes], error) {
	n.streams <- ctx
	return &openStream{stuckStream{ctx: ctx}}, nil
}

func TestStreamClosesOnlyWhenIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ps := NewPool(nil, Limits{Ops: 10, Bytes: 1000})
		defer ps.Close()
		far := silentNode{streams: make(chan context.Context, 1)}
		l := newLane(ps, &Peer{Node: node(2), PeerClient: far})
		for range 2 {
			ctx, giveUp := context.WithCancel(t.Context())
			l.Submit(ctx, engine.UUID{7}, make([]service.Command, 1), nil, func(int, service.Receipt, error) {})
			stream := <-far.streams
			if time.Sleep(4 * idleAfter); stream.Err() != nil {
				t.Error("a stream with an open request was closed")
			}
			giveUp()
			if time.Sleep(4 * idleAfter); stream.Err() == nil {
				t.Fatal("an idle stream is still open")
			}
		}
	})
}
