// Package servertest simulates a cluster in memory behind service.Service, for tests of
// servers and clients. It has one group, which runs the bundled key-value machine.
// There are sessions and leaders but no consensus: all nodes share one log. Tests
// inject faults with methods such as LoseAnswers.
//
// Do not use it to test engines: framework/enginetest does that. Read cluster.go first, then
// service.go for the nodes.
package servertest

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
)

// GroupName is the name of the only group.
const GroupName = "orders"

// Cluster is the state that all nodes share.
type Cluster struct {
	mu       sync.Mutex
	machine  fsm.Machine
	history  engine.UUID
	number   uint64
	log      []service.TailEntry
	oldest   uint64 // number of the first command that the log still has
	grown    chan struct{}
	sessions map[service.SessionID]*session
	leader   int // index of the leader; -1 for none
	executed map[string]int
	nodes    []*Node

	lose     int // number of further proposals whose answers get lost after execution
	fail     []error
	hang     chan struct{} // if not nil, all calls wait until this channel is closed
	held     int           // number of calls that wait for the channel "hang"
	watching int           // number of WaitIndex calls in progress
	kind     string
}

type session struct {
	ackedBelow uint64
	seen       map[uint64]service.Receipt
	gone       bool // the session's results have been dropped
}

// New makes a cluster of n nodes. The first is the leader.
func New(n int) *Cluster {
	m, err := newMachine()
	if err != nil {
		panic(err) // the bundled machine always opens
	}
	c := &Cluster{
		machine: m, history: engine.UUID{15: 7}, oldest: 1, grown: make(chan struct{}),
		sessions: map[service.SessionID]*session{}, executed: map[string]int{}, kind: "kv",
	}
	for i := range n {
		c.nodes = append(c.nodes, &Node{c: c, i: i, id: engine.NodeID(fmt.Sprintf("00000000-0000-0000-0000-%012d", i+1))})
	}
	return c
}

func newMachine() (fsm.Machine, error) {
	m := kv.New()
	_, err := m.Open(context.Background())
	return m, err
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

// FailNext makes the next calls fail with these errors, in order, without any effect.
func (c *Cluster) FailNext(errs ...error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.fail = append(c.fail, errs...)
}

// Hang blocks all calls until the returned function is called.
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

// Waiting returns how many calls are blocked by Hang.
func (c *Cluster) Waiting() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.held
}

// Watching returns how many WaitIndex calls are in progress.
func (c *Cluster) Watching() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.watching
}

// Executed returns how often this command was executed.
func (c *Cluster) Executed(command []byte) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.executed[string(command)]
}

// Number returns the number of the last command.
func (c *Cluster) Number() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.number
}

// ExpireSessions evicts every session.
func (c *Cluster) ExpireSessions() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.sessions)
}

// ForgetResults drops the sessions' stored results. The sessions still know which
// commands were executed.
func (c *Cluster) ForgetResults() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.sessions {
		s.gone = true
	}
}

// Sessions returns the number of open sessions.
func (c *Cluster) Sessions() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.sessions)
}

// Compact drops the log entries with lower numbers than the given one.
func (c *Cluster) Compact(from uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.log = c.log[from-c.oldest:]
	c.oldest = from
}

// MachineName changes the machine name in the replicas' status.
func (c *Cluster) MachineName(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.kind = name
}

// fault waits until Hang is released, then returns the next error of FailNext.
func (c *Cluster) fault(ctx context.Context) error {
	c.mu.Lock()
	hang := c.hang
	if hang != nil {
		c.held++
	}
	c.mu.Unlock()
	if hang != nil {
		var err error
		select {
		case <-hang:
		case <-ctx.Done():
			err = engine.ErrMaybe.Because("%s", ctx.Err())
		}
		c.mu.Lock()
		c.held--
		c.mu.Unlock()
		if err != nil {
			return err
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.fail) == 0 {
		return nil
	}
	err := c.fail[0]
	c.fail = c.fail[1:]
	return err
}

// execute runs a command, unless its session has already executed it.
func (c *Cluster) execute(cmd service.Command) (service.Receipt, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var s *session
	if cmd.Session.ID != (service.SessionID{}) {
		if s = c.sessions[cmd.Session.ID]; s == nil {
			return service.Receipt{}, engine.ErrSessionExpired
		}
		if rec, ok := s.seen[cmd.Session.Seq]; ok {
			if s.gone {
				e := engine.ErrResultGone.Because("command %d was executed; its result is no longer kept", rec.Token.Number)
				e.Index, e.Duplicate = rec.Token.Number, true
				return service.Receipt{}, e
			}
			rec.Duplicate = true
			return rec, nil
		}
		if cmd.Session.Seq < s.ackedBelow { // a late copy, from a connection that its client has given up
			return service.Receipt{}, engine.ErrResultGone
		}
		s.ackedBelow = max(s.ackedBelow, cmd.Session.AckedBelow)
		for seq := range s.seen {
			if seq < s.ackedBelow {
				delete(s.seen, seq)
			}
		}
	}
	rec, err := c.applyLocked(cmd.Data)
	if err != nil {
		return rec, err
	}
	if s != nil {
		s.seen[cmd.Session.Seq] = rec
	}
	if c.lose > 0 {
		c.lose--
		return service.Receipt{}, engine.ErrMaybe
	}
	return rec, nil
}

func (c *Cluster) applyLocked(data []byte) (service.Receipt, error) {
	c.number++
	now := time.Now()
	var results [1]fsm.Result
	batch := fsm.Batch{Entries: []fsm.Entry{{Index: c.number, Time: now.UnixNano(), Data: data}}, Time: now.UnixNano()}
	if err := c.machine.Apply(context.Background(), batch, results[:]); err != nil {
		return service.Receipt{}, engine.ErrInternal.Because("%s", err)
	}
	c.executed[string(data)]++
	c.log = append(c.log, service.TailEntry{Number: c.number, Time: now, Data: append([]byte(nil), data...)})
	close(c.grown)
	c.grown = make(chan struct{})
	value := append([]byte(nil), results[0].Value...)
	return service.Receipt{Token: service.Token{History: c.history, Number: c.number}, Value: value, Err: results[0].Err}, nil
}
