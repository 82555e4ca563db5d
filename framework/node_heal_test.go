package framework_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/vsrengine"
)

func TestGoneNodeIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		r.tune = func(c *NodeConfig) { c.ReplaceAfter = time.Second }
		nodes := r.form(4)
		r.atLevel(level.Max, nodes...)
		r.create(nodes[0], "notes", 3)
		s, err := nodes[0].GroupStatus(r.ctx(5*time.Second), "notes")
		if err != nil {
			t.Fatal(err)
		}
		i := slices.IndexFunc(nodes, func(n *rigNode) bool { return slices.Contains(s.Placed, n.id) })
		gone, alive := nodes[i], nodes[(i+1)%4]
		r.stop(gone.name)
		r.eventually("all groups have three voters that run", func() bool {
			for _, g := range []string{"notes", SystemGroup} {
				s, err := alive.GroupStatus(r.ctx(5*time.Second), g)
				if _, member := s.Membership.Find(gone.id); err != nil || member || s.Membership.Voters() < 3 || len(s.Problems) > 0 {
					return false
				}
			}
			return true
		})
		r.propose(alive, "notes", "after")
		r.start(gone.name) // the returning node must not bring its old replicas back
		r.propose(alive, "notes", "after its return")
	})
}

// The node that is to take a replica fails too, after the choice has fallen on it.
func TestMoveEndsWhenItsNewNodeIsGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, vsrengine.Driver())
		nodes := r.form(4)
		r.atLevel(level.Max, nodes...)
		_, err := nodes[0].CreateGroup(r.ctx(10*time.Second), GroupSpec{Name: "notes", Machine: "builtin:notes", Nodes: []NodeID{nodes[0].id, nodes[1].id, nodes[2].id}, Replicas: 3})
		r.must(err)
		for _, n := range nodes[:3] {
			n.member.Faults.Cut(nodes[3].id, BothWays)
		}
		r.eventually("n1 reaches a leader of the catalogue", func() bool {
			_, err := nodes[0].CreateGroup(r.ctx(10*time.Second), GroupSpec{Name: "other", Machine: "builtin:notes", Nodes: []NodeID{nodes[0].id}, Replicas: 1})
			return err == nil
		})
		ctx := r.ctx(5 * time.Minute)
		if _, err := nodes[0].DrainNode(ctx, service.DrainRequest{Node: "n3"}); err == nil || ctx.Err() != nil {
			t.Errorf("the move ended with %v, and its time: %v", err, ctx.Err())
		}
		if s := r.status(nodes[0], "notes"); len(s.Placed) != 3 || s.Health.Voters != 3 {
			t.Errorf("the group is placed on %v, and has %d voters", s.Placed, s.Health.Voters)
		}
	})
}
