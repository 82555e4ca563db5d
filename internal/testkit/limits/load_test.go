package limits

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"testing/synctest"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
	"github.com/diarchy/diarchy/server"
)

const (
	whyHang  = "calls stay in flight only while their group hangs, and a small budget would stop them sooner"
	whyQueue = "a small budget would stop the commands sooner"
	whyConns = "on a busy computer, idle connections time out before the last one is open"
)

var loadCases = map[string]limitCase{
	"calls in flight on one stream": {why: whyHang, bubble: func(r *row) {
		const each = 64
		r.within("calls in flight", messagesInFlight(r, commands(servertest.GroupName, each, kv.Put("k", nil, 0)), 10*r.n/each)*each, r.n, r.n)
	}},
	"bytes in flight on one stream": {why: whyHang, bubble: func(r *row) {
		const each = 1 << 20
		r.within("bytes in flight", messagesInFlight(r, commands(servertest.GroupName, 1, zeros[:each]), 10*r.n/each)*each, r.n, r.n)
	}},
	"requests at once on one HTTP/2 connection": {agent: func(r *row, a *agent) { // "open requests" fills such connections
		c := a.connect()
		r.works("the preface", errorOf(io.WriteString(c, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")))
		var frame [9]byte
		r.works("the settings", errorOf(io.ReadFull(c, frame[:])))
		const maxConcurrentStreams = 3
		streams := 0
		for range frame[2] / 6 {
			var setting struct {
				ID    uint16
				Value uint32
			}
			if r.works("a setting", binary.Read(c, binary.BigEndian, &setting)); setting.ID == maxConcurrentStreams {
				streams = int(setting.Value)
			}
		}
		r.within("streams", streams, r.n, r.n)
	}},
	"commands that wait at a leader": {why: whyQueue, bubble: func(r *row) {
		n := startNode(r, newKV)
		r.edge("one batch", func(count int) error { return proposeAll(r, n, count, kv.Put("k", nil, 0)) }, 10)
	}},
	"bytes of those commands": {why: whyQueue, bubble: func(r *row) {
		const each = 1 << 20
		n := startNode(r, newTalker)
		r.edge("one batch", func(bytes int) error {
			return proposeAll(r, n, (bytes+each-1)/each, zeros[:each-service.EntryOverhead])
		}, 10)
	}},
	"requests a second, of one token at one node": {agent: func(r *row, a *agent) {
		const rate = 5
		limited := a.apart()
		limited.token = "a-token-with-a-rate-limit"
		hash := sha256.Sum256([]byte(limited.token))
		access := &pb.Access{Name: "limited", Rules: []*pb.AccessRule{{Right: "read", Groups: "kv"}}}
		grant := func() error {
			return errorOf(a.grpc().SetAccess(r.Context(), &pb.SetAccessRequest{Access: access, TokenSha256: hash[:]}))
		}
		read := func() error { return errorOf(limited.http("GET", keys+"/small", nil)) }
		eventually.NoError(r, "add the token", grant)
		eventually.NoError(r, "the token's first read", read)
		list, err := a.grpc().ListAccess(r.Context(), &pb.ListAccessRequest{})
		r.works("list", err)
		r.within("the default", int(list.Access[0].GetRateLimit()), r.n, r.n)

		access.RateLimit = new(uint32(rate))
		r.works("set the rate limit", grant())
		served := 0
		for err = read(); err == nil && served < 100_000 || codeOf(err) == pb.CodeStopped; err = read() {
			served++
		}
		r.refused("past the limit", err)
		r.within("reads before the first refusal", served, rate, 100_000)
		for range 200 * rate {
			if err := read(); err != nil {
				r.refused("far past the limit", err)
			}
		}
		eventually.NoError(r, "a read after a pause", read)
	}},
	"connections that have sent a token": {why: whyConns,
		bubble: func(r *row) {
			p, _ := startPort(r, server.Config{})
			fillPlaces(r, p, r.n)
			for range 1000 {
				r.refused("past the limit", errorOf(p.connect().ask(head("GET", portKeys)+"\r\n")))
			}
		},
		agent: func(r *row, a *agent) {
			needFiles(r, 4*r.n)
			for range r.n + r.n/2 {
				c := a.connect()
				if _, err := bodyOf(c.ask(head("GET", keys+"/small") + "\r\n")); err != nil {
					r.refused("past the limit", err)
					c.Close()
				}
			}
		},
	},
	"other connections": {why: whyConns,
		bubble: func(r *row) {
			p, _ := startPort(r, server.Config{})
			fillPlaces(r, p, readTable(r.T)["connections that have sent a token"].n)
			var strangers []*conn
			for _, n := range []int{r.n, r.n + 1, 10 * r.n} {
				for len(strangers) < n {
					strangers = append(strangers, p.connect())
				}
				if synctest.Wait(); strangers[n-r.n].isClosed() || n > r.n && !strangers[n-r.n-1].isClosed() {
					r.Errorf("of %d connections, not exactly the newest %d are open", n, r.n)
				}
			}
		},
		agent: func(r *row, a *agent) {
			needFiles(r, 64*r.n)
			for range 24 * r.n {
				a.connect()
			}
			r.works("a probe", errorOf(a.connect().ask("GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n")))
			r.works("a new client", a.apart().put("k", nil))
		},
	},
	"viewers of the live page": {agent: func(r *row, a *agent) {
		view := func() error {
			answer, err := a.begin("GET", "/events", nil)
			if err == nil {
				go func() { _, _ = io.Copy(io.Discard, answer.Body) }()
			}
			return err
		}
		for range r.n {
			r.works("within the limit", view())
		}
		for range 10 * r.n {
			r.refused("past the limit", view())
		}
		r.works("the page", errorOf(a.http("GET", "/", nil)))
	}},
}

// discarding answers commands without executing them, because the log in memory would keep hundreds of megabytes.
type discarding struct{ service.Service }

func (discarding) Propose(context.Context, string, service.Command) (service.Receipt, error) {
	return service.Receipt{Token: service.Token{Number: 1}}, nil
}

func (d discarding) ProposeAsync(ctx context.Context, group string, cs []service.Command, done func(int, service.Receipt, error)) {
	go func() {
		for i, c := range cs {
			rec, err := d.Propose(ctx, group, c)
			done(i, rec, err)
		}
	}()
}

// messagesInFlight sends a message many times while the group hangs, and returns how many the node has
// read. Then it checks that all are answered.
func messagesInFlight(r *row, m *pb.StreamRequest, times int) int {
	cluster := servertest.New(r.T, 1)
	n := cluster.Node(0)
	n.Service = discarding{n.Service}
	p := startPortOf(r, server.Config{BudgetBytes: 64 * len(zeros)}, n)
	s, err := p.stream()
	r.works("open the stream", err)
	calls := len(m.Runs[0].Proposals)
	r.works("send", s.Send(m))
	r.works("the first answers, which show the size of results", s.await(calls))
	release := cluster.Hang()
	go func() {
		for i := 0; i < times && s.Send(m) == nil; i++ {
		}
	}()
	time.Sleep(5 * time.Second)
	read := cluster.Waiting()
	release()
	r.works("all answers", s.await(times*calls))
	return read
}

// proposeAll proposes a command many times in one batch, and returns one of the errors.
func proposeAll(r *row, n *node, count int, data []byte) error {
	batch, errs := make([]service.Command, count), make([]error, count)
	for i := range batch {
		batch[i].Data = data
	}
	var wg sync.WaitGroup
	wg.Add(count)
	n.ProposeAsync(r.Context(), "kv", batch, func(i int, _ service.Receipt, err error) {
		errs[i] = err
		wg.Done()
	})
	wg.Wait()
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}

func fillPlaces(r *row, p *port, n int) {
	for range n {
		r.works("within the limit", errorOf(bodyOf(p.connect().ask(head("GET", portKeys)+"\r\n"))))
	}
}

// isClosed reads what has arrived, and reports whether the node has closed the connection. It is for
// bubbles, where it takes a microsecond.
func (c *conn) isClosed() bool {
	_ = c.SetReadDeadline(time.Now().Add(time.Microsecond))
	_, err := io.Copy(io.Discard, c.in)
	_ = c.SetReadDeadline(time.Time{})
	return !errors.Is(err, os.ErrDeadlineExceeded)
}

// needFiles skips the rest of a test unless processes may have n file descriptors.
func needFiles(r *row, n int) {
	out, _ := exec.Command("sh", "-c", "ulimit -Hn").Output()
	if limit, err := strconv.Atoi(strings.TrimSpace(string(out))); err == nil && limit < n {
		r.Skipf("'ulimit -Hn' is %d, and the test needs %d", limit, n)
	}
}
