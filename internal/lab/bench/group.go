package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/testnet"
)

// replicas is the default number of replicas.
const replicas = 3

// Group is the replicas of a group in this process. They use TCP on loopback, and each
// has its own directory.
type Group struct {
	all    []*replica.Group
	memory bool // there is no log on disk
	leader atomic.Pointer[replica.Group]
}

// Replicas returns all replicas.
func (g *Group) Replicas() []*replica.Group { return g.all }

// Apply implements Target. After a change of leader, it uses the new leader.
func (g *Group) Apply(data []byte) error {
	for {
		_, err := g.leader.Load().Propose(context.Background(), service.Command{Data: data})
		if err == nil || engine.AsError(err).Code != engine.CodeNotLeader {
			return err
		}
		for _, one := range g.all {
			if one.EngineStatus().Role == engine.RoleLeader {
				g.leader.Store(one)
			}
		}
		time.Sleep(time.Millisecond)
	}
}

// Rest implements Rester. It takes a snapshot on each replica, so that the logs can be
// truncated.
func (g *Group) Rest() error {
	for _, r := range g.all {
		if _, err := r.Snapshot(context.Background()); err != nil && !errors.Is(err, engine.ErrUnsupported) && !errors.Is(err, fsm.ErrUnsupported) {
			return fmt.Errorf("take a snapshot: %w", err)
		}
	}
	return nil
}

// FillLog implements Filler.
func (g *Group) FillLog() error {
	if g.memory {
		return nil
	}
	return fillLog(g)
}

// StartGroupOn starts a group with the engine, durability and other settings of c. The group stops when
// the benchmark ends. The function "machine" returns the factory for the state machine of each replica.
func StartGroupOn(b *testing.B, c EnginesConfig, machine func(member int) fsm.Factory) *Group {
	b.Helper()
	dir := b.TempDir()
	members, streams := Connect(b, cmp.Or(c.Replicas, replicas))
	g := &Group{memory: c.Durability == "memory"}
	for i, m := range members {
		one, err := replica.OpenGroup(context.Background(), replica.GroupConfig{
			Cluster: testnet.Cluster, Identity: benchGroup, Self: m.ID, Dir: filepath.Join(dir, string(m.ID)), Bootstrap: members,
			Engine: c.Driver, Durability: c.Durability, EngineOptions: c.Options, Streams: streams[i], Machine: machine(i),
			Snapshots: replica.SnapshotPolicy{Entries: 1 << 60, Bytes: 1 << 60},
		})
		if err != nil {
			b.Fatal(err)
		}
		endWith(b, func() error { return one.Close(context.Background()) })
		g.all = append(g.all, one)
	}
	g.leader.Store(leaderOf(b, g.all))
	for _, one := range g.all {
		eventually.True(b, "all machines are running", func() bool { return one.Status().Machine.State == "running" })
	}
	return g
}

// Connect opens the streams between the replicas of a group in this process. They close
// when the benchmark ends.
func Connect(b *testing.B, count int) (members []engine.Member, streams []*streamnet.Net) {
	b.Helper()
	network := testnet.OverTCP()
	for i := range count {
		s, err := network.Connect(nodeID(i), nil)
		if err != nil {
			b.Fatal(err)
		}
		endWith(b, s.Close)
		members, streams = append(members, engine.Member{ID: nodeID(i)}), append(streams, s)
	}
	return members, streams
}

func leaderOf(b *testing.B, groups []*replica.Group) *replica.Group {
	b.Helper()
	for limit := time.Now().Add(30 * time.Second); ; time.Sleep(10 * time.Millisecond) {
		for _, g := range groups {
			ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
			_, err := g.Query(ctx, service.ReadQuery{})
			cancel()
			if engine.AsError(err).Code != engine.CodeNotLeader && g.EngineStatus().Role == engine.RoleLeader {
				return g
			}
		}
		if time.Now().After(limit) {
			b.Fatal("the group has no leader")
		}
	}
}

// MapMachine makes state machines that put copies of the commands into a map.
func MapMachine(int) fsm.Factory {
	return func(context.Context) (fsm.Machine, error) { return &mapMachine{state: map[uint64][]byte{}}, nil }
}

// mapMachine supports snapshots so that logs can be truncated. The snapshots are empty, because
// nothing ever reads the state.
type mapMachine struct {
	fsm.Base
	state map[uint64][]byte
}

func (m *mapMachine) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{Name: "map", Version: "1"}, nil
}

func (m *mapMachine) Apply(_ context.Context, batch fsm.Batch, _ []fsm.Result) error {
	for i := range batch.Entries {
		storeCopy(m.state, batch.Entries[i].Data)
	}
	return nil
}

func (m *mapMachine) Snapshot(context.Context) (fsm.Snapshot, error) { return emptySnapshot{}, nil }

func (m *mapMachine) Restore(_ context.Context, _ fsm.SnapshotInfo, r io.Reader) error {
	_, err := io.Copy(io.Discard, r)
	return err
}

type emptySnapshot struct{}

func (emptySnapshot) WriteTo(io.Writer) (int64, error) { return 0, nil }
func (emptySnapshot) Release()                         {}
