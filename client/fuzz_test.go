package client

import (
	"bytes"
	"context"
	"io"
	"net"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/flow/pipeline"
)

// cannedConn is a connection that returns the bytes of r and discards what is written to it.
type cannedConn struct {
	net.Conn
	r io.Reader
}

func (c cannedConn) Read(p []byte) (int, error)  { return c.r.Read(p) }
func (c cannedConn) Write(p []byte) (int, error) { return len(p), nil }

// Whatever the server answers to an upgrade, the result is either a connection that
// loses none of the following bytes, or an error that says "did not happen".
func FuzzUpgrade(f *testing.F) {
	const ok = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: diarchy-grpc\r\n\r\n"
	for _, s := range []string{
		ok, ok + "rest", "HTTP/1.1 401 Unauthorized\r\nContent-Length: 30\r\n\r\n{\"code\":\"unauthenticated\"}     ",
		"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nffffffff\r\n", "", "\x16\x03\x01", "HTTP/1.1 503 x\r\n\r\n{\"code\":7}",
	} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, answer []byte) {
		conn, e := upgrade(cannedConn{r: bytes.NewReader(answer)}, "host:1", nil)
		if (conn == nil) == (e == nil) {
			t.Fatalf("connection %v and error %v", conn, e)
		}
		if e != nil {
			if e.Happened != No || e.Code == "" {
				t.Fatalf("error %+v", e)
			}
			return
		}
		rest, err := io.ReadAll(conn)
		if err != nil || !bytes.HasSuffix(answer, rest) {
			t.Fatalf("%q is not what followed in %q: %v", rest, answer, err)
		}
		if _, after, found := strings.Cut(string(answer), "\r\n\r\n"); found && string(answer[:len(ok)]) == ok && after != string(rest) {
			t.Fatalf("the connection returns %q, want %q", rest, after)
		}
	})
}

// Whatever a node sends, only waiting calls are answered, each once, and the in-flight
// counters stay correct.
func FuzzDeliver(f *testing.F) {
	for _, m := range []*pb.StreamResponse{
		{}, {Runs: []*pb.OutcomeRun{{History: []byte("short"), Outcomes: []*pb.Outcome{{Id: 1}, {Id: 1}, {Id: 2, Failure: &pb.Error{Code: "busy"}}, {Id: 99}, {}}}}},
	} {
		b, err := proto.Marshal(m)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, raw []byte) {
		m := &pb.StreamResponse{}
		if proto.Unmarshal(raw, m) != nil {
			return
		}
		s := &stream{calls: pipeline.New[request, answer](pipeline.Config[request]{RequestsMax: 3, Size: func(*request) int { return 0 }})}
		var answers [3]int
		if _, err := s.calls.Start(context.Background(), 3, func(int) request { return request{} }, func(i int, _ answer, _ error) { answers[i]++ }); err != nil {
			t.Fatal(err)
		}
		s.calls.Take(func(uint64, *request) bool { return true })
		s.deliver(m)
		s.deliver(m)
		if open, _ := s.calls.Len(); slices.Max(answers[:]) > 1 || open+answers[0]+answers[1]+answers[2] != 3 {
			t.Fatalf("the calls got %v answers, and %d are in flight", answers, open)
		}
	})
}
