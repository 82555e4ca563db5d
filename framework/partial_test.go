package framework_test

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/protocol/termination"
	"github.com/diarchy/diarchy/internal/testkit/partial"
	"github.com/diarchy/diarchy/raftengine"
)

// partialRig has the engines "raft" and "partial". The second fails the test if it is asked for what it lacks. A sleep in
// these tests is simulated time in which something must not happen.
type partialRig struct{ *rig }

func withPartialEngine(t *testing.T, zones string, more func(*NodeConfig), test func(partialRig)) {
	synctest.Test(t, func(t *testing.T) {
		r := partialRig{newRig(t, raftengine.Driver())}
		r.inZones(zones, func(c *NodeConfig) {
			c.Engines["partial"] = partial.Driver(raftengine.Driver(), partial.All, func(err error) { t.Error(err) })
			if more != nil {
				more(c)
			}
		})
		test(r)
	})
}

func partialSpec(name string) service.GroupSpec {
	return service.GroupSpec{Name: name, Engine: "partial", Machine: "builtin:notes", Replicas: 3}
}

func (r partialRig) refused(what string, err error, code *engine.Error, text string) {
	r.t.Helper()
	if !errors.Is(err, code) || engine.HappenedOf(err) != engine.No || !strings.Contains(err.Error(), text) {
		r.t.Errorf("%s: got %v, want %s with %q", what, err, code.Code, text)
	}
}

// expectQuiet checks that the catalogue executes no command during a function.
func (r partialRig) expectQuiet(through *rigNode, during func()) {
	r.t.Helper()
	number := func() (n uint64) {
		for _, s := range r.status(through, service.SystemGroup).Replicas {
			n = max(n, s.Number)
		}
		return n
	}
	before := number()
	during()
	if after := number(); after != before {
		r.t.Errorf("the catalogue has got %d commands", after-before)
	}
}

// expectPossibleAdvice checks that no problem of a group tells of a move, or advises one.
func (r partialRig) expectPossibleAdvice(h service.ClusterHealth, group string) {
	r.t.Helper()
	for _, p := range h.Problems {
		for _, impossible := range []string{"group replace", "group remove", "add-learner", "group promote", "node drain", "node refill", "rebalance", "a move"} {
			if slices.Contains(p.Groups, group) && strings.Contains(p.Text+p.Command, impossible) {
				r.t.Errorf("%s: %s (%s)", p.Name, p.Text, p.Command)
			}
		}
	}
}

func (r partialRig) awaitProblem(through *rigNode, name, text string) (h service.ClusterHealth) {
	r.t.Helper()
	r.eventually(name+" says: "+text, func() bool {
		h = r.health(through)
		return slices.ContainsFunc(h.Problems, func(p service.Problem) bool { return p.Name == name && strings.Contains(p.Text, text) })
	})
	return h
}

func manualUpgrade(c *NodeConfig) { c.ManualUpgrade = true }

func TestWhatAPartialEngineLacksIsRefused(t *testing.T) {
	withPartialEngine(t, "aaax", manualUpgrade, func(r partialRig) {
		r.cluster.ReportLevel(level.MembersByEras - 1)
		n, ctx := r.form(3)[0], r.ctx(10*time.Minute)
		r.must(n.SetAutoMoves(ctx, false))
		_, err := n.CreateGroup(ctx, partialSpec("notes"))
		r.must(err)
		r.propose(n, "notes", "one")
		r.joinAll(n, "n4")
		const fixed = `engine "partial" cannot change the members of group "notes"`
		r.expectQuiet(n, func() {
			for op, node := range map[engine.ChangeOp]string{engine.AddLearner: "n4", engine.Promote: "n2", engine.Demote: "n2", engine.Remove: "n2"} {
				r.refused(op.String(), n.ChangeMembership(ctx, "notes", service.ChangeRequest{Op: op, Node: node, Force: true}), engine.ErrUnsupported, fixed)
			}
			r.refused("replace", n.Replace(ctx, "notes", "n2", "n4", true), engine.ErrUnsupported, fixed)
			_, err := n.DrainNode(ctx, service.DrainRequest{Node: "n2", Shrink: true})
			r.refused("drain", err, engine.ErrUnsupported, fixed)
			r.refused("standby", n.SetStandby(ctx, []string{"x"}, true), engine.ErrUnsupported, fixed)
			r.refused("transfer", n.Transfer(ctx, "notes", ""), engine.ErrUnsupported, "cannot transfer")
		})
		r.refused("leader", n.PlaceLeader(ctx, "notes", service.LeaderPlace{Node: "n2"}), engine.ErrUnsupported, "cannot transfer")
		plan, err := n.Rebalance(ctx, true)
		r.must(err)
		if want := (service.SkippedGroup{Group: "notes", Why: "its engine cannot change its members"}); !slices.Contains(plan.Skipped, want) {
			r.t.Errorf("a rebalance skips %+v", plan.Skipped)
		}
		if got := termination.Obstacles(r.health(n), "n2"); !strings.Contains(fmt.Sprint(got), "could not replace the replica") {
			r.t.Errorf("the obstacles to a termination: %v", got)
		}
	})
}

func TestPartialEngineIsLeftAlone_extended(t *testing.T) {
	eager := func(c *NodeConfig) { c.ReplaceAfter, c.BalanceLeaders, c.ManualUpgrade = 2*time.Second, true, true }
	withPartialEngine(t, "aaabcb", eager, func(r partialRig) {
		r.cluster.ReportLevel(level.MembersByEras - 1)
		nodes := r.form(3)
		n := nodes[0]
		for i := range 4 {
			_, err := n.CreateGroup(r.ctx(time.Minute), partialSpec(fmt.Sprint("p", i)))
			r.must(err)
		}
		r.create(n, "whole", 3)
		r.joinAll(n, "n4", "n5", "n6")
		r.must(n.SetLeaderZones(r.ctx(time.Minute), []string{"b"}))
		r.eventually("the whole engine is spread", func() bool { return r.placeOf(n, "whole") == "ABC" })
		r.expectPossibleAdvice(r.awaitProblem(n, "needs-zone", "cannot change its members"), "p0")
		r.eventually("the cluster is well", func() bool { return r.health(n).Well })

		r.stop("n3")
		r.miss(nodes[2])
		time.Sleep(20 * time.Second)
		r.expectQuiet(n, func() { time.Sleep(20 * time.Second) })
		r.expectPossibleAdvice(r.health(n), "p0")

		r.must(os.RemoveAll(nodes[2].dir))
		r.joinAll(n, "n3")
		r.expectPossibleAdvice(r.awaitProblem(n, "gone", "diarchy group snapshot save p0"), "p0")
		_, err := n.SwitchEngine(r.ctx(time.Minute), "p0", service.SwitchRequest{Engine: "raft"})
		r.refused("a switch", err, engine.ErrConflict, "diarchy group snapshot save p0")
		r.propose(n, "p0", "with two voters")
	})
}

func TestSystemGroupOnAPartialEngine(t *testing.T) {
	withPartialEngine(t, "abc", func(c *NodeConfig) { c.SystemEngine = "partial" }, func(r partialRig) {
		n := r.form(1)[0]
		r.joinAll(n, "n2", "n3")
		_, err := n.CreateGroup(r.ctx(time.Minute), partialSpec("notes"))
		r.must(err)
		r.propose(n, "notes", "one")
		r.expectQuiet(n, func() { time.Sleep(20 * time.Second) }) // on a whole engine it would grow
		h := r.awaitProblem(n, "system-too-small", "cannot change its members")
		r.expectPossibleAdvice(h, service.SystemGroup)
		if !h.Well {
			r.t.Errorf("the problems: %+v", h.Problems)
		}
	})
}

func TestSwitchToAPartialEngineAndBack_extended(t *testing.T) {
	withPartialEngine(t, "aaax", nil, func(r partialRig) {
		n, ctx := r.form(3)[0], r.ctx(10*time.Minute)
		r.create(n, "notes", 3)
		r.propose(n, "notes", "one")
		r.joinAll(n, "n4")
		switchTo := func(name string) error {
			_, err := n.SwitchEngine(ctx, "notes", service.SwitchRequest{Engine: name, Wait: true})
			return err
		}
		r.must(n.ChangeMembership(ctx, "notes", service.ChangeRequest{Op: engine.AddLearner, Node: "n4"}))
		r.refused("with a learner", switchTo("partial"), engine.ErrConflict, "the replica on n4 is a learner")
		r.must(n.ChangeMembership(ctx, "notes", service.ChangeRequest{Op: engine.Remove, Node: "n4"}))
		for _, name := range []string{"partial", "raft", "partial", "raft", "partial"} { // the two engines seldom elect the same leader
			r.eventually("the switch to "+name, func() bool { return switchTo(name) == nil })
			r.propose(n, "notes", name)
		}
		r.must(n.Replace(ctx, "notes", "n2", "n4", false))
		r.eventually("the switch back", func() bool { return switchTo("raft") == nil })
		r.must(n.Replace(ctx, "notes", "n4", "n2", false))
		if got := r.read(n, "notes"); got != "one partial raft partial raft partial" {
			r.t.Errorf("the group has %q", got)
		}
	})
}

func TestPartialEngineNeedsItsLevelAndNoStandby(t *testing.T) {
	withPartialEngine(t, "aaax", manualUpgrade, func(r partialRig) {
		r.cluster.ReportLevel(level.PartialEngines - 1)
		n, ctx := r.form(3)[0], r.ctx(10*time.Minute)
		r.create(n, "whole", 1)
		r.joinAll(n, "n4")
		expect := func(text string) {
			r.t.Helper()
			_, err := n.CreateGroup(ctx, partialSpec("notes"))
			r.refused("create", err, engine.ErrUnsupported, text)
			_, err = n.SwitchEngine(ctx, "whole", service.SwitchRequest{Engine: "partial"})
			r.refused("switch", err, engine.ErrConflict, text)
		}
		expect(fmt.Sprint("needs level ", level.PartialEngines))
		r.must(n.FinishUpgrade(ctx))
		r.atLevel(level.Max, n)
		r.must(n.SetStandby(ctx, []string{"x"}, true))
		r.eventually("the nodes have declared their engines", func() bool {
			rep, _ := n.SwitchEngine(ctx, "whole", service.SwitchRequest{Engine: "partial", DryRun: true})
			return strings.Contains(fmt.Sprint(rep.Obstacles), "standby")
		})
		expect("standby needs a learner of every group")
	})
}

// A leader with a narrow link refuses commands until it has handed over, which this one never could.
func TestLeaderOfAPartialEngineDoesNotGiveWay_extended(t *testing.T) {
	withPartialEngine(t, "aaa", func(c *NodeConfig) { c.Tick, c.CallTimeout = 0, 0 }, func(p partialRig) {
		r := &linkRig{rig: p.rig, nodes: p.form(3)}
		_, err := r.nodes[0].CreateGroup(r.ctx(time.Minute), partialSpec("notes"))
		r.must(err)
		r.propose(r.nodes[0], "notes", "one")
		leader := slices.IndexFunc([]int{0, 1, 2}, func(i int) bool { return r.leads(i, "notes") })
		r.transfer(service.SystemGroup, (leader+1)%3) // that group would give way
		r.narrow(leader, 30_000)
		for began := time.Now(); time.Since(began) < time.Minute; {
			_, err := r.nodes[leader].Propose(r.ctx(5*time.Second), "notes", service.Command{Data: make([]byte, 8000)})
			if err != nil {
				r.t.Fatalf("after %s: %v", time.Since(began), err)
			}
		}
		if r.problem("narrow-link", leader) == "" || r.problem("probation", leader) != "" {
			r.t.Errorf("the problems: %+v", r.health(r.nodes[0]).Problems)
		}
	})
}

// The successor would ignore the request, and the leader would hold commands back meanwhile.
func TestTransferWaitsForEveryNodesBinary(t *testing.T) {
	isOld := true
	builds := func(c *NodeConfig) {
		lacks := engine.Features{FixedMembers: true, NoTransfer: isOld && c.Name == "n3"}
		c.Engines["partial"] = partial.Driver(raftengine.Driver(), lacks, func(err error) { t.Error(err) })
	}
	withPartialEngine(t, "aaa", builds, func(r partialRig) {
		nodes := r.form(3)
		n, spec := nodes[0], partialSpec("notes")
		spec.Replicas, spec.Nodes = 2, []engine.NodeID{nodes[0].id, nodes[1].id}
		r.registered(nodes[2])
		_, err := n.CreateGroup(r.ctx(time.Minute), spec)
		r.must(err)
		r.propose(n, "notes", "one")
		r.refused("transfer", n.Transfer(r.ctx(time.Minute), "notes", ""), engine.ErrUnsupported, "cannot transfer")
		r.stop("n3")
		isOld = false
		r.start("n3")
		r.eventually("a transfer", func() bool { return n.Transfer(r.ctx(time.Minute), "notes", "") == nil })
	})
}
