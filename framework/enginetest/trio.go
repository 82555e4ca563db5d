package enginetest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/diarchy/diarchy/internal/node/streamnet"
)

// Trio is a group of three replicas over TCP and on disk, without a Node. It is for Diarchy's own
// tests. Test your state machine with package clustertest.
type Trio struct {
	t        testing.TB
	driver   engine.Driver
	machine  func(replica int, name string) fsm.Factory
	snapshot replica.SnapshotPolicy
	dir      string
	streams  []*streamnet.Net
	members  []engine.Member
	groups   [3]atomic.Pointer[replica.Group] // nil while stopped
}

// StartTrio starts a group, which is stopped when the test ends. The function "machine"
// returns the factory for a replica's state machine. The argument "name" of that
// function is "" for the group's first machine. Any other name comes from an upgrade.
func StartTrio(t testing.TB, driver engine.Driver, snapshots replica.SnapshotPolicy, machine func(replica int, name string) fsm.Factory) *Trio {
	t.Helper()
	x := &Trio{
		t: t, driver: driver, machine: machine, snapshot: snapshots, dir: t.TempDir(),
	}
	addresses := map[engine.NodeID]string{}
	resolve := func(id engine.NodeID) (string, bool) { a, ok := addresses[id]; return a, ok }
	var listeners []net.Listener
	for i := range x.groups {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		listeners = append(listeners, l)
		x.members = append(x.members, engine.Member{ID: nodeID(i)})
		addresses[nodeID(i)] = l.Addr().String()
	}
	for i, l := range listeners {
		s, err := streamnet.New(streamnet.Config{
			Self: nodeID(i), Name: string(nodeID(i)), Listener: l, Resolve: resolve,
			Cluster: func() engine.UUID { return engine.UUID{1} },
		})
		if err != nil {
			t.Fatal(err)
		}
		x.streams = append(x.streams, s)
		t.Cleanup(func() {
			x.Stop(i)
			if err := s.Close(); err != nil {
				t.Error(err)
			}
		})
	}
	for i := range x.groups {
		x.Start(i)
	}
	return x
}

// Start starts a stopped replica.
func (x *Trio) Start(i int) {
	x.t.Helper()
	g, err := replica.OpenGroup(context.Background(), replica.GroupConfig{
		Identity: engine.GroupIdentity{ID: engine.UUID{2}, Name: "trio"}, Self: nodeID(i),
		Dir: filepath.Join(x.dir, string(nodeID(i))), Bootstrap: x.members, Engine: x.driver, Streams: x.streams[i],
		Machine: x.machine(i, ""), Machines: func(name string) (fsm.Factory, error) { return x.machine(i, name), nil }, Snapshots: x.snapshot, PeerState: x.peerState, Logger: logger(x.t),
	})
	if err != nil {
		x.t.Fatal(err)
	}
	x.groups[i].Store(g)
}

// Stop closes a replica.
func (x *Trio) Stop(i int) {
	x.t.Helper()
	g := x.groups[i].Swap(nil)
	if g == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	if err := g.Close(ctx); err != nil {
		x.t.Error(err)
	}
}

func (x *Trio) peerState(id engine.NodeID) (service.ReplicaStatus, bool) {
	for i := range x.groups {
		if g := x.Group(i); g != nil && nodeID(i) == id {
			return g.Status(), true
		}
	}
	return service.ReplicaStatus{}, false
}

// Group returns a replica, nil while it is stopped.
func (x *Trio) Group(i int) *replica.Group { return x.groups[i].Load() }

// Running returns the replicas that are not stopped.
func (x *Trio) Running() (out []*replica.Group) {
	for i := range x.groups {
		if g := x.Group(i); g != nil {
			out = append(out, g)
		}
	}
	return out
}

// Until waits until f returns true. It fails the test if that takes too long.
func (x *Trio) Until(what string, f func() bool) {
	x.t.Helper()
	for end := time.Now().Add(within); !f(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			state := ""
			for _, g := range x.Running() {
				state += fmt.Sprintf("\n%+v", g.Status())
			}
			x.t.Fatalf("not within %s: %s%s", within, what, state)
		}
	}
}

// Leader waits for a leader and returns its index. If an index is given, Leader ignores that
// replica. At most one index may be given.
func (x *Trio) Leader(not ...int) (found int) {
	x.t.Helper()
	x.Until("a leader", func() bool {
		for i := range x.groups {
			g := x.Group(i)
			if g != nil && !slices.Contains(not, i) && g.EngineStatus().Role == engine.RoleLeader {
				found = i
				return true
			}
		}
		return false
	})
	return found
}

// OpenSession opens a session through the leader.
func (x *Trio) OpenSession(id service.SessionID) {
	for end := time.Now().Add(within); time.Now().Before(end); time.Sleep(5 * time.Millisecond) {
		for _, g := range x.Running() {
			ctx, cancel := context.WithTimeout(context.Background(), clientTimeout)
			err := g.OpenSession(ctx, id, service.SessionOptions{})
			cancel()
			if err == nil {
				return
			}
		}
	}
	x.t.Errorf("no session was opened within %s", within)
}

// Propose executes a command through the leader. It may send the command several times,
// so give it a session.
func (x *Trio) Propose(c service.Command) service.Receipt {
	for end := time.Now().Add(within); ; time.Sleep(5 * time.Millisecond) {
		for _, g := range x.Running() {
			ctx, cancel := context.WithTimeout(context.Background(), clientTimeout)
			r, err := g.Propose(ctx, c)
			cancel()
			if err == nil {
				return r
			}
			if engine.HappenedOf(err) == engine.Yes || time.Now().After(end) {
				x.t.Errorf("propose: %v", err)
				return r
			}
		}
	}
}

// Level waits until all running replicas have executed the same commands. If there is a leader, they then serve stale reads.
func (x *Trio) Level() {
	x.t.Helper()
	x.Until("all replicas have caught up", func() bool {
		var most, least uint64 = 0, ^uint64(0)
		hasLeader, isBehind := false, false
		for _, g := range x.Running() {
			s := g.Status()
			if s.Machine.State != "running" {
				return false
			}
			most, least = max(most, s.Number), min(least, s.Number)
			hasLeader = hasLeader || s.Role == engine.RoleLeader.String()
			err := g.View(x.t.Context(), service.Answer{}, func(fsm.Machine) {})
			isBehind = isBehind || errors.Is(err, engine.ErrNotLeader)
		}
		return most == least && (!hasLeader || !isBehind)
	})
}
