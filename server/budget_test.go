package server_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"connectrpc.com/connect"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/protocol/frames"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/server"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"
)

const (
	testBudget = 64 << 20
	// poolBytes is the part of it for requests, and that for answers.
	poolBytes = testBudget / 8
	long      = 256 << 10 // the group's limits.result_bytes
)

// wordy answers a command or a query with as many bytes as it asks for.
type wordy struct {
	fsm.Base
	mu      sync.Mutex
	answers []weak.Pointer[byte] // the long ones
}

func (w *wordy) Open(context.Context) (fsm.Opened, error) { return fsm.Opened{Name: "wordy"}, nil }

func (w *wordy) Apply(_ context.Context, b fsm.Batch, results []fsm.Result) error {
	for i, e := range b.Entries {
		results[i] = fsm.Result{Value: w.answer(e.Data)}
	}
	return nil
}

// hangs is a query that is never answered.
const hangs = "hangs"

func (w *wordy) Query(ctx context.Context, q fsm.Query) ([]byte, error) {
	if string(q.Data) == hangs {
		<-ctx.Done()
	}
	return w.answer(q.Data), ctx.Err()
}

func (w *wordy) answer(request []byte) []byte {
	n, _ := strconv.Atoi(string(request[:min(len(request), 10)]))
	b := make([]byte, n)
	if n == long {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.answers = append(w.answers, weak.Make(&b[0]))
	}
	return b
}

// inMemory returns the bytes of the long answers that somebody still holds.
func (w *wordy) inMemory() (bytes int) {
	runtime.GC()
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range w.answers {
		if p.Value() != nil {
			bytes += long
		}
	}
	return bytes
}

// budgeted is the port of a node with a small budget, in a cluster with the group "g" of wordy.
type budgeted struct {
	*port
	cluster *noderig.Cluster
	machine *wordy
	metrics *prometheus.Registry
}

// withBudget runs a test, and then checks that all room was given back. If the argument "forwarded" is
// true, the group is on another node.
func withBudget(t *testing.T, forwarded bool, test func(t *testing.T, p budgeted)) {
	synctest.Test(t, func(t *testing.T) {
		c := noderig.New(t)
		p := budgeted{cluster: c, machine: &wordy{}}
		for i := range map[bool]int{false: 1, true: 3}[forwarded] {
			p.metrics = prometheus.NewRegistry()
			c.Serve(framework.NodeConfig{
				Name: fmt.Sprint("n", i+1), Engines: map[string]engine.Driver{"raft": raftengine.Driver()},
				Machines: func(string, string) (fsm.Factory, error) {
					return func(context.Context) (fsm.Machine, error) { return p.machine, nil }, nil
				},
			}, server.Config{BudgetBytes: testBudget, Metrics: p.metrics, AdminToken: "admin", ReadToken: "reader"})
		}
		c.Form()
		nodes := c.Running()
		last := nodes[len(nodes)-1]
		spec := service.GroupSpec{Name: "g", Machine: "builtin:wordy", Nodes: []engine.NodeID{nodes[0].Info.ID}, Limits: service.Limits{ResultBytes: long}}
		if _, err := last.Node.Ensure(t.Context(), spec); err != nil {
			t.Fatal(err)
		}
		p.port = &port{t: t, http: c.HTTP, base: "http://" + last.Info.ClientAddr}
		p.want(p.do("POST", "/v1/groups/g/propose", "1", asAdmin, octets), 200, "")
		test(t, p)
		time.Sleep(4 * time.Minute) // clients that were left behind are cut off
		if used := p.used(); len(used) > 0 {
			t.Errorf("still in use: %v", used)
		}
	})
}

const asAdmin, asReader = "Authorization: Bearer admin", "Authorization: Bearer reader"

const octets = "Content-Type: application/octet-stream"

// used returns the parts of the budget that are in use.
func (p budgeted) used() map[string]float64 {
	families, err := p.metrics.Gather()
	if err != nil {
		p.t.Fatal(err)
	}
	used := map[string]float64{}
	for _, f := range families {
		for _, m := range f.Metric {
			if v := m.GetGauge().GetValue(); f.GetName() == "diarchy_client_budget_used_ratio" && v != 0 {
				used[m.Label[0].GetValue()] = v
			}
		}
	}
	return used
}

// begin sends a request's head, and returns when the head of the response has come.
func (p budgeted) begin(method, path string, body io.Reader, length int64, headers ...string) (*http.Response, error) {
	req, _ := http.NewRequestWithContext(p.t.Context(), method, p.base+path, body)
	req.ContentLength = length
	for _, h := range headers {
		name, value, _ := strings.Cut(h, ": ")
		req.Header.Set(name, value)
	}
	return p.http.Do(req)
}

// stream opens a stream that uses frames.
func (p budgeted) stream(token string) (pipeEnd, io.ReadWriteCloser) {
	resp, err := p.begin("GET", "/v1/stream", nil, 0, token, "Connection: Upgrade", "Upgrade: diarchy-grpc", frames.Header+": 1")
	if err != nil || resp.StatusCode != http.StatusSwitchingProtocols {
		p.t.Fatal(resp, err)
	}
	conn := resp.Body.(io.ReadWriteCloser)
	p.t.Cleanup(func() { conn.Close() })
	return framesEnd{Pipe: frames.New(conn, 64<<20)}, conn
}

// calls returns a message with n reads or commands, whose answers have the given size.
func calls(commands bool, n, size int) *pb.StreamRequest {
	r := &pb.Run{Group: "g"}
	for id := range uint64(n) {
		if data := []byte(strconv.Itoa(size)); commands {
			r.Proposals = append(r.Proposals, &pb.Proposal{Id: id, Data: data})
		} else {
			r.Reads = append(r.Reads, &pb.Read{Id: id, Data: data})
		}
	}
	return &pb.StreamRequest{Runs: []*pb.Run{r}, TimeoutMs: 60_000}
}

func send(t *testing.T, s pipeEnd, m *pb.StreamRequest) {
	t.Helper()
	if err := s.Send(m); err != nil {
		t.Fatal(err)
	}
}

// A short message asks for answers of ten times the room, and its client takes its time.
func TestAnswersAreMadeAsThereIsRoom_extended(t *testing.T) {
	const n = 10 * poolBytes / long
	for name, c := range map[string]struct{ commands, forwarded, afterShort bool }{
		"reads": {}, "forwarded reads": {forwarded: true}, "reads after short ones": {afterShort: true}, "commands": {commands: true},
	} {
		t.Run(name, func(t *testing.T) {
			withBudget(t, c.forwarded, func(t *testing.T, p budgeted) {
				s, _ := p.stream(asAdmin)
				if c.afterShort {
					send(t, s, calls(c.commands, 100, 1))
					collect(t, s, 100)
				}
				send(t, s, calls(c.commands, n, long))
				time.Sleep(5 * time.Second)
				if held := p.machine.inMemory(); held > poolBytes {
					t.Errorf("%d bytes of answers are in memory", held)
				}
				for id, o := range collect(t, s, n) {
					if len(o.Value) != long {
						t.Fatalf("call %d: %d bytes, %v", id, len(o.Value), o.Failure)
					}
				}
			})
		})
	}
}

func TestUnexpectedResultsAreDroppedIfThereIsNoRoom(t *testing.T) {
	withBudget(t, false, func(t *testing.T, p budgeted) {
		const n = 2 * testBudget / long
		s, _ := p.stream(asAdmin)
		send(t, s, calls(true, 100, 1))
		collect(t, s, 100)
		send(t, s, calls(true, n, long))
		time.Sleep(5 * time.Second)
		if held := p.machine.inMemory(); held > testBudget/4 {
			t.Errorf("%d bytes of results are in memory", held)
		}
		dropped := 0
		for _, o := range collect(t, s, n) {
			if f := o.Failure; f != nil {
				if dropped++; f.Code != pb.CodeResultGone || f.Happened != pb.Happened_HAPPENED_YES || f.Index == 0 {
					t.Fatal(f)
				}
			}
		}
		if dropped == 0 || dropped == n {
			t.Errorf("%d of %d results were dropped", dropped, n)
		}
	})
}

func TestClientsThatDoNotReadLeaveRoom(t *testing.T) {
	withBudget(t, false, func(t *testing.T, p budgeted) {
		for range 20 {
			s, _ := p.stream(asReader)
			send(t, s, calls(false, 100, long))
		}
		time.Sleep(time.Second)
		if held := p.machine.inMemory(); held > poolBytes {
			t.Errorf("%d bytes of answers are in memory", held)
		}
		p.want(p.do("POST", "/v1/groups/g/query?timeout=1s", "100", asReader, octets), 200, "")
		p.want(p.do("POST", "/v1/groups/g/query?timeout=1s", strconv.Itoa(long), asAdmin, octets), 200, "")
		r := p.want(p.do("POST", "/v1/groups/g/query?timeout=1s", strconv.Itoa(long), asReader, octets), 429, pb.CodeBusy)
		if e := r.error(t); e.Happened != "no" || !strings.Contains(e.Message, "GOMEMLIMIT") {
			t.Errorf("%+v", e)
		}
	})
}

// trickle is a body that never pauses for long, and never ends.
type trickle struct{ ctx context.Context }

func (s trickle) Read(p []byte) (int, error) {
	select {
	case <-s.ctx.Done():
		return 0, s.ctx.Err()
	case <-time.After(time.Second):
		return copy(p, "1"), nil
	}
}

func TestBodiesThatDoNotArriveLeaveRoom(t *testing.T) {
	for path, kind := range map[string]string{"/v1/groups/g/query": "application/octet-stream", pb.DiarchyQueryProcedure: "application/proto"} {
		withBudget(t, false, func(t *testing.T, p budgeted) {
			for range 30 {
				go func() {
					if resp, err := p.begin("POST", path, trickle{t.Context()}, 1<<20, asReader, "Content-Type: "+kind); err == nil {
						resp.Body.Close()
					}
				}()
			}
			time.Sleep(2 * time.Second)
			if used := p.used()["requests"]; used < 0.2 || used > 0.8 {
				t.Errorf("%s: %v of the room for requests is in use", path, used)
			}
			large := strings.Repeat(" ", 1<<20)
			p.want(p.do("POST", "/v1/groups/g/query?timeout=1s", "1", asReader, octets), 200, "")
			p.want(p.do("POST", "/v1/groups/g/query?timeout=1s", large, asAdmin, octets), 200, "")
			if used := p.used()["requests"]; used < 0.2 {
				t.Errorf("%s: the slow clients have gone already", path)
			}
		}) // and they are cut off although they still send
	}
}

// announce sends the length of a message, and no more.
func (p budgeted) announce(token string, length uint32) {
	_, conn := p.stream(token)
	if _, err := conn.Write(binary.LittleEndian.AppendUint32(nil, length)); err != nil {
		p.t.Fatal(err)
	}
	synctest.Wait()
}

func TestMessageLongerThanThePoolLeavesRoom(t *testing.T) {
	withBudget(t, false, func(t *testing.T, p budgeted) {
		p.announce(asReader, 32<<20)
		p.want(p.do("POST", "/v1/groups/g/propose?timeout=1s", strings.Repeat(" ", 1<<20), asAdmin, octets), 200, "")
	})
}

func TestRefusalsThatAreNotReadKeepTheirRoom(t *testing.T) {
	withBudget(t, false, func(t *testing.T, p budgeted) {
		s, _ := p.stream(asReader)
		m := calls(true, 10_000, 1)
		m.Runs[0].Group = strings.Repeat("g", 100<<10)
		send(t, s, m)
		synctest.Wait()
		if p.used()["requests"] == 0 {
			t.Error("they count for nothing")
		}
		if f := collect(t, s, 10_000)[0].Failure; f.Code != pb.CodeNoSuchGroup || len(f.Message) > 200 {
			t.Errorf("%.300v", f)
		}
	})
}

func TestGroupThatAnswersNothingDoesNotBlockItsStream(t *testing.T) {
	withBudget(t, false, func(t *testing.T, p budgeted) {
		s, _ := p.stream(asAdmin)
		send(t, s, calls(false, 1, long))
		collect(t, s, 1)
		m := calls(false, 100, long)
		for _, q := range m.Runs[0].Reads {
			q.Data = []byte(hangs)
		}
		m.Runs = append(m.Runs, &pb.Run{Group: "other", Reads: []*pb.Read{{Id: 100}}})
		send(t, s, m)
		for answered := false; !answered; {
			for id, o := range collect(t, s, 1) {
				answered = answered || id == 100
				if code := o.Failure.GetCode(); code != map[bool]string{false: pb.CodeBusy, true: pb.CodeNoSuchGroup}[id == 100] {
					t.Fatalf("before the other group's answer: %v", o)
				}
			}
		}
	})
}

func TestMethodWithOneMessageRefusesASecond(t *testing.T) {
	r := serve(t, nil).do("POST", pb.DiarchyVersionProcedure, "\x00\x00\x00\x00\x00\x00\x00\x00\x10\x00", "Content-Type: application/grpc-web")
	if text := r.body + r.header.Get("Grpc-Message"); !strings.Contains(text, "takes one message") {
		t.Error(text)
	}
}

// The client would otherwise take the node for dead.
func TestStreamThatWaitsForRoomIsNotSilent(t *testing.T) {
	withBudget(t, false, func(t *testing.T, p budgeted) {
		p.announce(asReader, 32<<20)
		s, _ := p.stream(asReader)
		m := calls(false, 1, 1)
		m.Runs[0].Reads[0].Data = make([]byte, 1<<20)
		go func() { _ = s.Send(m) }()
		if m, err := s.Receive(); err != nil || len(m.Runs) > 0 {
			t.Fatalf("%v, %v", m, err)
		}
		if o := collect(t, s, 1)[0]; o.Failure != nil { // after the other one was cut off
			t.Error(o.Failure)
		}
	})
}

func TestTailsThatAreNotReadShareTheBudget(t *testing.T) {
	withBudget(t, false, func(t *testing.T, p budgeted) {
		for range 20 {
			resp, err := p.begin("GET", "/v1/groups/g/tail", nil, 0, asReader)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { resp.Body.Close() })
		}
		for range 6 {
			p.want(p.do("POST", "/v1/groups/g/propose", strings.Repeat(" ", 900<<10), asAdmin, octets), 200, "")
		}
		synctest.Wait()
		if used := p.used()["answers"]; used < 0.5 || used > 0.85 {
			t.Errorf("%v of the room for answers is in use", used)
		}
	})
}

func TestOpenRequestsAreLimited(t *testing.T) {
	p := serve(t, func(c *server.Config) { c.BudgetBytes = 1 << 20 }) // 512 for one connection, and its allowance of 4
	rpc, done := p.rpcClient(connect.WithGRPC())
	defer done()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	if _, err := rpc.Version(ctx, &pb.VersionRequest{}); err != nil { // the others share its connection
		t.Fatal(err)
	}
	ended := make(chan error, 530)
	for range cap(ended) {
		go func() {
			_, err := rpc.WaitIndex(ctx, &pb.WaitIndexRequest{Group: "orders", After: 1000, TimeoutMs: 600_000})
			ended <- err
		}()
	}
	if err := <-ended; connect.CodeOf(err) != connect.CodeResourceExhausted || !strings.Contains(err.Error(), "too many open requests") {
		t.Error(err)
	}
	p.want(p.do("GET", "/healthz", ""), 200, "")
}

func TestMessageWithTooManyCalls(t *testing.T) {
	overEach(t, func(t *testing.T, over string) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		s := serve(t, nil).open(ctx, over)
		m := &pb.StreamRequest{Runs: []*pb.Run{{Group: "orders"}}}
		for range 1 << 16 {
			m.Runs[0].Reads = append(m.Runs[0].Reads, &pb.Read{})
		}
		send(t, s, m)
		for {
			if m, err := s.Receive(); err != nil && strings.Contains(err.Error(), "send several messages") {
				return
			} else if err != nil || len(m.Runs) > 0 {
				t.Fatal(len(m.GetRuns()), err)
			}
		}
	})
}

func TestCompressedMessagesObeyTheLimits(t *testing.T) {
	p := serve(t, func(c *server.Config) { c.CommandBytesMax = 1 << 20 })
	post := func(procedure string, m proto.Message) reply {
		var b bytes.Buffer
		plain, _ := proto.Marshal(m)
		z := gzip.NewWriter(&b)
		_, _ = z.Write(plain)
		_ = z.Close()
		return p.do("POST", procedure, b.String(), "Content-Type: application/proto", "Content-Encoding: gzip")
	}
	p.want(post(pb.DiarchyProposeProcedure, &pb.ProposeRequest{Group: "orders", Data: make([]byte, 1<<20)}), 200, "")
	for procedure, m := range map[string]proto.Message{
		pb.DiarchyProposeProcedure:     &pb.ProposeRequest{Group: "orders", Data: make([]byte, 3<<20)},
		pb.DiarchyGroupStatusProcedure: &pb.GroupStatusRequest{Group: strings.Repeat("x", 300<<10)},
	} {
		if r := post(procedure, m); !strings.Contains(r.body, "once it is decompressed") {
			t.Errorf("%s: %d %.200s", procedure, r.status, r.body)
		}
	}
}
