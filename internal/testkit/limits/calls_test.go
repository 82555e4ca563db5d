package limits

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/protocol/frames"
	"google.golang.org/protobuf/proto"
)

const (
	adminToken = "the-token-of-the-administrator"
	keys       = "/v1/groups/kv/kv"
	// megabyte is the size of the long values.
	megabyte = 1_000_000
)

// zeros is the data of all long requests, which only read it.
var zeros = make([]byte, 64<<20)

// port is the client port of a node. Its methods return errors with a code as *engine.Error, and retry
// nothing.
type port struct {
	t      *testing.T
	addr   string
	token  string
	dial   func(ctx context.Context, network, addr string) (net.Conn, error)
	shared *http.Transport
}

func newPort(t *testing.T, addr string, dial func(context.Context, string, string) (net.Conn, error)) *port {
	p := &port{t: t, addr: addr, token: adminToken, dial: dial}
	return p.apart()
}

// apart returns a port with an HTTP/2 connection of its own. The window is small, so an answer that
// nobody reads stays in the node.
func (p port) apart() *port {
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	p.shared = &http.Transport{Protocols: protocols, DialContext: p.dial, MaxConnsPerHost: 1, HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: 128 << 10}}
	p.t.Cleanup(p.shared.CloseIdleConnections)
	return &p
}

// Do implements connect.HTTPClient.
func (p *port) Do(r *http.Request) (*http.Response, error) {
	r.Header.Set("Authorization", "Bearer "+p.token)
	return p.shared.RoundTrip(r)
}

// begin returns when the headers of the answer have arrived. The header arguments are names and values.
func (p *port) begin(method, path string, body io.Reader, header ...string) (*http.Response, error) {
	r, err := http.NewRequestWithContext(p.t.Context(), method, "http://"+p.addr+path, body)
	if err != nil {
		return nil, err
	}
	r.Header.Set("Content-Type", "application/octet-stream")
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	return answerOf(p.Do(r))
}

func answerOf(answer *http.Response, err error) (*http.Response, error) {
	if err != nil || answer.StatusCode < 300 {
		return answer, err
	}
	defer answer.Body.Close()
	var e struct{ Code, Message string }
	if json.NewDecoder(answer.Body).Decode(&e) != nil {
		return nil, fmt.Errorf("status %d", answer.StatusCode)
	}
	return nil, failure(e.Code, e.Message)
}

func failure(code, message string) error {
	return &engine.Error{Code: engine.Code(code), Message: message}
}

func bodyOf(answer *http.Response, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	return io.ReadAll(answer.Body)
}

func (p *port) http(method, path string, body []byte, header ...string) ([]byte, error) {
	return bodyOf(p.begin(method, path, bytes.NewReader(body), header...))
}

func (p *port) put(key string, value []byte) error {
	return errorOf(p.http("PUT", keys+"/"+key+"?timeout=1m", value))
}

func errorOf[T any](_ T, err error) error { return err }

// conn is a connection for HTTP/1.1 by hand.
type conn struct {
	net.Conn
	in *bufio.Reader
}

func (p *port) connect() *conn {
	p.t.Helper()
	c, err := p.dial(p.t.Context(), "tcp", p.addr)
	if err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(func() { c.Close() })
	return &conn{c, bufio.NewReader(c)}
}

// head returns the beginning of a request, without the empty line.
func head(method, path string) string {
	return method + " " + path + " HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer " + adminToken + "\r\n"
}

// ask sends a text and reads the headers of the answer. A node may answer before it has read all.
func (c *conn) ask(text string) (*http.Response, error) {
	go func() { _, _ = io.WriteString(c, text) }()
	return answerOf(http.ReadResponse(c.in, nil))
}

func (p *port) grpc() pb.DiarchyClient {
	return pb.NewDiarchyClient(p, "http://"+p.addr, connect.WithGRPC())
}

// fromGRPC treats a bare RESOURCE_EXHAUSTED as the table and the Go client do.
func fromGRPC(err error) error {
	e, ok := errors.AsType[*connect.Error](err)
	if !ok {
		return err
	}
	for _, d := range e.Details() {
		if m, _ := d.Value(); m != nil {
			if own, ok := m.(*pb.Error); ok {
				return failure(own.Code, own.Message)
			}
		}
	}
	if e.Code() == connect.CodeResourceExhausted {
		return failure(pb.CodeTooLarge, e.Message())
	}
	return err
}

// encoded is a message as it travels. Many calls can share one.
type encoded struct {
	bytes      []byte
	compressed bool
}

func encode(m proto.Message) encoded {
	b, err := proto.Marshal(m)
	if err != nil {
		panic(err)
	}
	return encoded{bytes: b}
}

// gzipped returns the message compressed, the given number of times in a row. Protobuf decodes that as
// one message.
func (e encoded) gzipped(times int) encoded {
	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	_, _ = z.Write(e.bytes) // a buffer takes everything
	_ = z.Close()
	return encoded{bytes.Repeat(b.Bytes(), times), true}
}

// call sends one message to a gRPC method, on a new connection. It returns the first error: of the
// method, or of a call on a stream.
func (p *port) call(procedure string, m encoded) error {
	own := p.apart()
	defer own.shared.CloseIdleConnections()
	prefix, header := binary.BigEndian.AppendUint32([]byte{0}, uint32(len(m.bytes))), []string{"Content-Type", "application/grpc"}
	if m.compressed {
		prefix[0], header = 1, append(header, "Grpc-Encoding", "gzip")
	}
	// The connect library reads the answer, and is given the body in place of its own.
	send := doer(func(*http.Request) (*http.Response, error) {
		return own.begin("POST", procedure, io.MultiReader(bytes.NewReader(prefix), bytes.NewReader(m.bytes)), header...)
	})
	if procedure != pb.DiarchyStreamProcedure {
		_, err := connect.NewClient[pb.VersionRequest, pb.CloseSessionResponse](send, "http://"+p.addr+procedure, connect.WithGRPC()).
			CallUnary(p.t.Context(), connect.NewRequest(&pb.VersionRequest{}))
		return fromGRPC(err)
	}
	answers, err := connect.NewClient[pb.VersionRequest, pb.StreamResponse](send, "http://"+p.addr+procedure, connect.WithGRPC()).
		CallServerStream(p.t.Context(), connect.NewRequest(&pb.VersionRequest{}))
	if err != nil {
		return fromGRPC(err)
	}
	defer answers.Close()
	for answers.Receive() {
		if _, err := outcomesOf(answers.Msg()); err != nil {
			return err
		}
	}
	return fromGRPC(answers.Err())
}

type doer func(*http.Request) (*http.Response, error)

func (d doer) Do(r *http.Request) (*http.Response, error) { return d(r) }

// outcomesOf returns the number of outcomes, and the first failure.
func outcomesOf(m *pb.StreamResponse) (n int, err error) {
	for _, run := range m.Runs {
		for _, o := range run.Outcomes {
			if n++; o.Failure != nil && err == nil {
				err = failure(o.Failure.Code, o.Failure.Message)
			}
		}
	}
	return n, err
}

// stream is the stream of the Go client.
type stream struct {
	*frames.Pipe
	net.Conn
}

func (p *port) stream() (*stream, error) {
	raw, err := p.dial(p.t.Context(), "tcp", p.addr)
	if err != nil {
		return nil, err
	}
	p.t.Cleanup(func() { raw.Close() })
	c := &conn{raw, bufio.NewReader(raw)}
	_, err = c.ask(head("GET", "/v1/stream") + "Connection: Upgrade\r\nUpgrade: diarchy-grpc\r\n" + frames.Header + ": 1\r\n\r\n")
	return &stream{frames.New(raw, 1<<30), raw}, err
}

// await reads the given number of outcomes, up to the first failure.
func (s *stream) await(calls int) error {
	for calls > 0 {
		m, last := new(pb.StreamResponse), new(pb.Error)
		if err := s.Receive(m, last); errors.Is(err, frames.ErrLast) {
			return failure(last.Code, last.Message)
		} else if err != nil {
			return err
		}
		n, err := outcomesOf(m)
		if calls -= n; err != nil {
			return err
		}
	}
	return nil
}

// streamed sends one message on a new stream of the Go client.
func (p *port) streamed(m *pb.StreamRequest) error {
	s, err := p.stream()
	if err != nil {
		return err
	}
	defer s.Close()
	go func() { _ = s.Send(m) }() // the method "await" reports why it has failed
	calls := 0
	for _, run := range m.Runs {
		calls += len(run.Proposals) + len(run.Reads)
	}
	return s.await(calls)
}

func commands(group string, n int, data []byte) *pb.StreamRequest {
	run := &pb.Run{Group: group}
	for i := range n {
		run.Proposals = append(run.Proposals, &pb.Proposal{Id: uint64(i), Data: data})
	}
	return &pb.StreamRequest{Runs: []*pb.Run{run}, TimeoutMs: 60_000}
}

func reads(group string, n int, data []byte) *pb.StreamRequest {
	run := &pb.Run{Group: group}
	for i := range n {
		run.Reads = append(run.Reads, &pb.Read{Id: uint64(i), Data: data})
	}
	return &pb.StreamRequest{Runs: []*pb.Run{run}, TimeoutMs: 60_000}
}

// atOnce makes calls with the numbers below n, from several goroutines.
func atOnce(n, goroutines int, call func(i int)) {
	var next atomic.Int64
	var wg sync.WaitGroup
	for range goroutines {
		wg.Go(func() {
			for i := int(next.Add(1)) - 1; i < n; i = int(next.Add(1)) - 1 {
				call(i)
			}
		})
	}
	wg.Wait()
}

// patiently repeats a call for up to two minutes, while the node has no room or no time for it.
func patiently(try func() error) error {
	for end := time.Now().Add(2 * time.Minute); ; time.Sleep(10 * time.Millisecond) {
		switch err := try(); codeOf(err) {
		case pb.CodeBusy, pb.CodeNoRoom, pb.CodeDeadline, pb.CodeNoQuorum, pb.CodeNotLeader, pb.CodeOutcomeUnknown:
			if time.Now().After(end) {
				return err
			}
		default:
			return err
		}
	}
}
