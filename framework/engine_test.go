package framework_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// configRecorder is an engine driver that records the configurations it gets.
type configRecorder struct {
	engine.Driver
	mu       sync.Mutex
	started  map[string]engine.Config // by node and group
	recovers map[string]engine.Config // by group
}

func (s *configRecorder) driver() engine.Driver {
	s.started, s.recovers = map[string]engine.Config{}, map[string]engine.Config{}
	d := s.Driver
	d.Features.MemoryMode = true
	d.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
		s.mu.Lock()
		s.started[string(c.Self)+" "+c.Group.Name] = c
		s.mu.Unlock()
		return s.Driver.New(ctx, c)
	}
	d.Recover = func(ctx context.Context, c engine.Config, m []engine.Member) (engine.RecoverReport, error) {
		s.recovers[c.Group.Name] = c
		return s.Driver.Recover(ctx, c, m)
	}
	return d
}

func (s *configRecorder) of(n *rigNode, group string) engine.Config {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.started[string(n.id)+" "+group]
}

func (s *configRecorder) forget() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.started = map[string]engine.Config{}
}

// Engines must get the cluster's id, the durability, and a function that tells which
// nodes have failed according to gossip. They must also get these values after a restart
// and in a recovery.
func TestEngineConfigHasClusterDurabilityAndGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &configRecorder{Driver: newSharedWorld().driver()}
		r := newRig(t, s.driver())
		nodes := r.form(3)
		spec := service.GroupSpec{Name: "notes", Machine: "builtin:notes", Durability: "memory"}
		if _, err := nodes[0].CreateGroup(r.ctx(15*time.Second), spec); err != nil {
			t.Fatal(err)
		}
		r.propose(nodes[0], "notes", "x")
		check := func(n *rigNode, group, durability string) {
			t.Helper()
			r.eventually(n.name+" runs "+group, func() bool { return s.of(n, group).Gone != nil })
			c := s.of(n, group)
			if c.Cluster != n.Cluster() || c.Cluster == (engine.UUID{}) || c.Durability != durability {
				t.Errorf("group %s was started with cluster %s, durability %q", group, c.Cluster, c.Durability)
			}
		}
		check(nodes[0], "notes", "memory")
		check(nodes[0], service.SystemGroup, "disk")
		gone := s.of(nodes[0], "notes").Gone
		if gone(nodes[2].id) || gone("nobody") {
			t.Error("a live or unknown node counts as gone")
		}
		r.stop("n3")
		r.eventually("n3 counts as gone", func() bool { return gone(nodes[2].id) })
		r.start("n3")
		r.eventually("n3 is back", func() bool { return !gone(nodes[2].id) })
		r.stop("n1")
		s.forget()
		nodes[0] = r.start("n1")
		check(nodes[0], "notes", "memory")
		for _, n := range nodes {
			r.stop(n.name)
		}
		err := RecoverGroup(context.Background(), RecoverConfig{
			DataDir: nodes[0].dir, Group: "notes", Peers: []engine.NodeID{"n1"}, AcceptLoss: true, Engines: map[string]engine.Driver{"raft": s.driver()},
		})
		if c := s.recovers["notes"]; err != nil || c.Durability != "memory" || c.Cluster != nodes[0].Cluster() {
			t.Errorf("recovered with cluster %s, durability %q: %v", c.Cluster, c.Durability, err)
		}
	})
}
