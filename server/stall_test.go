package server

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/protocol/frames"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
)

// The stall timer of a request may fire just after the handler has returned. By then
// net/http may reuse the request's objects, so the timer must not touch them.
func TestStallTimerAfterTheRequest(t *testing.T) {
	s, err := New(Config{Service: servertest.New(t, 1).Node(0)})
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan *stallWriter, 1)
	hs := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		sw, _ := s.guardStalls(w, r, true)
		defer func() { ended <- sw }()
		defer sw.finish()
		sw.WriteHeader(http.StatusNoContent)
	}))
	p := new(http.Protocols)
	p.SetUnencryptedHTTP2(true)
	hs.Config.Protocols = p
	hs.Start()
	defer hs.Close()
	tr := &http.Transport{Protocols: p}
	defer tr.CloseIdleConnections()
	resp, err := (&http.Client{Transport: tr, Timeout: eventually.Patience}).Get(hs.URL)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	sw := <-ended
	// When a second request on the same connection is answered, the first handler has
	// certainly returned and its objects are gone.
	if resp, err = (&http.Client{Transport: tr, Timeout: eventually.Patience}).Get(hs.URL); err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	sw.cut()
	if sw.interrupt() {
		t.Error("interrupt succeeded on a finished request")
	}
	if err := s.Close(t.Context()); err != nil {
		t.Error(err)
	}
}

// slowly reads like a client with a poor network.
type slowly struct {
	net.Conn
	pause time.Duration
}

func (s slowly) Read(b []byte) (int, error) {
	time.Sleep(s.pause)
	return s.Conn.Read(b[:min(len(b), 64<<10)])
}

// oneConn is a listener that accepts one connection.
type oneConn struct {
	conn   chan net.Conn
	closed chan struct{}
}

func (l oneConn) Accept() (net.Conn, error) {
	select {
	case c := <-l.conn:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l oneConn) Close() error { close(l.closed); return nil }
func (oneConn) Addr() net.Addr { return &net.TCPAddr{} }

// The same as TestLongAnswerOverASlowNetwork, for clients of the gRPC method Stream.
func TestLongAnswerOverSlowHTTP(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := New(Config{Service: servertest.New(t, 1).Node(0), StallTimeout: 2 * time.Second})
		if err != nil {
			t.Fatal(err)
		}
		here, there := net.Pipe()
		l := oneConn{make(chan net.Conn, 1), make(chan struct{})}
		l.conn <- here
		served := make(chan error, 1)
		go func() { served <- s.Serve(l) }()
		p := new(http.Protocols)
		p.SetUnencryptedHTTP2(true)
		tr := &http.Transport{Protocols: p, DialContext: func(context.Context, string, string) (net.Conn, error) {
			return slowly{there, 20 * time.Millisecond}, nil // this pause is for each HTTP/2 frame of 16 KiB
		}}
		defer tr.CloseIdleConnections()
		stream, err := pb.NewDiarchyClient(&http.Client{Transport: tr}, "http://localhost", connect.WithGRPC()).Stream(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, r := range []*pb.Run{
			{Proposals: []*pb.Proposal{{Data: kv.Put("k", make([]byte, 1_000_000), 0)}}},
			{Reads: []*pb.Read{{Data: kv.GetQuery("k")}}},
		} {
			r.Group = servertest.GroupName
			if err := stream.Send(&pb.StreamRequest{Runs: []*pb.Run{r}}); err != nil {
				t.Fatal(err)
			}
			if answer, err := stream.Receive(); err != nil || answer.Runs[0].Outcomes[0].Failure != nil {
				t.Fatal(answer, err)
			}
		}
		if err := errors.Join(stream.CloseRequest(), stream.CloseResponse(), s.Close(t.Context()), <-served); err != nil {
			t.Error(err)
		}
	})
}

// A client that takes longer than StallTimeout to read one long answer is not disconnected while
// it reads.
func TestLongAnswerOverASlowNetwork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := New(Config{Service: servertest.New(t, 1).Node(0), StallTimeout: 500 * time.Millisecond})
		if err != nil {
			t.Fatal(err)
		}
		here, there := net.Pipe()
		served := make(chan error, 1)
		go func() {
			served <- s.serveBatches(s.newTab(nil, "").in(t.Context()), sender{caller: everybody, most: admin}, newFramesPipe(s, here))
		}()
		client := frames.New(slowly{there, 50 * time.Millisecond}, 1<<30)
		for _, r := range []*pb.Run{
			{Proposals: []*pb.Proposal{{Data: kv.Put("k", make([]byte, 1_000_000), 0)}}},
			{Reads: []*pb.Read{{Data: kv.GetQuery("k")}}},
		} {
			r.Group = servertest.GroupName
			if err := client.Send(&pb.StreamRequest{Runs: []*pb.Run{r}}); err != nil {
				t.Fatal(err)
			}
			answer := &pb.StreamResponse{}
			for len(answer.Runs) == 0 { // empty answers only tell that the node is alive
				if err := client.Receive(answer, answer); err != nil {
					t.Fatal(err)
				}
			}
			if f := answer.Runs[0].Outcomes[0].Failure; f != nil {
				t.Fatal(f)
			}
		}
		there.Close()
		<-served
		if err := s.Close(t.Context()); err != nil {
			t.Error(err)
		}
	})
}
