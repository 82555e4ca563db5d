package framework_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/raftengine"
)

func TestGroupsNeedDescriptors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, raftengine.Driver())
		r.tune = func(c *NodeConfig) {
			if c.Name == "n2" { // room for the system group and two more
				c.OpenFiles = func() (int, int) {
					replicas, _ := os.ReadDir(filepath.Join(r.dir, "n2", "groups"))
					return 8 * len(replicas), 64 + 3*8
				}
			}
		}
		nodes := r.form(3)
		r.eventually("the system group has opened its files", func() bool { return nodes[1].Self().Files.Used == 8 })
		var creating sync.WaitGroup
		var created atomic.Int32
		ctx := r.ctx(time.Minute)
		for i := range 10 {
			creating.Go(func() {
				_, err := nodes[0].CreateGroup(ctx, service.GroupSpec{Name: fmt.Sprint("g", i), Machine: "builtin:notes", Replicas: 3})
				if err == nil {
					created.Add(1)
				} else if !errors.Is(err, engine.ErrTooLarge) || !strings.Contains(err.Error(), "node n2") || !strings.Contains(err.Error(), "its 88 file") {
					t.Error(err)
				}
			})
		}
		creating.Wait()
		groups, _ := nodes[0].Groups(ctx)
		if n := int(created.Load()); n < 1 || n > 2 || len(groups) != n+1 {
			t.Fatalf("%d groups were reported as created, and the catalogue has %d", n, len(groups))
		}
		r.create(nodes[0], groups[0].Name, 3) // it exists, so it needs no room
	})
}

func TestPlacementAvoidsFullNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, raftengine.Driver())
		r.tune = func(c *NodeConfig) {
			if c.Name == "n2" {
				c.OpenFiles = func() (int, int) { return 768, 1024 }
			}
		}
		nodes := r.form(3)
		for _, name := range []string{"a", "b"} {
			if g := r.create(nodes[0], name, 2); slices.Contains(g.Placed, nodes[1].id) {
				t.Errorf("group %s is on the full node", name)
			}
		}
		spec := service.GroupSpec{Name: "c", Machine: "builtin:notes", Nodes: []engine.NodeID{"n2"}}
		if _, err := nodes[0].CreateGroup(r.ctx(time.Minute), spec); !errors.Is(err, engine.ErrTooLarge) {
			t.Errorf("a group that names the full node: %v", err)
		}
		ctx := r.ctx(3 * time.Second)
		if _, err := nodes[0].Ensure(ctx, spec); err == nil || ctx.Err() == nil {
			t.Errorf("Ensure did not wait for room: %v", err)
		}
	})
}

func TestCreateWaitsForAClusterThatForms(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, raftengine.Driver())
		first := r.start("n1")
		if err := r.cluster.Cluster.Form(t.Context()); err != nil {
			t.Fatal(err)
		}
		r.create(first, "before-the-catalogue", 1)

		second := r.start("n2")
		time.AfterFunc(3*time.Second, func() { _ = second.Join(t.Context(), first.Cluster()) })
		r.create(first, "before-the-registration", 2)
	})
}

func TestANodeWithStoppedReplicasStillForwards(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, raftengine.Driver())
		nodes := r.form(3)
		r.create(nodes[0], "g", 3)
		r.propose(nodes[0], "g", "before")
		leader := nodes[slices.IndexFunc(nodes, func(n *rigNode) bool {
			s, _ := n.LocalStatus("g")
			return s.Role == "leader"
		})]
		leader.StopReplicas(r.ctx(time.Minute))
		r.propose(leader, "g", "after")
		if s, _ := leader.LocalStatus("g"); s.Role != "stopped" {
			t.Errorf("the replica is %s", s.Role)
		}
	})
}

func TestSwitchNeedsDescriptors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, raftengine.Driver())
		var used atomic.Int32
		r.tune = func(c *NodeConfig) { c.OpenFiles = func() (int, int) { return int(used.Load()), 200 } }
		nodes := r.form(1)
		r.create(nodes[0], "notes", 1)
		used.Store(190)
		r.eventually("the dry run names the limit", func() bool {
			rep, _ := nodes[0].SwitchEngine(r.ctx(time.Second), "notes", service.SwitchRequest{Options: map[string]string{"packed": "true"}, DryRun: true})
			return strings.Contains(fmt.Sprint(rep.Obstacles), "190 of its 200 file descriptors")
		})
	})
}
