package framework_test

import (
	"errors"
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
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/vsrengine"
)

func (r *rig) status(n *rigNode, group string) service.GroupStatus {
	r.t.Helper()
	s, err := n.GroupStatus(r.ctx(5*time.Second), group)
	r.must(err)
	return s
}

func (r *rig) health(n *rigNode) service.ClusterHealth {
	r.t.Helper()
	h, err := n.ClusterHealth(r.ctx(5 * time.Second))
	r.must(err)
	return h
}

// wellCluster has the group "notes" on its first three nodes.
func wellCluster(r *rig, count int) []*rigNode {
	r.t.Helper()
	nodes := r.form(count)
	r.atLevel(level.Max, nodes...)
	_, err := nodes[0].CreateGroup(r.ctx(time.Minute), service.GroupSpec{Name: "notes", Machine: "builtin:notes", Nodes: []engine.NodeID{nodes[0].id, nodes[1].id, nodes[2].id}, Replicas: 3})
	r.must(err)
	r.eventually("all is well", func() bool {
		return !slices.ContainsFunc(r.health(nodes[0]).Problems, func(p service.Problem) bool { return p.Name != "even-voters" })
	})
	return nodes
}

func TestDrainsAtOnceKeepTheVoters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		nodes := wellCluster(r, 4)
		var drains sync.WaitGroup
		var moved, refused atomic.Int32
		for _, n := range nodes[:3] {
			ctx := r.ctx(time.Minute)
			drains.Go(func() {
				switch _, err := n.DrainNode(ctx, service.DrainRequest{Node: n.name}); {
				case err == nil:
					moved.Add(1)
				case errors.Is(err, engine.ErrConflict):
					refused.Add(1)
				}
			})
		}
		drains.Wait()
		if s := r.status(nodes[3], "notes"); s.Health.Voters != 3 || moved.Load() != 1 || refused.Load() != 2 {
			t.Errorf("%d voters after %d moves and %d refusals", s.Health.Voters, moved.Load(), refused.Load())
		}
		r.eventually("only one node is being drained", func() bool {
			return len(slices.DeleteFunc(r.health(nodes[3]).Nodes, func(n service.NodeHealth) bool { return !n.Draining })) == 1
		})
	})
}

func TestInterruptedMoveIsFinishedByTheCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		nodes := wellCluster(r, 4)
		if err := nodes[1].Replace(r.ctx(time.Second), "notes", "n3", "n4", false); engine.HappenedOf(err) != engine.Maybe {
			t.Fatalf("a replacement with less time than a promotion takes: %v", err)
		}
		r.eventually("the replica has moved", func() bool {
			s := r.status(nodes[0], "notes")
			return len(s.Problems) == 0 && s.Health.Voters == 3 && !slices.Contains(s.Placed, nodes[2].id)
		})
	})
}

func TestRemovingTheNewReplicaCallsAMoveOff_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		nodes := wellCluster(r, 4)
		_ = nodes[0].Replace(r.ctx(time.Second), "notes", "n3", "n4", false)
		r.must(nodes[0].ChangeMembership(r.ctx(time.Minute), "notes", service.ChangeRequest{Op: engine.Remove, Node: "n4"}))
		time.Sleep(time.Minute) // in the bubble: nobody goes on
		if s := r.status(nodes[0], "notes"); len(s.Problems) > 0 || s.Health.Voters != 3 || slices.Contains(s.Placed, nodes[3].id) {
			t.Errorf("%d voters on %v: %q", s.Health.Voters, s.Placed, s.Problems)
		}
	})
}

func TestDrainedNodeStaysOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		nodes := wellCluster(r, 4)
		r.stop("n3")
		r.drainAll(nodes[0], service.DrainRequest{Node: "n3"})
		var left atomic.Bool
		r.tune = func(c *NodeConfig) { c.Leave = func() { left.Store(true) } }
		r.start("n3")
		r.eventually("the node stops by itself", left.Load)
		if got := r.nodeNames(nodes[0]); slices.Contains(got, "n3") {
			t.Errorf("the cluster has %v", got)
		}
	})
}

// The group is idle, so only the nodes' own writes can show what is wrong with a disk.
func TestDiskOfAnIdleGroup_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		disk := engine.NewDiskFaults()
		defer disk.Set(engine.DiskFault{})
		r.tune = func(c *NodeConfig) {
			if c.Name == "n1" {
				c.DiskFaults = disk
			}
		}
		nodes := wellCluster(r, 3)
		r.must(nodes[1].Transfer(r.ctx(time.Minute), "notes", "n1"))

		disk.Set(engine.DiskFault{Slow: 300 * time.Millisecond})
		r.eventually("the leader gives way", func() bool { return r.status(nodes[1], "notes").Leader != nodes[0].id })
		if err := nodes[1].Transfer(r.ctx(time.Minute), "notes", "n1"); !errors.Is(err, engine.ErrNotCaughtUp) {
			t.Errorf("a transfer to the slow disk: %v", err)
		}
		if h := r.health(nodes[1]); h.Well || len(h.Nodes[2].NeededBy) > 0 {
			t.Errorf("with a slow disk: %+v", h)
		}

		disk.Set(engine.DiskFault{Slow: time.Hour})
		r.eventually("n3 cannot stop", func() bool { return slices.Contains(r.health(nodes[1]).Nodes[2].NeededBy, "notes") })
		if err := nodes[1].ChangeMembership(r.ctx(time.Minute), "notes", service.ChangeRequest{Op: engine.Remove, Node: "n3"}); !errors.Is(err, engine.ErrWouldLoseQuorum) {
			t.Errorf("removing a voter that is needed: %v", err)
		}
		if why := nodes[0].Unready(r.ctx(time.Minute), service.ForRestart); len(why) == 0 {
			t.Error("a rolling restart may go on")
		}
	})
}

func TestStoppedGroupFailsOnlyTheOldProbe_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, vsrengine.Driver())
		nodes := wellCluster(r, 3)
		_, err := nodes[0].CreateGroup(r.ctx(time.Minute), service.GroupSpec{Name: "pair", Machine: "builtin:notes", Nodes: []engine.NodeID{nodes[0].id, nodes[2].id}, Replicas: 2})
		r.must(err)
		unready := func(q service.Question) string { return strings.Join(nodes[0].Unready(r.ctx(time.Minute), q), "; ") }
		r.eventually("the node is ready", func() bool { return unready(service.ForAll) == "" })
		r.stop("n3")
		time.Sleep(time.Minute) // in the bubble: the node no longer waits for the group
		if all, others := unready(service.ForAll), unready(service.ForClients)+unready(service.ForRestart); !strings.Contains(all, "group pair") || others != "" {
			t.Errorf("the old probe says %q, and the others %q", all, others)
		}
		r.stop("n2")
		r.eventually("a node that is alone takes no clients", func() bool { return unready(service.ForClients) != "" })
	})
}

func TestNewGroupIsNoProblem(t *testing.T) {
	for name, driver := range map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, driver)
				nodes := wellCluster(r, 3)
				_, err := nodes[0].CreateGroup(r.ctx(time.Minute), service.GroupSpec{Name: "new", Machine: "builtin:notes", Replicas: 3})
				r.must(err)
				r.eventually("the group has formed", func() bool {
					h := r.health(nodes[0])
					if !h.Well {
						t.Fatalf("%+v", h.Problems)
					}
					return len(h.Problems) == 0
				})
			})
		})
	}
}

// On vsr the last replica warns of its own, in one way as the leader and in another as a follower.
func TestTwoStoppedNodesAreOneProblem_extended(t *testing.T) {
	for last := range 3 {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, vsrengine.Driver())
			nodes := wellCluster(r, 3)
			r.stop(nodes[(last+1)%3].name)
			r.stop(nodes[(last+2)%3].name)
			time.Sleep(time.Minute)
			if got := r.health(nodes[last]).Problems; len(got) != 1 || got[0].Name != "quorum-lost" {
				t.Errorf("%+v", got)
			}
		})
	}
}

func TestSecondClusterIsAProblemThatClosesNoGate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, raftengine.Driver())
		r.tune = func(c *NodeConfig) {
			if c.Name == "n2" {
				c.SecondCluster = func() []string { return []string{"other:7946"} }
			}
		}
		first := r.form(3)[0]
		r.eventually("a server may be terminated", func() bool { return len(first.Unready(r.ctx(time.Minute), service.ForTermination)) == 0 })
		h, err := first.ClusterHealth(r.ctx(time.Minute))
		r.must(err)
		if h.Well || h.Problems[0].Name != "second-cluster" || !strings.Contains(h.Problems[0].Text, "other:7946") {
			t.Errorf("well: %t, problems: %+v", h.Well, h.Problems)
		}
	})
}
