package framework_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/raftengine"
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
			for _, g := range []string{"notes", service.SystemGroup} {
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

// Each survivor restarts, so the leader changes, and no process has seen the whole absence.
func TestReplaceAfterCountsWhileTheClusterIsUp_extended(t *testing.T) {
	for name, driver := range map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()} {
		for _, isOutage := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", outage ", isOutage), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { restartDuringReplaceAfter(newRig(t, driver), isOutage) })
			})
		}
	}
}

func restartDuringReplaceAfter(r *rig, isOutage bool) {
	const replaceAfter = 40 * time.Second
	r.tune = func(c *NodeConfig) { c.ReplaceAfter, c.Tick, c.SystemReplicas = replaceAfter, 250*time.Millisecond, 3 }
	nodes := r.form(4)
	r.atLevel(level.Max, nodes...)
	placed := r.status(nodes[0], service.SystemGroup).Placed
	i := slices.IndexFunc(nodes, func(n *rigNode) bool { return slices.Contains(placed, n.id) })
	dead, died := nodes[i], time.Now()
	nodes = slices.Delete(nodes, i, i+1)
	r.stop(dead.name)
	time.Sleep(replaceAfter / 2)
	if isOutage {
		for _, n := range nodes {
			r.stop(n.name)
		}
	}
	for i, n := range nodes {
		if !isOutage {
			r.stop(n.name)
		}
		nodes[i] = r.start(n.name)
		time.Sleep(4 * time.Second)
	}
	isReplacedAt := func(d time.Duration) bool {
		time.Sleep(time.Until(died.Add(d)))
		return !slices.Contains(r.status(nodes[0], service.SystemGroup).Placed, dead.id)
	}
	early, due, late := isReplacedAt(replaceAfter-time.Second), isReplacedAt(replaceAfter*3/2-time.Second), isReplacedAt(2*replaceAfter)
	if early || due == isOutage || !late {
		r.t.Errorf("replaced: %v before its time, %v after it, and %v after twice the time", early, due, late)
	}
}

// A founder that is lost at once has a vote in the system group, and no record in the catalogue.
func TestFounderThatNeverRegistered_extended(t *testing.T) {
	for name, replaceAfter := range map[string]time.Duration{"replaced": time.Second, "removed": 0} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, vsrengine.Driver())
				r.tune = func(c *NodeConfig) { c.ReplaceAfter = replaceAfter }
				a, b, lost := r.start("n1"), r.start("n2"), r.start("n3")
				founders := []engine.NodeID{a.id, b.id, lost.id}
				r.stop(lost.name)
				for _, n := range []*rigNode{a, b} {
					r.must(n.Form(r.ctx(time.Minute), catalogue.ClusterID(founders), founders))
				}
				r.must(a.AwaitRegistered(r.ctx(time.Minute)))
				spare := r.start("n4")
				r.must(spare.Join(r.ctx(time.Minute), a.Cluster()))
				r.registered(spare)
				r.eventually("the system group is rid of the lost founder", func() bool {
					s := r.status(a, service.SystemGroup)
					if replaceAfter == 0 && strings.Contains(strings.Join(s.Problems, ""), "'diarchy group remove system "+string(lost.id)+"'") {
						_ = a.ChangeMembership(r.ctx(time.Minute), service.SystemGroup, service.ChangeRequest{Op: engine.Remove, Node: string(lost.id)})
					}
					_, member := s.Membership.Find(lost.id)
					return !member && s.Membership.Voters() >= 2 && !slices.Contains(s.Placed, lost.id)
				})
				r.atLevel(level.Max, a) // the founder has held the level back
			})
		})
	}
}

// The node that is to take a replica fails too, after the choice has fallen on it.
func TestMoveEndsWhenItsNewNodeIsGone_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, vsrengine.Driver())
		nodes := r.form(4)
		r.atLevel(level.Max, nodes...)
		_, err := nodes[0].CreateGroup(r.ctx(10*time.Second), service.GroupSpec{Name: "notes", Machine: "builtin:notes", Nodes: []engine.NodeID{nodes[0].id, nodes[1].id, nodes[2].id}, Replicas: 3})
		r.must(err)
		for _, n := range nodes[:3] {
			n.member.Faults.Cut(nodes[3].id, streamnet.BothWays)
		}
		r.eventually("n1 reaches a leader of the catalogue", func() bool {
			_, err := nodes[0].CreateGroup(r.ctx(10*time.Second), service.GroupSpec{Name: "other", Machine: "builtin:notes", Nodes: []engine.NodeID{nodes[0].id}, Replicas: 1})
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
