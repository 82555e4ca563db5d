package runner_test

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/examples/engine-paxos/paxos"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit/protocol"
	"github.com/diarchy/diarchy/framework/enginekit/runner"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
	"github.com/diarchy/diarchy/internal/testkit/testnet"
	"github.com/diarchy/diarchy/storage/memfs"
)

// group is three replicas of Paxos, in virtual time.
type group struct {
	t       *testing.T
	driver  engine.Driver
	members []*member
}

// member is the host of a replica.
type member struct {
	engine.Engine
	conf            engine.Config
	disk            *memfs.FS
	through, failed atomic.Uint64
	resolved        chan struct{}
}

func (m *member) Announce(_ []engine.Entry, through engine.Position) {
	m.through.Store(uint64(through))
}
func (m *member) Install(at engine.Position) { m.through.Store(uint64(at)) }
func (m *member) Resolve(outcomes []engine.Outcome) {
	for _, o := range outcomes {
		if o.Err != nil {
			m.failed.Add(1)
		}
		m.resolved <- struct{}{}
	}
}

func withGroup(t *testing.T, tune func(*engine.Config), body func(*group)) {
	synctest.Test(t, func(t *testing.T) {
		g := &group{t: t, driver: runner.Driver(paxos.Spec)}
		network := testnet.InMemory(memnet.Quality{Delay: 100 * time.Microsecond})
		first := []engine.Member{{ID: nodeID(1)}, {ID: nodeID(2)}, {ID: nodeID(3)}}
		for _, x := range first {
			streams, err := network.Connect(x.ID, streamnet.NewFaults())
			g.must(err)
			defer streams.Close()
			m := &member{disk: memfs.New(), resolved: make(chan struct{}, 1<<14)}
			m.disk.Put("/r/other", nil)
			m.conf = engine.Config{Cluster: testnet.Cluster, Group: engine.GroupIdentity{ID: engine.UUID{7}}, Self: x.ID, Dir: "/r", FS: m.disk, Bootstrap: first, Streams: streams, Host: m}
			tune(&m.conf)
			g.must(g.start(m))
			defer g.stop(m)
			g.members = append(g.members, m)
		}
		body(g)
	})
}

func untuned(*engine.Config) {}

func nodeID(i int) engine.NodeID {
	return engine.NodeID(fmt.Sprintf("00000000-0000-0000-0000-%012d", i))
}

func (g *group) must(err error) {
	g.t.Helper()
	if err != nil {
		g.t.Fatal(err)
	}
}

func (g *group) start(m *member) error {
	e, err := g.driver.New(context.Background(), m.conf)
	if err == nil {
		m.Engine = e
	}
	return err
}

func (g *group) stop(m *member) { g.must(m.Close(context.Background())) }

// restartWith restarts all members with a changed Paxos, which may have more messages.
func (g *group) restartWith(build func(protocol.Env) protocol.Protocol, messages ...any) {
	g.driver = runner.Driver(protocol.Spec{Name: paxos.Spec.Name, Messages: slices.Concat(paxos.Spec.Messages, messages), New: build})
	for _, m := range g.members {
		g.stop(m)
		g.must(g.start(m))
	}
}

func (g *group) until(what string, isDone func() bool) {
	g.t.Helper()
	for end := time.Now().Add(time.Minute); !isDone(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			g.t.Fatalf("waited in vain until %s", what)
		}
	}
}

// with waits for a member in a role, which knows its leader.
func (g *group) with(role engine.Role) *member {
	i := -1
	g.until("a "+role.String(), func() bool {
		i = slices.IndexFunc(g.members, func(m *member) bool { s := m.Status(); return s.Role == role && s.Leader != "" })
		return i >= 0
	})
	return g.members[i]
}

// write commits so many commands of 100 bytes.
func (g *group) write(count int) {
	g.t.Helper()
	if failed := g.tryWrite(count); failed > 0 {
		g.t.Fatalf("%d of %d proposals have failed", failed, count)
	}
}

func (g *group) tryWrite(count int) (failed uint64) {
	l := g.with(engine.RoleLeader)
	l.Propose(slices.Repeat([]engine.Proposal{{Kind: engine.KindCommand, Data: bytes.Repeat([]byte("data"), 25)}}, count))
	for range count {
		<-l.resolved
	}
	return l.failed.Swap(0)
}

// snapshot makes all running members take a snapshot of the whole log.
func (g *group) snapshot() {
	at := g.with(engine.RoleLeader).Status().Commit
	for _, m := range g.members {
		if m.Status().Role != engine.RoleStopped {
			g.until("a member catches up", func() bool { return m.through.Load() >= uint64(at) })
			g.must(m.Snapshot(context.Background(), at, bytes.NewReader(bytes.Repeat([]byte("state"), 50_000))))
		}
	}
}

// leaveBehind returns a running follower that needs a snapshot.
func (g *group) leaveBehind() *member {
	f := g.with(engine.RoleFollower)
	g.stop(f)
	g.write(5000)
	g.snapshot()
	g.must(g.start(f))
	return f
}
