package main

import (
	"bytes"
	"context"
	"io"
	"net"
	"sync"
	"time"

	"github.com/diarchy/diarchy/client"
	api "github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
	"github.com/diarchy/diarchy/server"
)

// A limit server shows the highest speed that a service with Diarchy's client and client port can
// reach. It has no replicas: one process keeps the keys in memory. The benchmark starts two
// limit servers, and its table has a row for each. The server "limit" answers each message at once.
// The server "limit, steps" first does what a linearizable read needs, with as little work as
// possible: it asks one echo server, like a leader that asks a follower, and then another one, like
// a leader that asks its plugin. All reads that wait share both steps. For commands, a limitLog takes
// the place of the first step.

// limitNode is the service of a limit server. It executes commands and queries by itself, without a log or
// sessions. A real node answers the other requests.
type limitNode struct {
	api.Service
	addr             string
	follower, plugin *step // nil without steps
	log              *limitLog

	mu      sync.Mutex
	machine fsm.Machine
	last    api.Token
}

// Nodes implements service.Service.
func (n *limitNode) Nodes(context.Context) ([]api.NodeInfo, error) {
	self := n.Self()
	self.ClientAddr = n.addr
	return []api.NodeInfo{self}, nil
}

// Propose implements service.Service.
func (n *limitNode) Propose(ctx context.Context, _ string, c api.Command) (api.Receipt, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.last.Number++
	now := time.Now().UnixNano()
	var results [1]fsm.Result
	err := n.machine.Apply(ctx, fsm.Batch{Entries: []fsm.Entry{{Index: n.last.Number, Time: now, Data: c.Data}}, Time: now}, results[:])
	return api.Receipt{Token: n.last, Value: bytes.Clone(results[0].Value), Err: results[0].Err}, err
}

// Query implements service.Service.
func (n *limitNode) Query(ctx context.Context, _ string, q api.ReadQuery) (api.Answer, error) {
	n.mu.Lock()
	last := n.last
	n.mu.Unlock()
	now := time.Now()
	value, err := n.machine.Query(ctx, fsm.Query{Data: q.Data, Index: last.Number, Time: now.UnixNano()})
	return api.Answer{Value: value, Token: last, Time: now}, err
}

// ProposeAsync implements service.Service.
func (n *limitNode) ProposeAsync(ctx context.Context, group string, cs []api.Command, done func(int, api.Receipt, error)) {
	answer := func() {
		go func() {
			for i := range cs {
				rec, err := n.Propose(ctx, group, cs[i])
				done(i, rec, err)
			}
		}()
	}
	if n.log == nil {
		answer()
		return
	}
	n.log.do(len(cs), func() { n.plugin.do(len(cs), answer) })
}

// QueryAsync implements service.Service.
func (n *limitNode) QueryAsync(ctx context.Context, group string, qs []api.ReadQuery, done func(int, api.Answer, error)) {
	answer := func() {
		for i := range qs {
			a, err := n.Query(ctx, group, qs[i])
			done(i, a, err)
		}
	}
	if n.follower == nil {
		answer()
		return
	}
	n.follower.do(0, func() { n.plugin.do(len(qs), answer) })
}

// waiting collects requests, so that they take a step together.
type waiting struct {
	wake chan struct{} // has room for one signal

	mu       sync.Mutex
	requests int
	then     []func()
}

// do adds requests. After the step, the given function is called.
func (w *waiting) do(requests int, then func()) {
	w.mu.Lock()
	w.requests += requests
	w.then = append(w.then, then)
	w.mu.Unlock()
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

func (w *waiting) take() (requests int, then []func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	requests, then = w.requests, w.then
	w.requests, w.then = 0, nil
	return requests, then
}

// step asks an echo server. The callers that wait share one message.
type step struct {
	waiting
	conn net.Conn
}

// readBytes is what a step sends for each read. The echo server sends as many bytes back. Together
// they are about as many bytes as a query and its answer.
const readBytes = 160

func newStep(addr string) (*step, error) {
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		return nil, err
	}
	s := &step{conn: conn, waiting: waiting{wake: make(chan struct{}, 1)}}
	go s.run()
	return s, nil
}

func (s *step) run() {
	b := make([]byte, 1<<20)
	for range s.wake {
		reads, then := s.take()
		if len(then) == 0 {
			continue
		}
		n := 64 + reads*readBytes
		if _, err := s.conn.Write(b[:n]); err != nil {
			return
		}
		if _, err := io.ReadFull(s.conn, b[:n]); err != nil {
			return
		}
		for _, f := range then {
			f()
		}
	}
}

// serveLimit runs a limit server until its process is killed. The first address is its own. For the
// steps, there are the addresses of two echo servers, and then those of two followers with a disk.
func serveLimit(addrs []string, dir string) error {
	m, err := servertest.Start()
	if err != nil {
		return err
	}
	n := &limitNode{Service: m.Node, addr: addrs[0], machine: kv.New(), last: api.Token{History: m.Node.Cluster()}}
	if _, err := n.machine.Open(context.Background()); err != nil {
		return err
	}
	if len(addrs) > 1 {
		if n.follower, err = newStep(addrs[1]); err != nil {
			return err
		}
		if n.plugin, err = newStep(addrs[2]); err != nil {
			return err
		}
		if n.log, err = newLimitLog(dir, addrs[3:]); err != nil {
			return err
		}
	}
	s, err := server.New(server.Config{Service: n})
	if err != nil {
		return err
	}
	l, err := net.Listen("tcp", addrs[0])
	if err != nil {
		return err
	}
	return s.Serve(l)
}

func limitClient(name, addr string, pids []int) (*service, error) {
	c, err := client.New(client.Config{Addresses: []string{addr}})
	if err != nil {
		return nil, err
	}
	return kvService(name, c, servertest.GroupName, pids), nil
}
