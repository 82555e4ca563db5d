package peer

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"google.golang.org/grpc"
)

// queryRig is a peer service. The test decides how it answers reads.
type queryRig struct {
	*laneRig
	got     chan *peerpb.QueryRequest
	replies chan *peerpb.QueryReply
}

func (r *queryRig) Queries(stream grpc.BidiStreamingServer[peerpb.QueryBatch, peerpb.QueryReplies]) error {
	go func() {
		for {
			m, err := stream.Recv()
			if err != nil {
				return
			}
			for _, q := range m.Queries {
				r.got <- q
			}
		}
	}()
	for {
		select {
		case a := <-r.replies:
			if err := stream.Send(&peerpb.QueryReplies{Replies: []*peerpb.QueryReply{a}}); err != nil {
				return err
			}
		case <-r.cut:
			return errors.New("cut")
		case <-stream.Context().Done():
			return nil
		}
	}
}

func newQueryRig(t *testing.T) *queryRig {
	r := &queryRig{got: make(chan *peerpb.QueryRequest, 64), replies: make(chan *peerpb.QueryReply, 64)}
	newRig(t, Limits{Ops: 10, Bytes: 1000}, func(l *laneRig) peerpb.PeerServer { r.laneRig = l; return r })
	return r
}

type readAnswer struct {
	a   service.Answer
	err error
}

// ask starts a read and returns a channel with its result.
func (r *laneRig) ask(ctx context.Context, q service.ReadQuery) <-chan readAnswer {
	r.t.Helper()
	p, err := r.peers.Get(node(2))
	if err != nil {
		r.t.Fatal(err)
	}
	out := make(chan readAnswer, 1)
	go func() {
		a, err := p.QueryGroup(ctx, engine.UUID{7}, q)
		out <- readAnswer{a, err}
	}()
	return out
}

func query(s string) service.ReadQuery { return service.ReadQuery{Data: []byte(s)} }

func TestForwardedReadsGetTheirOwnAnswers(t *testing.T) {
	r := newQueryRig(t)
	after := service.Token{History: engine.UUID{8}, Number: 4}
	first := r.ask(context.Background(), service.ReadQuery{Data: []byte("a"), Consistency: service.FromLeader, After: after})
	a := <-r.got
	if string(a.Data) != "a" || a.Consistency != uint32(service.FromLeader) || a.AfterNumber != 4 || a.AfterHistory[0] != 8 || a.Group[0] != 7 {
		t.Fatalf("%v", a)
	}
	second := r.ask(context.Background(), query("b"))
	b := <-r.got
	r.replies <- &peerpb.QueryReply{Ref: b.Ref, Error: ErrorToWire(&engine.Error{Code: engine.CodeNotLeader, Leader: node(3)})}
	r.replies <- &peerpb.QueryReply{Ref: b.Ref} // a second answer is ignored
	r.replies <- &peerpb.QueryReply{Ref: a.Ref, Value: []byte("va"), Number: 5, History: make([]byte, 16), TimeNs: 1, AgeNs: 2}
	if got := <-first; got.err != nil || string(got.a.Value) != "va" || got.a.Token.Number != 5 || got.a.Time.UnixNano() != 1 || got.a.Age != 2 {
		t.Fatalf("%+v", got)
	}
	var e *engine.Error
	if got := <-second; !errors.As(got.err, &e) || e.Code != engine.CodeNotLeader || e.Leader != node(3) {
		t.Fatalf("%+v", got)
	}
}

// TestForwardedReadsSurviveABrokenStream: the reads in flight fail with an error that lets the
// node ask again, and later reads use a new stream.
func TestForwardedReadsSurviveABrokenStream(t *testing.T) {
	r := newQueryRig(t)
	out := r.ask(context.Background(), query("a"))
	<-r.got
	r.cut <- struct{}{}
	if got := <-out; !IsUnreachable(got.err) || !strings.Contains(got.err.Error(), "cut") {
		t.Fatalf("%+v", got)
	}
	out = r.ask(context.Background(), query("b"))
	r.replies <- &peerpb.QueryReply{Ref: (<-r.got).Ref}
	if got := <-out; got.err != nil {
		t.Fatalf("%+v", got)
	}
}

func TestCancelledReadIsCancelledOnTheOtherNode(t *testing.T) {
	r := newQueryRig(t)
	ctx, cancel := context.WithCancel(context.Background())
	out := r.ask(ctx, query("a"))
	q := <-r.got
	cancel()
	if got := <-out; !errors.Is(got.err, engine.ErrDeadline) {
		t.Fatalf("%+v", got)
	}
	if c := <-r.got; !c.Cancel || c.Ref != q.Ref {
		t.Fatalf("%v, expected the cancellation of read %d", c, q.Ref)
	}
}

func TestReadsFailWhenTheNodeCloses(t *testing.T) {
	r := newQueryRig(t)
	out := r.ask(context.Background(), query("a"))
	<-r.got
	r.peers.Close()
	if got := <-out; got.err == nil || engine.HappenedOf(got.err) != engine.No {
		t.Fatalf("%+v", got)
	}
}

// busyNode answers a read that arrives as a call of its own. It does not answer reads that arrive
// on the stream that all reads share (readStream).
type busyNode struct{ *queryRig }

func (busyNode) Query(_ context.Context, q *peerpb.QueryRequest) (*peerpb.QueryReply, error) {
	return &peerpb.QueryReply{Value: q.Data}, nil
}

// The reads of one group wait for its hung machine. Reads of other groups must still be answered.
func TestReadsPastHungReads(t *testing.T) {
	r := &queryRig{got: make(chan *peerpb.QueryRequest, 2*streamReads), replies: make(chan *peerpb.QueryReply)}
	newRig(t, Limits{Ops: 10, Bytes: 1000}, func(l *laneRig) peerpb.PeerServer { r.laneRig = l; return busyNode{r} })
	p, err := r.peers.Get(node(2))
	if err != nil {
		t.Fatal(err)
	}
	hung := func(int) *peerpb.QueryRequest { return &peerpb.QueryRequest{} }
	if _, err := p.reads.mux.Start(t.Context(), streamReads, hung, func(int, *peerpb.QueryReply, error) {}); err != nil {
		t.Fatal("the stream refused a read before its limit: ", err)
	}
	if got := <-r.ask(t.Context(), query("a")); got.err != nil || string(got.a.Value) != "a" {
		t.Fatalf("%+v", got)
	}
}
