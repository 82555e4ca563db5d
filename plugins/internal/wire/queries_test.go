package wire

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
	"github.com/diarchy/diarchy/plugins/fsmpb"
)

// asked is a machine that answers queries only.
type asked struct {
	fsm.Machine
	query func(ctx context.Context, q fsm.Query) ([]byte, error)
	close error
}

func (asked) Open(context.Context) (fsm.Opened, error) { return fsm.Opened{Name: "asked"}, nil }
func (a asked) Close() error                           { return a.close }
func (a asked) Query(ctx context.Context, q fsm.Query) ([]byte, error) {
	return a.query(ctx, q)
}

var errClosing = errors.New("disk full")

// connected is the host's client of a machine that is served over the plugin protocol. It also
// records how the queries reach the plugin.
type connected struct {
	*Client
	overGRPC int        // number of queries
	lanes    []net.Conn // the plugin's ends of the connections without gRPC: first for batches, then for queries
}

// connect serves a machine on unix sockets and opens it.
func connect(t testing.TB, query func(ctx context.Context, q fsm.Query) ([]byte, error)) *connected {
	t.Helper()
	dir, err := shorttemp.Mkdir("wire")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	listen := func(name string) net.Listener {
		l, err := net.Listen("unix", filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	c := &connected{}
	s := grpc.NewServer(append(ServerOptions(), grpc.UnaryInterceptor(func(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		if info.FullMethod == fsmpb.Machine_Query_FullMethodName {
			c.overGRPC++
		}
		return next(ctx, req)
	}))...)
	Register(s, asked{query: query, close: errClosing}, Events{Lane: recording{listen(LaneName), c}})
	calls := listen("grpc")
	go func() { _ = s.Serve(calls) }()
	t.Cleanup(s.Stop)
	conn, err := grpc.NewClient("unix:"+filepath.Join(dir, "grpc"), append(DialOptions(0), grpc.WithTransportCredentials(insecure.NewCredentials()))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	if c.Client, err = NewClient(t.Context(), conn, nil); err != nil {
		t.Fatal(err)
	}
	c.UseLane(func(context.Context) (net.Conn, error) { return net.Dial("unix", filepath.Join(dir, LaneName)) }, 0)
	if _, err := c.Open(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// recording keeps the connections that it accepts.
type recording struct {
	net.Listener
	c *connected
}

func (r recording) Accept() (net.Conn, error) {
	conn, err := r.Listener.Accept()
	r.c.lanes = append(r.c.lanes, conn)
	return conn, err
}

func TestEachQueryGetsItsAnswer(t *testing.T) {
	c := connect(t, func(_ context.Context, q fsm.Query) ([]byte, error) {
		switch text := string(q.Data); text {
		case "refuse":
			return nil, errors.New("no")
		case "refuse silently":
			return nil, errors.New("")
		case "unsupported":
			return nil, fsm.ErrUnsupported
		case "much":
			return make([]byte, fsmpb.ResultBytesMax), nil
		case "too much":
			return make([]byte, fsmpb.ResultBytesMax+1), nil
		default:
			return fmt.Appendf(nil, "%s %d %d", text, q.Index, q.Time), nil
		}
	})
	var wg sync.WaitGroup
	for i := range 50 {
		wg.Go(func() {
			for k := range 100 {
				a, err := c.Query(t.Context(), fsm.Query{Data: fmt.Append(nil, i), Index: uint64(k), Time: -1})
				if want := fmt.Sprintf("%d %d -1", i, k); err != nil || string(a) != want {
					t.Errorf("%q, %v; want %q", a, err, want)
				}
			}
		})
	}
	wg.Wait()
	for query, want := range map[string]string{"refuse": "no", "refuse silently": "", "unsupported": fsm.ErrUnsupported.Error(), "too much": "answer too large"} {
		if a, err := c.Query(t.Context(), fsm.Query{Data: []byte(query)}); err == nil || errors.Is(err, fsm.ErrLost) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %d bytes, %v", query, len(a), err)
		}
	}
	if a, err := c.Query(t.Context(), fsm.Query{Data: []byte("much")}); err != nil || len(a) != fsmpb.ResultBytesMax {
		t.Errorf("the longest answer: %d bytes, %v", len(a), err)
	}
	if c.overGRPC != 0 {
		t.Errorf("%d small queries used gRPC", c.overGRPC)
	}
	long := strings.Repeat("x", queryBytesMax)
	if a, err := c.Query(t.Context(), fsm.Query{Data: []byte(long)}); err != nil || string(a) != long+" 0 0" || c.overGRPC != 1 {
		t.Errorf("a long query: %d bytes, %v, %d over gRPC", len(a), err, c.overGRPC)
	}
}

// A slow query must not delay other queries. When the context of its caller ends, the context in
// the machine must end, too.
func TestSlowQuery(t *testing.T) {
	const slow = 300
	begun, ended := make(chan bool, slow), make(chan error, slow)
	c := connect(t, func(ctx context.Context, q fsm.Query) ([]byte, error) {
		if string(q.Data) == "slow" {
			begun <- true
			<-ctx.Done()
			ended <- ctx.Err()
		}
		return q.Data, nil
	})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	left := make(chan error, slow)
	for range slow {
		go func() { _, err := c.Query(ctx, fsm.Query{Data: []byte("slow")}); left <- err }()
	}
	for range slow {
		<-begun
	}
	if a, err := c.Query(t.Context(), fsm.Query{Data: []byte("quick")}); err != nil || string(a) != "quick" {
		t.Errorf("%q, %v", a, err)
	}
	cancel()
	for range slow {
		if err := <-left; !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
		<-ended
	}
	if a, err := c.Query(t.Context(), fsm.Query{Data: []byte("later")}); err != nil || string(a) != "later" {
		t.Errorf("%q, %v", a, err)
	}
}

// A slow query must not delay the other queries of the same batch.
func TestSlowQueryOfABatch(t *testing.T) {
	const pairs = 100
	var quick sync.WaitGroup
	quick.Add(pairs)
	c := connect(t, func(_ context.Context, q fsm.Query) ([]byte, error) {
		if string(q.Data) == "slow" {
			quick.Wait()
		}
		return q.Data, nil
	})
	var queries []fsm.Query
	for range pairs {
		queries = append(queries, fsm.Query{Data: []byte("slow")}, fsm.Query{Data: []byte("quick")})
	}
	var answers sync.WaitGroup
	answers.Add(len(queries))
	c.QueryAsync(t.Context(), queries, func(i int, answer []byte, err error) {
		if err != nil || string(answer) != string(queries[i].Data) {
			t.Errorf("%q, %v", answer, err)
		}
		if i%2 == 1 {
			quick.Done()
		}
		answers.Done()
	})
	answers.Wait()
}

// If a plugin does not read, a query must still return when its context ends, and the host must
// not use more and more memory.
func TestPluginDoesNotReadQueries(t *testing.T) {
	ours, theirs := net.Pipe()
	defer theirs.Close()
	c := &Client{replyBytesMax: 100, explain: func(cause error) error { return cause }}
	c.life, c.end = context.WithCancel(t.Context())
	defer c.end()
	q := newQueries(c, ours)
	ctx, cancel := context.WithCancel(t.Context())
	const bytes = queryBytesMax / 2
	rs := slices.Repeat([]fsm.Query{{Data: make([]byte, bytes)}}, 2*laneQueryBytes/bytes)
	results := make(chan error, len(rs))
	n := q.askAll(ctx, rs, func(_ int, _ []byte, err error) { results <- err })
	if n != laneQueryBytes/bytes {
		t.Errorf("%d of %d queries were accepted", n, len(rs))
	}
	if _, sent, _ := q.ask(ctx, rs[0]); sent {
		t.Error("a query was accepted over the limit")
	}
	cancel()
	for range n {
		if err := <-results; !errors.Is(err, context.Canceled) {
			t.Fatal(err)
		}
	}
}

// The caller of QueryAsync may reuse the bytes of its queries at once. Queries for which the lane has no
// room are answered, too.
func TestQueriesOverTheLimitOfTheLane(t *testing.T) {
	c := connect(t, func(_ context.Context, q fsm.Query) ([]byte, error) { return q.Data[:1], nil })
	const bytes = queryBytesMax / 2
	data := slices.Repeat([]byte{1}, bytes)
	rs := slices.Repeat([]fsm.Query{{Data: data}}, laneQueryBytes/bytes+1)
	answers := make([][]byte, len(rs))
	var all sync.WaitGroup
	all.Add(len(rs))
	c.QueryAsync(t.Context(), rs, func(i int, answer []byte, _ error) {
		answers[i] = answer
		all.Done()
	})
	clear(data)
	all.Wait()
	if i := slices.IndexFunc(answers, func(a []byte) bool { return string(a) != "\x01" }); i >= 0 {
		t.Errorf("query %d got the answer %q", i, answers[i])
	}
}

func TestQueryOfALostMachine(t *testing.T) {
	for what, answer := range map[string]string{
		"the end of the connection":        "",
		"an answer that nobody waits for":  "\x02\x00\x00\x00\x18\x07",
		"an answer without an id":          "\x00\x00\x00\x00",
		"an answer longer than the limit":  "\xff\xff\xff\xff",
		"an answer that cannot be decoded": "\x01\x00\x00\x00\x0a",
	} {
		t.Run(what, func(t *testing.T) {
			begun := make(chan bool)
			c := connect(t, func(ctx context.Context, _ fsm.Query) ([]byte, error) {
				begun <- true
				<-ctx.Done()
				return nil, nil
			})
			failed := make(chan error)
			go func() { _, err := c.Query(t.Context(), fsm.Query{}); failed <- err }()
			<-begun
			if answer == "" {
				c.lanes[1].Close()
			} else if _, err := io.WriteString(c.lanes[1], answer); err != nil {
				t.Fatal(err)
			}
			if err := <-failed; !errors.Is(err, fsm.ErrLost) {
				t.Errorf("the running query: %v", err)
			}
			if _, err := c.Query(t.Context(), fsm.Query{}); !errors.Is(err, fsm.ErrLost) {
				t.Errorf("the next query: %v", err)
			}
		})
	}
}

// The end of the lane must not hide the error of the machine's Close.
func TestCloseReturnsTheMachinesError(t *testing.T) {
	for range 50 {
		c := connect(t, func(context.Context, fsm.Query) ([]byte, error) { return nil, nil })
		if err := c.Close(); err == nil || err.Error() != errClosing.Error() {
			t.Fatalf("close: %v", err)
		}
	}
}

// BenchmarkQueries measures queries that are asked one at a time, and in batches.
func BenchmarkQueries(b *testing.B) {
	c := connect(b, func(_ context.Context, q fsm.Query) ([]byte, error) { return q.Data, nil })
	for _, n := range []int{1, 64} {
		rs := slices.Repeat([]fsm.Query{{Data: make([]byte, 32)}}, n)
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			var all sync.WaitGroup
			done := func(int, []byte, error) { all.Done() }
			b.ReportAllocs()
			for b.Loop() {
				all.Add(n)
				c.QueryAsync(b.Context(), rs, done)
				all.Wait()
			}
		})
	}
}
