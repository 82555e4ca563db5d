package peer

import (
	"bytes"
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"go.uber.org/goleak"
	"google.golang.org/grpc"
)

// laneRig has a lane: the stream on which a node forwards commands to the peer service of another
// node. The test decides this service's answers.
type laneRig struct {
	peerpb.UnimplementedPeerServer
	t       testing.TB
	peers   *Pool
	got     chan *peerpb.Op
	answers chan *peerpb.Outcome
	cut     chan struct{} // closing it breaks the stream
	server  *Server

	mu      sync.Mutex
	refused bool
	conns   chan net.Conn
}

type laneConn struct{ net.Conn }

func (laneConn) From() engine.NodeID { return node(1) }

func (r *laneRig) Dial(context.Context, engine.NodeID, engine.Plane, engine.GroupIdentity) (net.Conn, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.refused {
		return nil, errors.New("nobody is there")
	}
	here, there := net.Pipe()
	r.conns <- there
	return here, nil
}

func (r *laneRig) Listen(engine.Plane, engine.GroupIdentity) (engine.PeerListener, error) {
	return r, nil
}
func (r *laneRig) Accept() (engine.PeerConn, error) {
	c, ok := <-r.conns
	if !ok {
		return nil, net.ErrClosed
	}
	return laneConn{c}, nil
}

func (r *laneRig) Close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.refused {
		r.refused = true
		close(r.conns)
	}
	return nil
}

func (r *laneRig) Propose(stream grpc.BidiStreamingServer[peerpb.Ops, peerpb.Outcomes]) error {
	go func() {
		for {
			m, err := stream.Recv()
			if err != nil {
				return
			}
			for _, op := range m.Ops {
				r.got <- op
			}
		}
	}()
	for {
		select {
		case a := <-r.answers:
			if err := stream.Send(&peerpb.Outcomes{Outcomes: []*peerpb.Outcome{a}}); err != nil {
				return err
			}
		case <-r.cut:
			return errors.New("cut")
		case <-stream.Context().Done():
			return nil
		}
	}
}

func newLaneRig(t *testing.T, limits Limits) *laneRig {
	return newRig(t, limits, func(r *laneRig) peerpb.PeerServer { return r })
}

func newRig(t testing.TB, limits Limits, service func(*laneRig) peerpb.PeerServer) *laneRig {
	before := goleak.IgnoreCurrent()
	r := &laneRig{
		t: t, got: make(chan *peerpb.Op, 64), answers: make(chan *peerpb.Outcome, 64),
		cut: make(chan struct{}), conns: make(chan net.Conn, 16),
	}
	r.peers = NewPool(r, limits)
	var err error
	if r.server, err = Serve(r, service(r), nil); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		r.peers.Close()
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		r.server.Stop(ctx)
		goleak.VerifyNone(t, before)
	})
	return r
}

type laneAnswer struct {
	i   int
	r   service.Receipt
	err error
}

// submit sends commands and returns a channel with their results.
func (r *laneRig) submit(ctx context.Context, cs ...service.Command) <-chan laneAnswer {
	r.t.Helper()
	p, err := r.peers.Get(node(2))
	if err != nil {
		r.t.Fatal(err)
	}
	out := make(chan laneAnswer, len(cs))
	p.Lane.Submit(ctx, engine.UUID{7}, cs, nil, func(i int, rec service.Receipt, err error) { out <- laneAnswer{i, rec, err} })
	return out
}

func node(n byte) engine.NodeID { return engine.NodeID(engine.UUID{n}.String()) }

func command(s string) service.Command { return service.Command{Data: []byte(s)} }

func TestLaneMatchesAnswersToCommands(t *testing.T) {
	r := newLaneRig(t, Limits{Ops: 10, Bytes: 1000})
	sess := service.Session{ID: service.SessionID{9}, Seq: 3, AckedBelow: 2}
	out := r.submit(context.Background(), service.Command{Data: []byte("a"), Session: sess}, command("b"))
	a, b := <-r.got, <-r.got
	if string(a.Data) != "a" || !bytes.Equal(a.Session, sess.ID[:]) || a.Seq != 3 || a.AckedBelow != 2 || string(b.Data) != "b" || b.Session != nil {
		t.Fatalf("%v, %v", a, b)
	}
	history := engine.UUID{8}
	r.answers <- &peerpb.Outcome{Ref: b.Ref, Number: 5, Value: []byte("vb"), AppError: "no", Duplicate: true, History: history[:]}
	r.answers <- &peerpb.Outcome{Ref: a.Ref, Error: ErrorToWire(&engine.Error{Code: engine.CodeNotLeader, Happened: engine.No, Leader: node(3), LeaderAddr: "x", Index: 4})}
	r.answers <- &peerpb.Outcome{Ref: a.Ref} // a second answer is ignored
	got := <-out
	if want := (service.Receipt{Token: service.Token{History: history, Number: 5}, Value: []byte("vb"), Err: "no", Duplicate: true}); got.i != 1 || got.err != nil ||
		got.r.Token != want.Token || string(got.r.Value) != "vb" || got.r.Err != "no" || !got.r.Duplicate {
		t.Fatalf("%+v", got)
	}
	got = <-out
	var e *engine.Error
	if got.i != 0 || !errors.As(got.err, &e) || *e != (engine.Error{Code: engine.CodeNotLeader, Leader: node(3), LeaderAddr: "x", Index: 4}) {
		t.Fatalf("%+v", got)
	}
}

func TestLaneReportsMaybeForSentCommands(t *testing.T) {
	r := newLaneRig(t, Limits{Ops: 10, Bytes: 1000})
	out := r.submit(context.Background(), command("a"))
	<-r.got
	close(r.cut)
	if got := <-out; !errors.Is(got.err, engine.ErrMaybe) || engine.HappenedOf(got.err) != engine.Maybe {
		t.Fatalf("%+v", got)
	}
}

func TestLaneReportsNoForUnsentCommands(t *testing.T) {
	r := newLaneRig(t, Limits{Ops: 10, Bytes: 1000})
	r.mu.Lock()
	r.refused = true
	r.mu.Unlock()
	r.peers.NameOf = func(engine.NodeID) string { return "east-1" }
	t.Cleanup(func() { close(r.conns) })
	out := r.submit(context.Background(), command("a"))
	got := <-out
	if !strings.Contains(got.err.Error(), "node east-1 cannot be reached") {
		t.Errorf("the node has no name in %q", got.err)
	}
	if engine.HappenedOf(got.err) != engine.No || !IsUnreachable(got.err) || !strings.Contains(got.err.Error(), "nobody is there") {
		t.Fatalf("%+v", got)
	}
}

// TestLaneStopsWaitingForAFormerLeader: operations that wait for a silent node fail as
// soon as another node leads, and not before.
func TestLaneStopsWaitingForAFormerLeader(t *testing.T) {
	r := newLaneRig(t, Limits{Ops: 10, Bytes: 1000})
	var leader atomic.Value
	leader.Store(node(2))
	asked := make(chan struct{}, 100)
	r.peers.Leads = func(engine.UUID) engine.NodeID { asked <- struct{}{}; return leader.Load().(engine.NodeID) }
	out := r.submit(context.Background(), command("a"))
	<-r.got
	<-asked
	<-asked // a second check has begun, so the first one has ended, without failing a command
	select {
	case got := <-out:
		t.Fatalf("while the node leads: %+v", got)
	default:
	}
	leader.Store(node(3))
	if got := <-out; engine.HappenedOf(got.err) != engine.Maybe {
		t.Fatalf("%+v", got)
	}
}

func TestLaneIsBounded(t *testing.T) {
	r := newLaneRig(t, Limits{Ops: 3, Bytes: 10})
	out := r.submit(context.Background(), command("a"), command("b"), command("c"), command("d"))
	if got := <-out; got.i != 3 || !errors.Is(got.err, engine.ErrBusy) {
		t.Fatalf("a fourth command, over the limit of three: %+v", got)
	}
	for range 3 {
		r.answers <- &peerpb.Outcome{Ref: (<-r.got).Ref}
		if got := <-out; got.err != nil {
			t.Fatalf("%+v", got)
		}
	}
	// The answered commands no longer count towards the limits.
	out = r.submit(context.Background(), command("12345678"), command("345"))
	if got := <-out; got.i != 1 || !errors.Is(got.err, engine.ErrBusy) {
		t.Fatalf("a command over the limit of 10 bytes: %+v", got)
	}
	r.answers <- &peerpb.Outcome{Ref: (<-r.got).Ref}
	<-out
}

func TestLaneAnswersWhenTheContextEnds(t *testing.T) {
	r := newLaneRig(t, Limits{Ops: 10, Bytes: 1000})
	ctx, cancel := context.WithCancel(context.Background())
	out := r.submit(ctx, command("a"))
	op := <-r.got
	cancel()
	if got := <-out; !errors.Is(got.err, engine.ErrMaybe) {
		t.Fatalf("a command that was sent: %+v", got)
	}
	r.answers <- &peerpb.Outcome{Ref: op.Ref} // too late: the op already has a result
	if got := <-r.submit(ctx, command("b")); !errors.Is(got.err, engine.ErrDeadline) && !errors.Is(got.err, engine.ErrMaybe) {
		t.Fatalf("%+v", got)
	}
	long, stop := context.WithTimeout(context.Background(), time.Hour)
	defer stop()
	out = r.submit(long, command("c"))
	for op = <-r.got; string(op.Data) != "c"; op = <-r.got {
	}
	if left := time.Duration(op.TimeoutNs); left <= 0 || left > time.Hour {
		t.Fatalf("the deadline was sent as %s", left)
	}
	r.answers <- &peerpb.Outcome{Ref: op.Ref}
	if got := <-out; got.err != nil {
		t.Fatalf("%+v", got)
	}
}

// TestLaneAnswersOnce: commands exceed the lane's limits just when their context ends. Each still
// gets a single result.
func TestLaneAnswersOnce(t *testing.T) {
	r := newLaneRig(t, Limits{Ops: 2, Bytes: 1000})
	p, err := r.peers.Get(node(2))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	end := make(chan struct{})
	defer close(end)
	go func() {
		for {
			select {
			case <-r.got:
			case <-end:
				return
			}
		}
	}()
	cs := make([]service.Command, 8)
	results := make([]atomic.Int32, len(cs))
	var all sync.WaitGroup
	for range 2000 {
		all.Add(len(cs))
		p.Lane.Submit(ctx, engine.UUID{7}, cs, nil, func(i int, _ service.Receipt, _ error) {
			results[i].Add(1)
			all.Done() // panics if there are too many results
		})
		all.Wait()
	}
	for i := range results {
		if n := results[i].Load(); n != 2000 {
			t.Errorf("command %d got %d results in 2000 calls", i, n)
		}
	}
}

func TestLaneAnswersAllCommandsWhenItCloses(t *testing.T) {
	r := newLaneRig(t, Limits{Ops: 10, Bytes: 1000})
	out := r.submit(context.Background(), command("a"))
	<-r.got
	r.peers.Close()
	if got := <-out; engine.HappenedOf(got.err) != engine.Maybe {
		t.Fatalf("%+v", got)
	}
	if _, err := r.peers.Get(node(3)); !errors.Is(err, engine.ErrStopped) {
		t.Fatal(err)
	}
}

func TestErrorsRoundTrip(t *testing.T) {
	for _, e := range []*engine.Error{
		{Code: engine.CodeNotLeader, Happened: engine.No, Message: "m", Leader: "l", LeaderAddr: "a"},
		{Code: engine.CodeResultGone, Happened: engine.Yes, Message: "m", Index: 7},
		{Code: engine.CodeMaybe, Happened: engine.Maybe},
	} {
		got := CallError("n", WireStatus(e), true, true)
		var back *engine.Error
		if !errors.As(got, &back) || *back != *e && e.Message != "" {
			t.Errorf("%+v became %+v", e, got)
		}
	}
	if got := errorFromWire(&peerpb.Error{Happened: 77}); got.Happened != engine.Maybe || got.Code != engine.CodeInternal {
		t.Errorf("an error with an unknown code: %+v", got)
	}
	lost := errors.New("connection reset")
	if got := CallError("n", lost, true, true); !errors.Is(got, engine.ErrMaybe) {
		t.Errorf("a change that was sent: %v", got)
	}
	if got := CallError("n", lost, true, false); !IsUnreachable(got) || engine.HappenedOf(got) != engine.No {
		t.Errorf("a change that was not sent: %v", got)
	}
	if got := CallError("n", lost, false, true); engine.HappenedOf(got) != engine.No {
		t.Errorf("a read: %v", got)
	}
}

// Submit forwards the chosen commands, and reports their results under their own indexes.
func TestLaneForwardsChosenCommands(t *testing.T) {
	r := newLaneRig(t, Limits{Ops: 1, Bytes: 1000})
	p, err := r.peers.Get(node(2))
	if err != nil {
		t.Fatal(err)
	}
	out := make(chan laneAnswer, 2)
	cs := []service.Command{command("a"), command("b"), command("c")}
	p.Lane.Submit(t.Context(), engine.UUID{7}, cs, []int{2, 0}, func(i int, rec service.Receipt, err error) { out <- laneAnswer{i, rec, err} })
	op := <-r.got
	r.answers <- &peerpb.Outcome{Ref: op.Ref, Value: op.Data}
	if a, c := <-out, <-out; a.i != 0 || !errors.Is(a.err, engine.ErrBusy) || c.i != 2 || string(c.r.Value) != "c" {
		t.Fatalf("%+v, %+v", a, c)
	}
	go func() { r.answers <- &peerpb.Outcome{Ref: (<-r.got).Ref, Number: 5} }()
	if rec, err := p.Lane.Do(t.Context(), engine.UUID{7}, command("d")); err != nil || rec.Token.Number != 5 {
		t.Fatalf("%+v, %v", rec, err)
	}
}

// A message is encoded after its command was taken from the queue. The caller may have given up by then.
func TestForwardedCommandKeepsItsBytes(t *testing.T) {
	c := laneOp{Command: service.Command{Data: []byte("given")}}
	op := c.wire(1)
	copy(c.Data, "reuse")
	if string(op.Data) != "given" {
		t.Errorf("%q would be sent", op.Data)
	}
}
