package raftengine

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/testkit/enginerig"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
	"github.com/diarchy/diarchy/internal/testkit/testnet"
	"github.com/hashicorp/raft"
)

func TestMain(m *testing.M) { enginerig.Main(m) }

// within is the timeout of every wait.
const within = enginerig.Within

type text = enginerig.Text

var numbered = enginerig.Numbered

// cluster is a group over an in-memory network in a synctest bubble, or over TCP.
type cluster struct{ enginerig.Cluster[*node] }

type node struct {
	enginerig.Replica[*replica]
	c     *cluster
	hooks testHooks
	disk  *faultyBackend
}

// bubble runs a test with n voters over an in-memory network, in virtual time.
func bubble(t *testing.T, n int, f func(t *testing.T, c *cluster)) {
	t.Helper()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, n, dir, testnet.InMemory(memnet.Quality{Delay: 200 * time.Microsecond}))
		defer c.Close()
		f(t, c)
	})
}

// newCluster creates n stopped replicas. If dir is set, each replica gets its own
// directory in dir.
func newCluster(t *testing.T, n int, dir string, network *testnet.Network) *cluster {
	c := &cluster{}
	c.Group = enginerig.NewGroup(t, network, n)
	for range n {
		c.add(dir, c.First)
	}
	return c
}

func (c *cluster) add(dir string, first []engine.Member) *node {
	id := c.Name()
	n := &node{c: c, Replica: enginerig.NewReplica[*replica](&c.Group, id, first)}
	n.Config.Logger = testLogger(c.T, id)
	n.hooks.backend = func(b backend) backend { n.disk = &faultyBackend{backend: b}; return n.disk }
	n.New = func(conf engine.Config) (*replica, error) { return start(context.Background(), conf, n.hooks) }
	c.Nodes = append(c.Nodes, n)
	if dir != "" {
		n.Config.Dir = filepath.Join(dir, string(id))
		if err := os.MkdirAll(n.Config.Dir, 0o700); err != nil {
			c.T.Fatal(err)
		}
	}
	return n
}

// testLogger is silent unless RAFTENGINE_LOG is set.
func testLogger(t *testing.T, id engine.NodeID) *slog.Logger {
	return enginerig.Logger(t, "RAFTENGINE_LOG", "node", id)
}

// inMemory makes the replicas keep their data in memory: it removes the directories from their
// configuration.
func (c *cluster) inMemory() *cluster {
	for _, n := range c.Nodes {
		n.Config.Dir = ""
	}
	return c
}

func (c *cluster) option(key, value string) *cluster {
	for _, n := range c.Nodes {
		if n.Config.Options == nil {
			n.Config.Options = map[string]string{}
		}
		n.Config.Options[key] = value
	}
	return c
}

func (n *node) ctx(d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	n.c.T.Cleanup(cancel)
	return ctx
}

// faultyBackend can delay a backend's calls or make them fail.
type faultyBackend struct {
	backend
	mu    sync.Mutex
	gate  chan struct{} // if set, writes wait until it is closed
	fails map[string]error
	reads int // calls of GetLog
}

func (b *faultyBackend) hang() (release func()) {
	gate := make(chan struct{})
	b.mu.Lock()
	b.gate = gate
	b.mu.Unlock()
	return func() {
		b.mu.Lock()
		b.gate = nil
		b.mu.Unlock()
		close(gate)
	}
}

func (b *faultyBackend) fail(call string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.fails == nil {
		b.fails = map[string]error{}
	}
	b.fails[call] = errors.New("injected: no space left on device")
}

func (b *faultyBackend) wait(call string) error {
	b.mu.Lock()
	gate, err := b.gate, b.fails[call]
	b.mu.Unlock()
	if gate != nil {
		<-gate
	}
	return err
}

func (b *faultyBackend) StoreLogs(logs []*raft.Log) error {
	if err := b.wait("StoreLogs"); err != nil {
		return err
	}
	return b.backend.StoreLogs(logs)
}

func (b *faultyBackend) GetLog(index uint64, l *raft.Log) error {
	b.mu.Lock()
	err := b.fails["GetLog"]
	b.reads++
	b.mu.Unlock()
	if err != nil {
		return err
	}
	return b.backend.GetLog(index, l)
}

func (b *faultyBackend) SetUint64(key []byte, v uint64) error {
	if err := b.wait("SetUint64"); err != nil {
		return err
	}
	return b.backend.SetUint64(key, v)
}

// entries returns entries with the indexes first to last. The data of each entry names its
// index and term.
func entries(term, first, last uint64) (logs []*raft.Log) {
	for i := first; i <= last; i++ {
		logs = append(logs, &raft.Log{Index: i, Term: term, Data: fmt.Appendf(nil, "<%d of term %d>", i, term)})
	}
	return logs
}
