package framework_test

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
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
		if _, err := nodes[0].CreateGroup(r.ctx(10*time.Second), GroupSpec{Name: "more", Machine: "builtin:notes", Replicas: 3}); err == nil {
			t.Fatal("a node that is being drained got a new replica")
		}
		q.Cancel = true
		if _, err := nodes[0].DrainNode(r.ctx(10*time.Second), q); err != nil {
			t.Fatal(err)
		}
		r.create(nodes[0], "more", 3)
		r.drainAll(nodes[0], service.DrainRequest{Node: "n3", Shrink: true})
		r.propose(nodes[1], "notes", "on two replicas")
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
