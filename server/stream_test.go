package server_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/protocol/frames"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
	"github.com/diarchy/diarchy/server"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
)

// pipeEnd is the client's end of a Stream, over any of the transports (see overEach).
type pipeEnd interface {
	Send(*pb.StreamRequest) error
	Receive() (*pb.StreamResponse, error)
	CloseRequest() error
}

type directEnd struct{ grpc.ClientStream }

func (d directEnd) Send(m *pb.StreamRequest) error { return d.SendMsg(m) }
func (d directEnd) CloseRequest() error            { return d.CloseSend() }
func (d directEnd) Receive() (*pb.StreamResponse, error) {
	m := new(pb.StreamResponse)
	return m, d.RecvMsg(m)
}

// upgrade asks the server for a connection for commands and queries, as the Go client
// does.
func (p *port) upgrade(header string) (net.Conn, *http.Response) {
	p.t.Helper()
	conn, err := p.dial(p.t.Context(), "tcp", p.addr)
	if err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(func() { conn.Close() })
	_ = conn.SetReadDeadline(time.Now().Add(20 * time.Second))
	fmt.Fprintf(conn, "GET /v1/stream HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: diarchy-grpc\r\n%s\r\n", header)
	// Read single bytes, so that nothing after the response is consumed.
	resp, err := http.ReadResponse(bufio.NewReaderSize(oneByte{conn}, 16), nil)
	if err != nil {
		p.t.Fatal(err)
	}
	_ = conn.SetReadDeadline(time.Time{})
	return conn, resp
}

type oneByte struct{ r io.Reader }

func (o oneByte) Read(p []byte) (int, error) { return o.r.Read(p[:min(1, len(p))]) }

// open opens a Stream over one of the transports.
func (p *port) open(ctx context.Context, over string) pipeEnd {
	p.t.Helper()
	if over == "connect" {
		rpc, done := p.rpcClient(connect.WithGRPC())
		p.t.Cleanup(done)
		s, err := rpc.Stream(ctx)
		if err != nil {
			p.t.Fatal(err)
		}
		return s
	}
	header, agreed := "", ""
	if over == "frames" {
		header, agreed = "Diarchy-Frames: 1\r\n", "1"
	}
	conn, resp := p.upgrade(header)
	if resp.StatusCode != http.StatusSwitchingProtocols || resp.Header.Get("Diarchy-Frames") != agreed {
		p.t.Fatalf("upgrade: %s, %s", resp.Status, resp.Header)
	}
	if over == "frames" {
		return framesEnd{frames.New(conn, 64<<20), conn}
	}
	cc, err := grpc.NewClient("passthrough:///x", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return conn, nil }))
	if err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(func() { cc.Close() })
	s, err := cc.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, pb.DiarchyStreamProcedure)
	if err != nil {
		p.t.Fatal(err)
	}
	return directEnd{s}
}

// overEach runs a test with three kinds of clients: connect-go, and package client over grpc-go
// and over frames.
func overEach(t *testing.T, f func(t *testing.T, over string)) {
	for _, over := range []string{"connect", "grpc-go", "frames"} {
		t.Run(over, func(t *testing.T) { f(t, over) })
	}
}

// overEachInBubble is overEach for tests that use serveInBubble.
func overEachInBubble(t *testing.T, f func(t *testing.T, over string)) {
	overEach(t, func(t *testing.T, over string) { synctest.Test(t, func(t *testing.T) { f(t, over) }) })
}

// framesEnd is the client's end of a stream that uses frames.
type framesEnd struct {
	*frames.Pipe
	net.Conn
}

func (f framesEnd) Send(m *pb.StreamRequest) error { return f.Pipe.Send(m) }
func (f framesEnd) CloseRequest() error            { return f.Conn.(*net.TCPConn).CloseWrite() }
func (f framesEnd) Receive() (*pb.StreamResponse, error) {
	m, why := new(pb.StreamResponse), new(pb.Error)
	err := f.Pipe.Receive(m, why)
	if errors.Is(err, frames.ErrLast) {
		f.Close()
		return nil, connect.NewError(connect.Code(pb.RowOf(why.Code).GRPC), errors.New(why.Message))
	}
	return m, err
}

func proposals(ids ...uint64) *pb.StreamRequest {
	r := &pb.Run{Group: "orders"}
	for _, id := range ids {
		r.Proposals = append(r.Proposals, &pb.Proposal{Id: id, Data: kv.Put(fmt.Sprint(id), []byte("v"), 0)})
	}
	return &pb.StreamRequest{Runs: []*pb.Run{r}}
}

// collect receives n outcomes.
func collect(t *testing.T, s pipeEnd, n int) map[uint64]*pb.Outcome {
	t.Helper()
	got := map[uint64]*pb.Outcome{}
	for len(got) < n {
		m, err := s.Receive()
		if err != nil {
			t.Fatalf("after %d outcomes of %d: %v", len(got), n, err)
		}
		for _, r := range m.Runs {
			for _, o := range r.Outcomes {
				if got[o.Id] != nil {
					t.Fatalf("call %d was answered twice", o.Id)
				}
				got[o.Id] = o
			}
		}
	}
	return got
}

func TestStream(t *testing.T) {
	overEach(t, func(t *testing.T, over string) {
		p := serve(t, nil)
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		defer cancel()
		s := p.open(ctx, over)
		if err := s.Send(proposals(1, 2, 3)); err != nil {
			t.Fatal(err)
		}
		numbers := map[uint64]bool{}
		for id, o := range collect(t, s, 3) {
			if o.Failure != nil || o.Number == 0 {
				t.Errorf("call %d: %v", id, o)
			}
			numbers[o.Number] = true
		}
		if len(numbers) != 3 {
			t.Errorf("numbers %v", numbers)
		}
		mixed := proposals(4)
		mixed.Runs[0].Reads = []*pb.Read{{Id: 5, Data: kv.GetQuery("1")}, {Id: 6, Data: kv.GetQuery("1"), Consistency: 9}}
		mixed.Runs = append(mixed.Runs, &pb.Run{Group: "nobody", Proposals: []*pb.Proposal{{Id: 7}}, Reads: []*pb.Read{{Id: 8}}},
			&pb.Run{Group: "orders", Session: []byte("short"), Proposals: []*pb.Proposal{{Id: 9, Seq: 1}}}, &pb.Run{})
		if err := s.Send(mixed); err != nil {
			t.Fatal(err)
		}
		want := map[uint64]string{4: "", 5: "", 6: pb.CodeInvalid, 7: pb.CodeNoSuchGroup, 8: pb.CodeNoSuchGroup, 9: pb.CodeInvalid}
		got := collect(t, s, len(want))
		for id, code := range want {
			if c := got[id].Failure.GetCode(); c != code {
				t.Errorf("call %d: %q, want %q", id, c, code)
			}
		}
		if item, found, err := kv.DecodeItem(got[5].Value); err != nil || !found || string(item.Value) != "v" || got[5].Time == 0 {
			t.Errorf("read: %v, %v, %v", item, found, err)
		}
		if over == "frames" { // the Go client always closes both directions at once
			return
		}
		// Accepted calls are answered even after the client has closed its side.
		if err := s.Send(proposals(10)); err != nil {
			t.Fatal(err)
		}
		if err := s.CloseRequest(); err != nil {
			t.Fatal(err)
		}
		if o := collect(t, s, 1)[10]; o == nil || o.Failure != nil {
			t.Errorf("last call: %v", o)
		}
		if _, err := s.Receive(); !errors.Is(err, io.EOF) {
			t.Errorf("the stream ended with %v", err)
		}
	})
}

// Close answers all calls in flight, accepts no new ones, then ends the stream.
func TestStreamOnClose(t *testing.T) {
	overEach(t, func(t *testing.T, over string) {
		p := serve(t, nil)
		s := p.open(context.Background(), over)
		release := p.Hang()
		if err := s.Send(proposals(1)); err != nil {
			t.Fatal(err)
		}
		eventually.True(t, "a proposal waits", func() bool { return p.Waiting() == 1 })
		closed := make(chan error, 1)
		go func() { closed <- p.s.Close(context.Background()) }()
		eventually.True(t, "Close has begun", func() bool {
			r, err := p.http.Get(p.base + "/readyz")
			if err != nil {
				return true
			}
			r.Body.Close()
			return r.StatusCode == 503
		})
		release()
		if o := collect(t, s, 1)[1]; o.Failure != nil {
			t.Errorf("the call in flight: %v", o)
		}
		_, err := s.Receive()
		if connect.CodeOf(err) != connect.CodeUnavailable && status.Code(err) != codes.Unavailable {
			t.Errorf("the stream ended with %v", err)
		}
		if err := <-closed; err != nil {
			t.Error(err)
		}
	})
}

// When a client closes its connection, its calls end at once, and not only at their timeouts.
func TestStreamOfAClosedClient(t *testing.T) {
	reg := prometheus.NewRegistry()
	p := serve(t, func(c *server.Config) { c.Metrics = reg })
	release := p.Hang()
	defer release()
	s := p.open(t.Context(), "frames").(framesEnd)
	m := proposals(1)
	m.TimeoutMs = 600_000
	if err := s.Send(m); err != nil {
		t.Fatal(err)
	}
	eventually.True(t, "a proposal waits", func() bool { return p.Waiting() == 1 })
	s.Close()
	eventually.True(t, "no stream is left", func() bool { return gauge(t, reg, "diarchy_client_streams") == 0 })
}

// A client that sends requests but does not read the answers is disconnected.
func TestStreamsThatAreNotRead(t *testing.T) {
	overEachInBubble(t, func(t *testing.T, over string) {
		reg := prometheus.NewRegistry()
		p := serveInBubble(t, func(c *server.Config) { c.StallTimeout, c.Metrics = 100*time.Millisecond, reg })
		p.want(p.do("PUT", "/v1/groups/orders/kv/big", strings.Repeat("v", 1000<<10)), 200, "")
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		s := p.open(ctx, over)
		m := &pb.StreamRequest{Runs: []*pb.Run{{Group: "orders"}}}
		for id := range uint64(50) {
			m.Runs[0].Reads = append(m.Runs[0].Reads, &pb.Read{Id: id, Data: kv.GetQuery("big")})
		}
		if err := s.Send(m); err != nil {
			t.Fatal(err)
		}
		eventually.True(t, "the slow client is counted", func() bool { return counter(t, reg, "diarchy_client_slow_total") == 1 })
		eventually.True(t, "no stream is left", func() bool { return gauge(t, reg, "diarchy_client_streams") == 0 })
	})
}

func gauge(t *testing.T, g prometheus.Gatherer, name string) float64 {
	t.Helper()
	families, err := g.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() == name {
			return f.Metric[0].GetGauge().GetValue()
		}
	}
	t.Fatalf("no metric %s", name)
	return 0
}

// mute accepts commands and never completes them.
type mute struct{ *servertest.Node }

func (mute) ProposeAsync(context.Context, string, []service.Command, func(int, service.Receipt, error)) {
}

// notUTF8 is a node whose machines answer with text that is not UTF-8.
type notUTF8 struct{ *servertest.Node }

func (notUTF8) ProposeAsync(_ context.Context, _ string, cs []service.Command, done func(int, service.Receipt, error)) {
	for i := range cs {
		done(i, service.Receipt{Err: "no account \xff"}, nil)
	}
}

func (notUTF8) Query(context.Context, string, service.ReadQuery) (service.Answer, error) {
	return service.Answer{}, engine.ErrInvalid.Because("no account \xff")
}

func (n notUTF8) QueryAsync(ctx context.Context, group string, queries []service.ReadQuery, done func(int, service.Answer, error)) {
	servertest.QueryEach(ctx, n, group, queries, done)
}

func TestStreamWithTextThatIsNotUTF8(t *testing.T) {
	overEach(t, func(t *testing.T, over string) {
		p := serve(t, func(c *server.Config) { c.Service = notUTF8{c.Service.(*servertest.Node)} })
		s := p.open(t.Context(), over)
		m := proposals(1)
		m.Runs[0].Reads = []*pb.Read{{Id: 2}}
		if err := s.Send(m); err != nil {
			t.Fatal(err)
		}
		if got := collect(t, s, 2); got[1].Error != "no account \uFFFD" || got[2].Failure.GetCode() != pb.CodeInvalid {
			t.Errorf("%v", got)
		}
	})
}

// A call that is never completed is answered with "outcome unknown" after its timeout.
func TestStreamAnswersExpiredCalls(t *testing.T) {
	overEachInBubble(t, func(t *testing.T, over string) {
		p := serveInBubble(t, func(c *server.Config) { c.Service = mute{c.Service.(*servertest.Node)} })
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		defer cancel()
		s := p.open(ctx, over)
		m := proposals(1, 2)
		m.TimeoutMs = 20
		if err := s.Send(m); err != nil {
			t.Fatal(err)
		}
		for id, o := range collect(t, s, 2) {
			if o.Failure.GetCode() != pb.CodeOutcomeUnknown || o.Failure.Happened != pb.Happened_HAPPENED_MAYBE {
				t.Errorf("call %d: %v", id, o)
			}
		}
	})
}

// The Go client's connection goes through the same checks as other requests.
func TestUpgradeIsChecked(t *testing.T) {
	p := serve(t, withTokens)
	for header, want := range map[string]int{
		"":                             401,
		bearer("wrong") + "\r\n":       401,
		bearer("read-secret") + "\r\n": 101,
		bearer("admin-secret") + "\r\nOrigin: https://evil.example\r\n": 101, // a GET from another site is allowed, because no browser can send this upgrade
		"Host: evil.example\r\n" + bearer("admin-secret") + "\r\n":      400,
	} {
		conn, resp := p.upgrade(header)
		if resp.StatusCode != want {
			t.Errorf("%q: %s, want %d", header, resp.Status, want)
		}
		conn.Close()
	}
	p.want(p.do("GET", "/v1/stream", "", bearer("admin-secret")), 400, pb.CodeInvalid)
	p.want(p.do("POST", "/v1/stream", "", bearer("admin-secret")), 405, pb.CodeMethodNotAllowed)
}

// Random bytes on an upgraded connection end only that connection.
func TestGarbageAfterTheUpgrade(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := serveInBubble(t, func(c *server.Config) { c.HeaderTimeout = 300 * time.Millisecond })
		for _, junk := range []string{"GET / HTTP/1.1\r\n\r\n", strings.Repeat("\x00", 5000), "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + strings.Repeat("\xff", 100)} {
			conn, resp := p.upgrade("")
			if resp.StatusCode != 101 {
				t.Fatal(resp.Status)
			}
			_ = conn.SetDeadline(time.Now().Add(20 * time.Second))
			_, _ = io.WriteString(conn, junk)
			if _, err := io.Copy(io.Discard, conn); err != nil && strings.Contains(err.Error(), "timeout") {
				t.Errorf("the connection was kept after %.20q", junk)
			}
			conn.Close()
		}
		for _, junk := range []string{"GET / HTTP/1.1\r\n\r\n", "\x01\x00\x00\x00\xff"} {
			s := p.open(t.Context(), "frames").(framesEnd)
			_, _ = io.WriteString(s.Conn, junk)
			if _, err := s.Receive(); connect.CodeOf(err) != connect.CodeInvalidArgument {
				t.Errorf("after %q: %v", junk, err)
			}
		}
		p.want(p.do("GET", "/healthz", ""), 200, "")
	})
}
