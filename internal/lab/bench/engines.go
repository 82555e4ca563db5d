package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/internal/testkit/testnet"
)

// EnginesConfig is the configuration for StartEngines.
type EnginesConfig struct {
	Driver engine.Driver
	// Replicas is the number of replicas; 0 means 3.
	Replicas   int
	Durability string
	Options    map[string]string
	// Apart runs each replica except the first in its own process. The benchmark starts these
	// processes.
	Apart bool
	// Work is what the hosts do with each command.
	Work HostWork
}

// Engines are the replicas of one group without the framework's layers: no sessions, no
// digests, and a minimal Host. They run in this process, unless EnginesConfig.Apart is set.
// They use TCP on loopback, and each has its own directory.
type Engines struct {
	b       *testing.B
	c       EnginesConfig
	dir     string
	members []engine.Member
	nodes   []node
	calls   *calls
	book    *testnet.Network
	leader  atomic.Pointer[member]
	// Disturbed counts the commands that Apply has sent again after a change of leader. Some
	// of them may have been executed twice.
	Disturbed atomic.Int64
}

// node is one replica, in this or another process.
type node interface {
	start() error
	stop() error
	// at returns the last position that the replica's machine has applied. The second result is
	// false if the replica is not running.
	at() (through engine.Position, ok bool)
	// The method "until" returns when the replica's machine has applied the given position.
	until(engine.Position) error
	// installs returns the number of snapshots that the replica was restored from.
	installs() int
	// snapshot takes a snapshot of the given size at the current position.
	snapshot(size int64) error
}

// EntryBytesMax is the maximum size of a command.
const EntryBytesMax = 1 << 20

// waitMax is the timeout of every wait. If it passes, the benchmark fails.
const waitMax = 5 * time.Minute

var benchGroup = engine.GroupIdentity{ID: engine.UUID{2}, Name: "bench"}

// StartEngines starts the replicas of a group. They stop when the benchmark ends.
func StartEngines(b *testing.B, c EnginesConfig) *Engines {
	b.Helper()
	c.Replicas = cmp.Or(c.Replicas, 3)
	s := &Engines{b: b, c: c, dir: b.TempDir(), calls: newCalls(), book: testnet.OverTCP()}
	for i := range c.Replicas {
		s.members = append(s.members, engine.Member{ID: nodeID(i)})
	}
	for i := range s.members {
		s.nodes = append(s.nodes, s.newNode(i))
		endWith(b, s.nodes[i].stop)
	}
	for _, n := range s.nodes {
		s.must(n.start())
	}
	s.awaitLeader()
	return s
}

func nodeID(i int) engine.NodeID { return engine.NodeID(fmt.Sprintf("node-%d", i+1)) }

func (s *Engines) newNode(i int) node {
	r := &member{
		id: nodeID(i), c: s.c, dir: filepath.Join(s.dir, string(nodeID(i))), members: s.members, calls: s.calls, book: s.book, moved: s.tellPeers,
	}
	if s.c.Apart && i > 0 {
		return &remoteMember{member: r}
	}
	return r
}

// tellPeers sends the current addresses of all replicas to the followers' processes.
func (s *Engines) tellPeers() {
	for _, n := range s.nodes {
		if a, ok := n.(*remoteMember); ok {
			a.tellPeers()
		}
	}
}

func (s *Engines) must(err error) {
	s.b.Helper()
	if err != nil {
		s.b.Fatal(err)
	}
}

// Apply implements Target.
func (s *Engines) Apply(data []byte) error {
	own, leave := s.Client()
	defer leave()
	return own.Apply(data)
}

// Client implements PerClient.
func (s *Engines) Client() (own Target, leave func()) {
	c := s.calls.take()
	c.engines = s
	return c, func() { s.calls.give(c) }
}

// Apply implements Target. After a change of leader, it sends the command to the new leader. It waits in
// this function itself, like the limit program: after a wait, the processor mispredicts each return.
func (c *call) Apply(data []byte) error {
	for s := c.engines; ; {
		var err error = engine.ErrNotLeader
		if s.leader.Load().propose(c, data) {
			err = <-c.done
		}
		switch {
		case err == nil && s.c.Work >= ReturnReceipts:
			return c.takeReceipt()
		case err == nil:
			return nil
		case errors.Is(err, engine.ErrBusy), errors.Is(err, engine.ErrTooLarge), errors.Is(err, engine.ErrInvalid):
			return err
		}
		s.Disturbed.Add(1)
		if err := s.find(); err != nil {
			return err
		}
	}
}

func (c *call) takeReceipt() error {
	if c.receipt.Token.Number == 0 {
		return errors.New("a command got no receipt")
	}
	c.receipt.Token.Number = 0
	return nil
}

// awaitLeader waits until a replica in this process is the leader.
func (s *Engines) awaitLeader() { s.must(s.find()) }

func (s *Engines) find() error {
	for limit := time.Now().Add(waitMax); time.Now().Before(limit); time.Sleep(time.Millisecond) {
		for _, n := range s.nodes {
			if r, ok := n.(*member); ok && r.leads() {
				s.leader.Store(r)
				return nil
			}
		}
	}
	return errors.New("the group has no leader")
}

// Rest implements Rester. It waits until all machines have applied the same position. Then each
// replica takes an empty snapshot, so that its engine can truncate the log.
func (s *Engines) Rest() error {
	return s.snapshot(0)
}

// FillLog implements Filler.
func (s *Engines) FillLog() error {
	if s.c.Durability == "memory" {
		return nil
	}
	return fillLog(s)
}

// snapshot waits until all machines have applied the same position. Then each replica takes
// a snapshot of the given size.
func (s *Engines) snapshot(size int64) error {
	if err := s.Level(); err != nil {
		return err
	}
	for _, n := range s.nodes {
		if _, ok := n.at(); !ok {
			continue
		}
		if err := n.snapshot(size); err != nil {
			return fmt.Errorf("take a snapshot: %w", err)
		}
	}
	return nil
}

// Level waits until all running replicas have caught up with the leader's current position.
func (s *Engines) Level() error {
	at, _ := s.leader.Load().at()
	for _, n := range s.nodes {
		if _, ok := n.at(); !ok {
			continue
		}
		if err := n.until(at); err != nil {
			return err
		}
	}
	return nil
}

func (s *Engines) follower() node {
	for _, n := range s.nodes {
		if n != node(s.leader.Load()) {
			return n
		}
	}
	return nil
}

// member is a replica in this process.
type member struct {
	id      engine.NodeID
	c       EnginesConfig
	dir     string
	members []engine.Member
	calls   *calls
	book    *testnet.Network
	moved   func() // called when an address of a replica has changed

	now atomic.Pointer[running] // nil until the first start
}

// running is a member's engine with what the engine uses.
type running struct {
	engine  engine.Engine // nil while the replica is not running
	host    *host
	streams *streamnet.Net
}

func (r *member) start() error {
	if err := os.MkdirAll(r.dir, 0o700); err != nil {
		return err
	}
	streams, err := r.book.Connect(r.id, nil)
	if err != nil {
		return err
	}
	r.moved()
	host := newHost(r.calls, r.c.Work)
	engine, err := r.c.Driver.New(context.Background(), engine.Config{
		Cluster: testnet.Cluster, Group: benchGroup, Self: r.id, Dir: r.dir, Bootstrap: r.members, Streams: streams, Host: host,
		CreatedLevel: level.Max, OriginalLevel: level.Max,
		Durability: r.c.Durability, Options: r.c.Options, EntryBytesMax: EntryBytesMax, QueueBytesMax: 1 << 30,
	})
	if err != nil {
		host.stop()
		return errors.Join(fmt.Errorf("start %s: %w", r.id, err), streams.Close())
	}
	r.now.Store(&running{engine, host, streams})
	return nil
}

func (r *member) stop() error {
	was := r.now.Load()
	if was == nil || was.engine == nil {
		return nil
	}
	r.now.Store(&running{host: was.host})
	defer was.host.stop()
	return errors.Join(was.engine.Close(context.Background()), was.streams.Close())
}

func (r *member) running() (engine.Engine, *host) {
	if now := r.now.Load(); now != nil {
		return now.engine, now.host
	}
	return nil, nil
}

func (r *member) leads() bool {
	e, _ := r.running()
	return e != nil && e.Status().Role == engine.RoleLeader
}

// propose reports false if the replica is not running.
func (r *member) propose(c *call, data []byte) bool {
	e, _ := r.running()
	if e == nil {
		return false
	}
	if r.c.Work >= StampCommands {
		data = c.stamp(data)
	}
	c.batch[0].Data = data
	e.Propose(c.batch[:])
	return true
}

func (r *member) at() (engine.Position, bool) {
	e, h := r.running()
	if e == nil {
		return 0, false
	}
	through, _ := h.at()
	return through, true
}

func (r *member) installs() int {
	_, h := r.running()
	_, n := h.at()
	return n
}

func (r *member) until(at engine.Position) error {
	e, h := r.running()
	if e == nil {
		return fmt.Errorf("%s does not run", r.id)
	}
	select {
	case <-h.until(at):
		return nil
	case <-time.After(waitMax):
		through, _ := h.at()
		return fmt.Errorf("%s is at %d and not at %d after %s", r.id, through, at, waitMax)
	}
}

func (r *member) snapshot(size int64) error {
	e, h := r.running()
	if e == nil {
		return fmt.Errorf("%s does not run", r.id)
	}
	through, _ := h.at()
	if through == 0 || e.Status().Snapshot >= through {
		return nil
	}
	return e.Snapshot(context.Background(), through, payload{size, snapshotRate()})
}

func yieldTo(e engine.Engine, to engine.NodeID) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	_ = e.Transfer(ctx, to) // ignore the error, because the caller retries
}
