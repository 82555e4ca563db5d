package framework_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/vsrengine"
)

// drainAll calls DrainNode until the node has left the cluster, and returns the number
// of steps that this took.
func (r *rig) drainAll(through *rigNode, q service.DrainRequest) (steps int) {
	r.t.Helper()
	for {
		rep, err := through.DrainNode(r.ctx(30*time.Second), q)
		if err != nil {
			r.t.Fatalf("drain %s after %d steps: %v", q.Node, steps, err)
		}
		if rep.Done {
			return steps
		}
		steps++
	}
}

func (r *rig) nodeNames(through *rigNode) (names []string) {
	r.t.Helper()
	s, err := through.ReleaseStatus(r.ctx(5 * time.Second))
	if err != nil {
		r.t.Fatal(err)
	}
	for _, n := range s.Nodes {
		names = append(names, n.Name)
	}
	return names
}

func TestDrainMovesEveryReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		var left atomic.Int32
		r.tune = func(c *NodeConfig) { c.Leave = func() { left.Add(1) } }
		nodes := r.form(4)
		r.atLevel(level.Max, nodes...)
		for _, g := range []string{"a", "b", "z"} {
			r.create(nodes[0], g, 3)
			r.propose(nodes[0], g, "before")
		}
		gone, stays := nodes[3], nodes[0]
		if err := stays.Transfer(r.ctx(10*time.Second), "a", gone.name); err != nil {
			t.Logf("%s does not lead a group: %v", gone.name, err) // the node may have no replica of the group
		}
		if r.drainAll(stays, service.DrainRequest{Node: gone.name}) == 0 {
			t.Fatal("no replica was moved")
		}
		if got := r.nodeNames(stays); !slices.Equal(got, []string{"n1", "n2", "n3"}) || left.Load() != 1 {
			t.Fatalf("the cluster has %v, %d nodes were told to stop", got, left.Load())
		}
		for _, g := range []string{"a", "b", "z"} {
			r.propose(stays, g, "after")
			s, err := stays.GroupStatus(r.ctx(5*time.Second), g)
			if err != nil || s.Membership.Voters() != 3 || slices.Contains(s.Placed, gone.id) {
				t.Errorf("group %s: %d voters on %v, %v", g, s.Membership.Voters(), s.Placed, err)
			}
		}
		if rep, err := stays.DrainNode(r.ctx(5*time.Second), service.DrainRequest{Node: "n9"}); err == nil {
			t.Errorf("an unknown node was drained: %+v", rep)
		}
	})
}

// TestDrainNeedsAnotherNode: without a free node a group keeps its replicas, unless the
// operator agrees to fewer replicas.
func TestDrainNeedsAnotherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		nodes := r.form(3)
		r.atLevel(level.Max, nodes...)
		r.create(nodes[0], "notes", 3)
		q := service.DrainRequest{Node: "n3"}
		if _, err := nodes[0].DrainNode(r.ctx(10*time.Second), q); err == nil || !strings.Contains(err.Error(), "--shrink") {
			t.Fatalf("drain without a free node: %v", err)
		}
		r.create(nodes[0], "more", 3) // the refusal has changed nothing
		q.Shrink = true
		_, err := nodes[0].DrainNode(r.ctx(10*time.Second), q)
		r.must(err)
		if _, err := nodes[0].CreateGroup(r.ctx(10*time.Second), service.GroupSpec{Name: "last", Machine: "builtin:notes", Replicas: 3}); err == nil {
			t.Fatal("a node that is being drained got a new replica")
		}
		if _, err := nodes[0].CreateGroup(r.ctx(10*time.Second), service.GroupSpec{Name: "last", Machine: "builtin:notes", Replicas: 1, Nodes: []engine.NodeID{nodes[2].id}}); !errors.Is(err, engine.ErrConflict) {
			t.Fatalf("a group that names the node: %v", err)
		}
		_, err = nodes[0].DrainNode(r.ctx(10*time.Second), service.DrainRequest{Node: "n3", Cancel: true})
		r.must(err)
		r.create(nodes[0], "last", 3)
		r.drainAll(nodes[0], service.DrainRequest{Node: "n3", Shrink: true})
		r.propose(nodes[1], "notes", "on two replicas")
		if _, err := nodes[0].DrainNode(r.ctx(10*time.Second), service.DrainRequest{Node: "n3", Cancel: true}); !errors.Is(err, engine.ErrNoSuchNode) {
			t.Errorf("cancel a drain that has ended: %v", err)
		}
	})
}

// When the time has run out, a look at the groups gets no answers. That must not become the reason.
func TestDrainOutOfTimeBlamesNoLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, vsrengine.Driver())
		nodes := wellCluster(r, 3)
		r.create(nodes[0], "first", 3)
		q := service.DrainRequest{Node: "n3", Shrink: true}
		_, err := nodes[0].DrainNode(r.ctx(time.Minute), q)
		r.must(err)
		time.Sleep(time.Second) // in the bubble: all nodes learn of the drain
		for _, n := range nodes {
			if _, err := n.DrainNode(r.ctx(0), q); !errors.Is(err, engine.ErrDeadline) || strings.Contains(err.Error(), "leader") {
				t.Errorf("through %s: %v", n.name, err)
			}
		}
	})
}

func TestDrainOfADeadNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		nodes := r.form(4)
		r.atLevel(level.Max, nodes...)
		r.create(nodes[0], "notes", 3)
		s, err := nodes[0].GroupStatus(r.ctx(5*time.Second), "notes")
		if err != nil {
			t.Fatal(err)
		}
		var dead, alive *rigNode
		for _, n := range nodes {
			if slices.Contains(s.Placed, n.id) && dead == nil {
				dead = n
			} else {
				alive = n
			}
		}
		r.stop(dead.name)
		r.drainAll(alive, service.DrainRequest{Node: dead.name})
		if got := r.nodeNames(alive); len(got) != 3 || slices.Contains(got, dead.name) {
			t.Fatalf("the cluster has %v", got)
		}
		r.propose(alive, "notes", "after")
	})
}

// A node has lost its disk, and its successor is drained before it has taken any place.
func TestLostReplicaWhoseSuccessorHasLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		nodes := r.form(3)
		r.atLevel(level.Max, nodes...)
		r.stop("n3")
		successor, err := r.tryStart("n3", t.TempDir())
		r.must(err)
		r.must(successor.Join(r.ctx(time.Second), nodes[0].Cluster()))
		r.registered(successor)
		r.drainAll(nodes[0], service.DrainRequest{Node: string(successor.id)})
		lost := "n3~" + string(nodes[2].id[:8])
		r.eventually("the problem names a command that works", func() bool {
			s, _ := nodes[0].GroupStatus(r.ctx(5*time.Second), "system")
			return strings.Contains(strings.Join(s.Problems, "\n"), "'diarchy node drain "+lost+"'")
		})
		r.drainAll(nodes[0], service.DrainRequest{Node: lost, Shrink: true})
	})
}

func TestMoveEndsWhenItsGroupIsDestroyed_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		nodes := r.form(3)
		_, err := nodes[0].CreateGroup(r.ctx(10*time.Second), service.GroupSpec{Name: "lost", Machine: "builtin:notes", Nodes: []engine.NodeID{nodes[2].id}, Replicas: 1})
		r.must(err)
		r.stop("n3")
		r.create(nodes[0], "other", 1) // the catalogue has a leader again
		ended, ctx := make(chan error, 2), r.ctx(5*time.Minute)
		go func() { ended <- nodes[0].Replace(ctx, "lost", "n3", "n1", false) }()
		go func() {
			ended <- nodes[0].ChangeMembership(ctx, "lost", service.ChangeRequest{Op: engine.AddLearner, Node: "n3"})
		}()
		time.Sleep(20 * time.Second) // in the bubble: both wait for the lost replica now
		r.must(nodes[0].DestroyGroup(r.ctx(30*time.Second), "lost", "lost"))
		for range 2 {
			if err := <-ended; !errors.Is(err, engine.ErrNoSuchGroup) || ctx.Err() != nil {
				t.Errorf("the move ended with %v, and its time: %v", err, ctx.Err())
			}
		}
	})
}

func TestOutdatedAddLearnerPlacesNoReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		nodes := r.form(2)
		_, err := nodes[0].CreateGroup(r.ctx(10*time.Second), service.GroupSpec{Name: "notes", Machine: "builtin:notes", Nodes: []engine.NodeID{nodes[0].id}, Replicas: 1})
		r.must(err)
		r.propose(nodes[0], "notes", "x")
		add := service.ChangeRequest{Op: engine.AddLearner, Node: "n2", BasedOn: 1 << 60}
		if err := nodes[0].ChangeMembership(r.ctx(30*time.Second), "notes", add); !errors.Is(err, engine.ErrMembershipChanged) {
			t.Fatalf("an outdated step: %v", err)
		}
		s, err := nodes[0].GroupStatus(r.ctx(5*time.Second), "notes")
		if err != nil || len(s.Placed) != 1 {
			t.Fatalf("the group is placed on %v: %v", s.Placed, err)
		}
		add.BasedOn = s.Membership.ID
		r.must(nodes[0].ChangeMembership(r.ctx(30*time.Second), "notes", add))
	})
}

func TestRemovedReplicaIsNotQuarantined(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		nodes := r.form(3)
		r.create(nodes[0], "notes", 3)
		r.stop("n3")
		r.propose(nodes[0], "notes", "x")
		time.Sleep(10 * time.Second) // in the bubble: the replicas have compared their results
		quarantined := func() bool {
			s, err := nodes[0].GroupStatus(r.ctx(5*time.Second), "notes")
			r.must(err)
			return strings.Contains(strings.Join(s.Problems, "\n"), "n3 is quarantined")
		}
		if err := nodes[0].Rebuild(r.ctx(5*time.Second), "notes", "n3"); err == nil {
			t.Fatal("a replica that is down was rebuilt")
		}
		r.eventually("the rebuild has quarantined the replica", quarantined)
		r.must(nodes[0].ChangeMembership(r.ctx(30*time.Second), "notes", service.ChangeRequest{Op: engine.Remove, Node: "n3"}))
		r.eventually("the problem has gone with the replica", func() bool { return !quarantined() })
	})
}

func TestAddLearnerOnADeadNodeIsUndone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		nodes := r.form(4)
		r.atLevel(level.Max, nodes...)
		_, err := nodes[0].CreateGroup(r.ctx(10*time.Second), service.GroupSpec{Name: "notes", Machine: "builtin:notes", Nodes: []engine.NodeID{nodes[0].id}, Replicas: 1})
		r.must(err)
		r.stop("n4")
		r.create(nodes[0], "other", 1) // the catalogue has a leader again
		if err := nodes[0].ChangeMembership(r.ctx(time.Minute), "notes", service.ChangeRequest{Op: engine.AddLearner, Node: "n4"}); err == nil || engine.HappenedOf(err) != engine.No {
			t.Fatal("a node that is down was added")
		}
		if s := r.status(nodes[0], "notes"); len(s.Placed) != 1 || len(s.Problems) > 0 {
			t.Errorf("the group is placed on %v: %q", s.Placed, s.Problems)
		}
	})
}

// A replica is removed while its node is away, and then the group is destroyed. Its tombstone lasts
// only while a node that had a replica at the end is away too.
func TestRemovedReplicaOfADestroyedGroupStaysStopped_extended(t *testing.T) {
	for _, tombstone := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, newSharedWorld().driver())
			nodes := r.form(5)
			r.atLevel(level.Max, nodes...)
			info, err := nodes[0].CreateGroup(r.ctx(10*time.Second), service.GroupSpec{Name: "notes", Machine: "builtin:notes", Nodes: []engine.NodeID{nodes[0].id, nodes[1].id, nodes[2].id}, Replicas: 3})
			r.must(err)
			r.eventually("n3 has its replica", func() bool { return slices.Contains(nodes[2].Self().Groups, "notes") })
			r.stop("n3")
			r.must(nodes[0].ChangeMembership(r.ctx(time.Minute), "notes", service.ChangeRequest{Op: engine.Remove, Node: "n3"}))
			if tombstone {
				r.stop("n2")
			}
			r.must(nodes[0].DestroyGroup(r.ctx(time.Minute), "notes", "notes"))
			time.Sleep(time.Minute) // in the bubble: the running nodes have cleaned up
			r.start("n3")
			r.eventually("the replica is marked as removed", func() bool {
				b, _ := os.ReadFile(filepath.Join(nodes[2].dir, "groups", info.ID.String(), "group.json"))
				return strings.Contains(string(b), `"removed": true`)
			})
		})
	}
}

func TestReplaceAmongAsManyVotersAsVSRHasRoomFor_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, vsrengine.Driver())
		nodes := r.form(8)
		spec := service.GroupSpec{Name: "notes", Machine: "builtin:notes", Replicas: 7}
		for _, n := range nodes[:7] {
			spec.Nodes = append(spec.Nodes, n.id)
		}
		_, err := nodes[0].CreateGroup(r.ctx(time.Minute), spec)
		r.must(err)
		r.must(nodes[0].Replace(r.ctx(time.Minute), "notes", "n7", "n8", false))
		s, err := nodes[0].GroupStatus(r.ctx(5*time.Second), "notes")
		if _, old := s.Membership.Find(nodes[6].id); err != nil || old || s.Membership.Voters() != 7 {
			t.Errorf("the members are %v: %v", s.Membership, err)
		}
	})
}

func TestLearnerIsReplacedByALearner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		nodes := r.form(3)
		_, err := nodes[0].CreateGroup(r.ctx(10*time.Second), service.GroupSpec{Name: "notes", Machine: "builtin:notes", Nodes: []engine.NodeID{nodes[0].id}, Replicas: 1})
		r.must(err)
		r.must(nodes[0].ChangeMembership(r.ctx(time.Minute), "notes", service.ChangeRequest{Op: engine.AddLearner, Node: "n2"}))
		r.must(nodes[0].Replace(r.ctx(time.Minute), "notes", "n2", "n3", false))
		s, err := nodes[0].GroupStatus(r.ctx(5*time.Second), "notes")
		if _, moved := s.Membership.Find(nodes[2].id); err != nil || !moved || s.Membership.Voters() != 1 {
			t.Errorf("the members are %v: %v", s.Membership, err)
		}
	})
}

// An interrupted rebuild leaves its replica quarantined.
func TestGroupIsNotLeftToAQuarantinedReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, vsrengine.Driver())
		nodes := r.form(3)
		r.create(nodes[0], "notes", 3)
		r.propose(nodes[0], "notes", "x")
		r.stop("n3")
		status := func(n *rigNode) string {
			s, _ := n.GroupStatus(r.ctx(5*time.Second), "notes")
			return strings.Join(s.Problems, "\n")
		}
		r.eventually("the rebuild has quarantined the replica", func() bool {
			return nodes[0].Rebuild(r.ctx(5*time.Second), "notes", "n3") != nil && strings.Contains(status(nodes[0]), "n3 is quarantined")
		})
		n3 := r.start("n3")
		remove := func(node string, force bool) error {
			return n3.ChangeMembership(r.ctx(time.Minute), "notes", service.ChangeRequest{Op: engine.Remove, Node: node, Force: force})
		}
		r.must(remove("n2", false))
		if err := remove("n1", false); !errors.Is(err, engine.ErrConflict) {
			t.Fatalf("removing the last trusted voter: %v", err)
		}
		r.must(remove("n1", true))
		r.must(n3.Rebuild(r.ctx(time.Minute), "notes", "n3"))
		r.propose(n3, "notes", "y")
		if got := r.read(n3, "notes"); got != "x y" {
			t.Errorf("the group has %q", got)
		}
	})
}
