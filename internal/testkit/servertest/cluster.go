// Package servertest gives tests of servers and clients a real node whose failures they choose. The node keeps its
// files in memory, and has a group that runs the bundled key-value machine.
//
// A Cluster shows that one node under several names, so that a test decides who leads, without an election. For
// replication and real failovers, use internal/testkit/noderig. Read cluster.go first, then node.go.
package servertest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/lab/inprocess"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/vsrengine"
)

// GroupName is the name of the group.
const GroupName = "orders"

// Cluster has the real node, and the failures that all its Nodes share.
type Cluster struct {
	t     testing.TB
	real  *framework.Node
	nodes []*Node

	mu       sync.Mutex
	leader   int                                 // index of the leader; -1 for none
	sessions map[service.SessionID]service.Owner // the open ones
	lose     int                                 // number of further proposals whose answers get lost after execution
	fail     []error
	hang     chan struct{}                // if not nil, all requests wait until this channel is closed
	held     int                          // number of requests that wait for the channel "hang"
	forgets  bool                         // see ForgetResults
	oldest   uint64                       // see Compact
	report   func(*service.MachineStatus) // see ReportMachine; may be nil
}

// New makes a cluster of n nodes, which ends with the test. The first is the leader. It works in a synctest bubble too.
func New(t testing.TB, n int) *Cluster {
	t.Helper()
	m, err := Start()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), eventually.Patience)
		defer cancel()
		if err := m.Close(ctx); err != nil {
			t.Errorf("close the node: %v", err)
		}
	})
	c := &Cluster{t: t, real: m.Node, sessions: map[service.SessionID]service.Owner{}}
	for i := range n {
		c.nodes = append(c.nodes, &Node{Service: m.Node, c: c, i: i, id: engine.NodeID(fmt.Sprintf("00000000-0000-0000-0000-%012d", i))})
	}
	if n > 0 {
		c.nodes[0].id = m.Info.ID
	}
	return c
}

// Start starts only the real node, for a program that is no test. It returns when the group serves.
func Start() (*inprocess.Member, error) {
	ctx, cancel := context.WithTimeout(context.Background(), eventually.Patience)
	defer cancel()
	cluster := inprocess.New(inprocess.Config{Dir: "/data", Network: memnet.New(1)})
	m, err := cluster.Start(ctx, framework.NodeConfig{
		Name: "n1", Version: "test", FS: memfs.New(), Engines: map[string]engine.Driver{"raft": vsrengine.Driver()},
		Machines: func(string, string) (fsm.Factory, error) {
			return func(context.Context) (fsm.Machine, error) { return kv.New(), nil }, nil
		},
		// A busy computer must not look like a failure.
		LeaderWait: time.Hour, CallTimeout: time.Hour, StallAfter: time.Hour, MachineStallAfter: time.Hour,
	}, nil)
	if err != nil {
		return nil, err
	}
	err = cluster.Form(ctx)
	if err == nil {
		err = m.Node.AwaitRegistered(ctx)
	}
	if err == nil {
		_, err = m.Node.Ensure(ctx, service.GroupSpec{Name: GroupName, Machine: "builtin:kv", Replicas: 1})
	}
	if err == nil {
		_, err = m.Node.Query(ctx, GroupName, service.ReadQuery{Data: kv.GetQuery("k")})
	}
	if err != nil {
		return nil, errors.Join(err, m.Close(ctx))
	}
	return m, nil
}

// Node returns the i-th node.
func (c *Cluster) Node(i int) *Node { return c.nodes[i] }

// Lead makes the i-th node the leader; -1 leaves the group without a leader.
func (c *Cluster) Lead(i int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.leader = i
}

// LoseAnswers makes the next n proposals execute but fail with outcome_unknown.
func (c *Cluster) LoseAnswers(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lose = n
}

// FailNext makes the next requests for the leader fail with these errors, in order, without any effect.
func (c *Cluster) FailNext(errs ...error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.fail = append(c.fail, errs...)
}

// ForgetResults makes each repeated command fail with result_gone.
func (c *Cluster) ForgetResults() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.forgets = true
}

// Compact makes a tail fail that begins before the given number.
func (c *Cluster) Compact(oldest uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.oldest = oldest
}

// ReportMachine has a function change the machine's status before a node reports it.
func (c *Cluster) ReportMachine(edit func(*service.MachineStatus)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.report = edit
}

// Hang blocks the requests for the leader until the returned function is called.
func (c *Cluster) Hang() (release func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	hang := make(chan struct{})
	c.hang = hang
	return func() {
		c.mu.Lock()
		c.hang = nil
		c.mu.Unlock()
		close(hang)
	}
}

// Waiting returns how many requests are blocked by Hang.
func (c *Cluster) Waiting() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.held
}

// Number returns the number of the last command, which includes all that were answered.
func (c *Cluster) Number() uint64 {
	a, err := c.real.Query(context.Background(), GroupName, service.ReadQuery{Data: kv.GetQuery("k")})
	if err != nil {
		c.t.Errorf("read the group's number: %v", err)
	}
	return a.Token.Number
}

// Executed returns how often the log has this command.
func (c *Cluster) Executed(command []byte) (times int) {
	last := c.Number()
	if last == 0 {
		return 0
	}
	err := c.real.TailFrom(context.Background(), GroupName, service.Token{Number: 1}, func(e service.TailEntry) error {
		if bytes.Equal(e.Data, command) {
			times++
		}
		if e.Number >= last {
			return io.EOF
		}
		return nil
	})
	if !errors.Is(err, io.EOF) {
		c.t.Errorf("read the log: %v", err)
	}
	return times
}

// Sessions returns the number of open sessions.
func (c *Cluster) Sessions() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.sessions)
}

// ExpireSessions ends every session.
func (c *Cluster) ExpireSessions() {
	c.mu.Lock()
	sessions := c.sessions
	c.sessions = map[service.SessionID]service.Owner{}
	c.mu.Unlock()
	for id, owner := range sessions {
		if err := c.real.CloseSession(context.Background(), GroupName, id, owner); err != nil {
			c.t.Errorf("end a session: %v", err)
		}
	}
}

// fault waits until Hang is released, then returns the next error of FailNext.
func (c *Cluster) fault(ctx context.Context) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if hang := c.hang; hang != nil {
		c.held++
		c.mu.Unlock()
		var err error
		select {
		case <-hang:
		case <-ctx.Done():
			err = engine.ErrMaybe.Because("%s", ctx.Err())
		}
		c.mu.Lock()
		c.held--
		if err != nil {
			return err
		}
	}
	if len(c.fail) == 0 {
		return nil
	}
	err := c.fail[0]
	c.fail = c.fail[1:]
	return err
}

// answer applies LoseAnswers and ForgetResults to the result of a proposal.
func (c *Cluster) answer(rec service.Receipt, err error) (service.Receipt, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case rec.Duplicate && c.forgets:
		e := engine.ErrResultGone.Because("command %d was executed; its result is no longer kept", rec.Token.Number)
		e.Index, e.Duplicate = rec.Token.Number, true
		return service.Receipt{}, e
	case err == nil && !rec.Duplicate && c.lose > 0:
		c.lose--
		return service.Receipt{}, engine.ErrMaybe
	}
	return rec, err
}

// editStatus applies ReportMachine.
func (c *Cluster) editStatus(r *service.ReplicaStatus) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.report != nil {
		c.report(&r.Machine)
	}
}
