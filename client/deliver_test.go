package client

import (
	"context"
	"net"
	"sync"
	"testing"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/protocol/frames"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// A node may stop reading requests until the client has read its answers. So the client must go on
// reading answers, even while it cannot send its own next requests.
func TestAnswersAreReadWhileTheNodeReadsNothing(t *testing.T) {
	const (
		callers = 2000
		bytes   = 10 << 10 // all requests together are longer than the buffers of a connection
	)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	conn, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	far, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer far.Close()

	ctx, cancel := context.WithTimeout(t.Context(), eventually.Patience)
	defer cancel()
	defer context.AfterFunc(ctx, func() { far.Close() })()
	s := &stream{
		n: &node{c: &Client{cfg: Config{InFlightMax: callers, InFlightBytes: 2 * callers * bytes}}}, cancel: func() {},
		dead: make(chan struct{}),
	}
	s.start(framesTransport{frames.New(conn, messageBytesMax), conn}, bufferBytes)
	var all sync.WaitGroup
	for range callers {
		all.Go(func() {
			for range 2 {
				_, _ = s.do(ctx, request{read: true, data: make([]byte, bytes)}) // errors are ignored here, because answerInPairs fails if the client stops
			}
		})
	}
	p := frames.New(far, 2*messageBytes)
	for range 2 {
		if err = answerInPairs(p, callers, make([]byte, bytes)); err != nil {
			t.Error("the client has stopped reading or sending: ", err)
			break
		}
	}
	s.end(lost(context.Canceled))
	all.Wait()
	s.wait()
}

// answerInPairs reads the given number of queries, and then answers two with each message.
func answerInPairs(p *frames.Pipe, queries int, value []byte) error {
	var ids []uint64
	for len(ids) < queries {
		m := new(pb.StreamRequest)
		if err := p.Receive(m, new(pb.Error)); err != nil {
			return err
		}
		for _, r := range m.Runs {
			for _, q := range r.Reads {
				ids = append(ids, q.Id)
			}
		}
	}
	for ; len(ids) > 0; ids = ids[2:] {
		run := &pb.OutcomeRun{Outcomes: []*pb.Outcome{{Id: ids[0], Value: value}, {Id: ids[1], Value: value}}}
		if err := p.Send(&pb.StreamResponse{Runs: []*pb.OutcomeRun{run}}); err != nil {
			return err
		}
	}
	return nil
}
