package benchlimit

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/client"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/logger"
	"github.com/lni/dragonboat/v4/statemachine"

	"github.com/diarchy/diarchy/internal/lab/bench/limit"
)

const (
	shard    = 1
	replicas = 3
	timeout  = time.Minute
)

// cluster has three replicas of dragonboat in this process. They use TCP on loopback, and each
// has its own directory. Commands have no session.
type cluster struct {
	hosts   []*dragonboat.NodeHost
	leader  *dragonboat.NodeHost
	session *client.Session
}

func startCluster(dir string) (*cluster, error) {
	for _, name := range []string{"dragonboat", "raft", "rsm", "transport", "logdb", "grpc", "config", "utils", "settings"} {
		logger.GetLogger(name).SetLevel(logger.ERROR)
	}
	members := map[uint64]dragonboat.Target{}
	for i := range uint64(replicas) {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		members[i+1] = l.Addr().String()
		_ = l.Close() // dragonboat listens there itself
	}
	c := &cluster{}
	for id, address := range members {
		if err := c.startHost(filepath.Join(dir, fmt.Sprint(id)), id, address, members); err != nil {
			return nil, errors.Join(fmt.Errorf("start dragonboat: %w", err), c.Close())
		}
	}
	for deadline := time.Now().Add(timeout); c.leader == nil; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			return nil, errors.Join(fmt.Errorf("dragonboat has no leader after %s", timeout), c.Close())
		}
		for _, h := range c.hosts {
			if id, _, ok, _ := h.GetLeaderID(shard); ok && members[id] == h.RaftAddress() {
				c.leader, c.session = h, h.GetNoOPSession(shard)
			}
		}
	}
	return c, nil
}

func (c *cluster) startHost(dir string, id uint64, address string, members map[uint64]dragonboat.Target) error {
	h, err := dragonboat.NewNodeHost(config.NodeHostConfig{NodeHostDir: dir, RTTMillisecond: 10, RaftAddress: address})
	if err != nil {
		return err
	}
	c.hosts = append(c.hosts, h)
	return h.StartReplica(members, false, newMachine, config.Config{ShardID: shard, ReplicaID: id, ElectionRTT: 20, HeartbeatRTT: 2, CheckQuorum: true})
}

// Apply implements bench.Target.
func (c *cluster) Apply(data []byte) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	_, err := c.leader.SyncPropose(ctx, c.session, data)
	return err
}

func (c *cluster) Close() error {
	for _, h := range c.hosts {
		h.Close()
	}
	return nil
}

// machine puts commands into a map, like the state machines in the benchmarks of the other engines.
type machine struct{ state map[uint64][]byte }

func newMachine(uint64, uint64) statemachine.IStateMachine { return &machine{map[uint64][]byte{}} }

func (m *machine) Update(e statemachine.Entry) (statemachine.Result, error) {
	key := limit.Key(e.Cmd)
	m.state[key] = append(m.state[key][:0], e.Cmd...)
	return statemachine.Result{}, nil
}

func (m *machine) Lookup(any) (any, error) { return nil, errors.ErrUnsupported }

func (m *machine) SaveSnapshot(io.Writer, statemachine.ISnapshotFileCollection, <-chan struct{}) error {
	return nil
}

func (m *machine) RecoverFromSnapshot(io.Reader, []statemachine.SnapshotFile, <-chan struct{}) error {
	return nil
}

func (m *machine) Close() error { return nil }
