// Package raw uses hashicorp/raft directly, with its fastest settings, as a reference for
// engines. Diarchy itself does not use this package.
package raw

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	wal "github.com/hashicorp/raft-wal"
	"go.etcd.io/bbolt"

	"github.com/diarchy/diarchy/internal/lab/bench/limit"
)

// Store is the kind of store for raft's log.
type Store string

// The kinds of stores.
const (
	WAL    Store = "wal"
	Bolt   Store = "boltdb"
	Memory Store = "memory"
)

// Cluster is three replicas in this process. They use TCP on loopback, and each has its own
// log.
type Cluster struct {
	nodes []*node // the first node is the leader
}

type node struct {
	*raft.Raft
	store io.Closer
	trans *raft.NetworkTransport
}

const replicas = 3

// Start starts a cluster with its logs in dir.
func Start(dir string, store Store) (*Cluster, error) {
	c := &Cluster{}
	if err := c.start(dir, store); err != nil {
		return nil, errors.Join(fmt.Errorf("start raft: %w", err), c.Close())
	}
	return c, nil
}

func (c *Cluster) start(dir string, store Store) error {
	var servers []raft.Server
	for i := range replicas {
		id := raft.ServerID(fmt.Sprintf("raw%d", i+1))
		n, err := startNode(filepath.Join(dir, string(id)), store, id)
		if err != nil {
			return err
		}
		c.nodes = append(c.nodes, n)
		servers = append(servers, raft.Server{ID: id, Address: n.trans.LocalAddr()})
	}
	if err := c.nodes[0].BootstrapCluster(raft.Configuration{Servers: servers}).Error(); err != nil {
		return err
	}
	for limit := time.Now().Add(30 * time.Second); time.Now().Before(limit); time.Sleep(10 * time.Millisecond) {
		if i := slices.IndexFunc(c.nodes, func(n *node) bool { return n.State() == raft.Leader }); i >= 0 {
			c.nodes[0], c.nodes[i] = c.nodes[i], c.nodes[0]
			return nil
		}
	}
	return errors.New("there is no leader after 30s")
}

// Apply commits and applies a command. The caller must not change data afterwards.
func (c *Cluster) Apply(data []byte) error { return c.nodes[0].Apply(data, 0).Error() }

// Rest waits until all replicas have applied everything, and then truncates their logs.
func (c *Cluster) Rest() error {
	if err := c.level(); err != nil {
		return err
	}
	for _, n := range c.nodes {
		if err := n.Snapshot().Error(); err != nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) {
			return err
		}
	}
	return nil
}

func (c *Cluster) level() error {
	at := c.nodes[0].AppliedIndex()
	for limit := time.Now().Add(30 * time.Second); ; time.Sleep(time.Millisecond) {
		if !slices.ContainsFunc(c.nodes, func(n *node) bool { return n.AppliedIndex() < at }) {
			return nil
		}
		if time.Now().After(limit) {
			return fmt.Errorf("a replica of raft is not at index %d after 30s", at)
		}
	}
}

// Close stops the cluster.
func (c *Cluster) Close() error {
	var errs []error
	for _, n := range c.nodes {
		errs = append(errs, n.Shutdown().Error())
		n.trans.CloseStreams() // close the outgoing connections, which raft leaves open
		errs = append(errs, n.store.Close())
	}
	return errors.Join(errs...)
}

type logStore interface {
	raft.LogStore
	raft.StableStore
}

func openStore(dir string, kind Store) (logStore, io.Closer, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, nil, err
	}
	switch kind {
	case WAL:
		s, err := wal.Open(dir)
		return s, s, err
	case Bolt:
		s, err := raftboltdb.New(raftboltdb.Options{
			Path: filepath.Join(dir, "raft.db"), BoltOptions: &bbolt.Options{NoFreelistSync: true, FreelistType: bbolt.FreelistMapType},
		})
		return s, s, err
	case Memory:
		return raft.NewInmemStore(), io.NopCloser(nil), nil
	}
	return nil, nil, fmt.Errorf("no store %q", kind)
}

func startNode(dir string, kind Store, id raft.ServerID) (*node, error) {
	store, closer, err := openStore(dir, kind)
	if err != nil {
		return nil, err
	}
	cache, err := raft.NewLogCache(10_000, store)
	if err != nil {
		return nil, errors.Join(err, closer.Close())
	}
	trans, err := raft.NewTCPTransportWithConfig("127.0.0.1:0", nil, &raft.NetworkTransportConfig{
		MaxPool: 3, MaxRPCsInFlight: 2, Timeout: 10 * time.Second, Logger: hclog.NewNullLogger(),
	})
	if err != nil {
		return nil, errors.Join(err, closer.Close())
	}
	conf := raft.DefaultConfig()
	conf.LocalID, conf.Logger = id, hclog.NewNullLogger()
	conf.MaxAppendEntries, conf.BatchApplyCh, conf.NoLegacyTelemetry = 1024, true, true
	conf.SnapshotInterval, conf.SnapshotThreshold = time.Hour, 1<<62
	r, err := raft.NewRaft(conf, &machine{state: map[uint64][]byte{}}, cache, store, raft.NewDiscardSnapshotStore(), trans)
	if err != nil {
		return nil, errors.Join(err, trans.Close(), closer.Close())
	}
	return &node{r, closer, trans}, nil
}

// machine is a raft.BatchingFSM that puts commands into a map.
type machine struct{ state map[uint64][]byte }

func (m *machine) Apply(l *raft.Log) any {
	m.state[limit.Key(l.Data)] = l.Data
	return nil
}

func (m *machine) ApplyBatch(logs []*raft.Log) []any {
	for _, l := range logs {
		if l.Type == raft.LogCommand {
			m.Apply(l)
		}
	}
	return make([]any, len(logs))
}

// Snapshot returns an empty snapshot. Nobody restores it, because Rest takes snapshots only
// when all replicas have applied everything.
func (m *machine) Snapshot() (raft.FSMSnapshot, error) { return empty{}, nil }

func (m *machine) Restore(rc io.ReadCloser) error { return rc.Close() }

type empty struct{}

func (empty) Persist(sink raft.SnapshotSink) error { return sink.Close() }
func (empty) Release()                             {}
