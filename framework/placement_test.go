package framework_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/vsrengine"
)

// withoutMachines makes the machines of some nodes fail to start, which only an attempt shows.
func withoutMachines(names ...string) func(*NodeConfig) {
	return func(c *NodeConfig) {
		if c.Tick, c.ReplaceAfter = 500*time.Millisecond, time.Second; slices.Contains(names, c.Name) {
			c.Machines = func(string, string) (fsm.Factory, error) {
				return func(context.Context) (fsm.Machine, error) { return nil, errors.New("not installed") }, nil
			}
		}
	}
}

func TestARepairGetsPastNodesThatFail_extended(t *testing.T) {
	onBothEngines(t, func(t *testing.T, driver engine.Driver) {
		r := newRig(t, driver)
		r.inZones("abccca", withoutMachines("n4", "n5")) // their zone makes them the first choice
		first := r.form(3)[0]
		r.must(first.SetAutoMoves(r.ctx(time.Minute), false))
		r.create(first, "notes", 3)
		r.stop("n3")
		r.eventually("the status says why the repair waits", func() bool {
			return slices.ContainsFunc(r.healthOf(first).Problems, func(p service.Problem) bool {
				return p.Name == "move-waits" && strings.Contains(p.Text, "no node can take the replica from n3")
			})
		})
		r.joinAll(first, "n4", "n5", "n6")
		time.Sleep(45 * time.Second) // in the bubble: two moves are given up
		r.eventually("n6 has the vote", func() bool { return r.placeOf(first, "notes") == "AAB" })
	})
}

func TestARepeatedDrainTriesAnotherNode_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, vsrengine.Driver())
		r.inZones("abcca", withoutMachines("n4"))
		nodes := r.form(3)
		r.must(nodes[0].SetAutoMoves(r.ctx(time.Minute), false))
		r.create(nodes[0], "notes", 3)
		r.joinAll(nodes[0], "n4", "n5")
		_, err := nodes[0].DrainNode(r.ctx(time.Minute), service.DrainRequest{Node: "n3"})
		r.expectError(err, engine.ErrNotCaughtUp, "not installed")
		if rep, err := nodes[1].DrainNode(r.ctx(time.Minute), service.DrainRequest{Node: "n3"}); err != nil || rep.To != "n5" {
			t.Fatalf("through another node: %+v, %v", rep, err)
		}
	})
}

func TestNoSwitchToAStandbyThatCannotRunAGroup_extended(t *testing.T) {
	onBothEngines(t, func(t *testing.T, driver engine.Driver) {
		r := newRig(t, driver)
		r.inZones("ax", withoutMachines("n2"))
		first := r.form(1)[0]
		r.create(first, "notes", 1)
		r.joinAll(first, "n2")
		r.must(first.SetStandby(r.ctx(time.Minute), []string{"x"}, false))
		r.staysIn(first, "notes", "Ax")
		r.expectError(first.SetStandby(r.ctx(time.Minute), []string{"a"}, false), engine.ErrConflict, "not installed")
		r.staysIn(first, "system", "Ax")
	})
}

func TestBalancingLeavesAnUpgradesLeaderAlone_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, vsrengine.Driver())
		var trying atomic.Bool
		r.tune = func(c *NodeConfig) {
			c.BalanceLeaders = true
			c.Machines = func(_, name string) (fsm.Factory, error) {
				return func(ctx context.Context) (fsm.Machine, error) {
					if name == "plugin:next" && !trying.Swap(true) {
						notify.Sleep(ctx, 2*longEnough)
					}
					return &notes{}, nil
				}, nil
			}
		}
		first := r.form(3)[0]
		r.create(first, "notes", 3)
		r.propose(first, "notes", "one")
		time.Sleep(longEnough) // in the bubble: the leaders are balanced
		upgraded, ctx := make(chan error, 1), r.ctx(time.Minute)
		go func() {
			_, err := first.Upgrade(ctx, "notes", "plugin:next", service.UpgradeOptions{})
			upgraded <- err
		}()
		r.eventually("the trial has begun", trying.Load)
		leader := r.leaderOf(first, "notes")
		for _, name := range []string{"a", "b"} {
			_, err := first.CreateGroup(ctx, service.GroupSpec{Name: name, Machine: "builtin:notes", Nodes: []engine.NodeID{leader}})
			r.must(err)
		}
		if time.Sleep(longEnough); r.leaderOf(first, "notes") != leader {
			t.Error("the leadership has moved during the trial")
		}
		r.must(<-upgraded)
		r.eventually("it moves afterwards", func() bool { return r.leaderOf(first, "notes") != leader })
	})
}

func TestVotesReturnAfterADrainThatShrinks_extended(t *testing.T) {
	onBothEngines(t, func(t *testing.T, driver engine.Driver) {
		r := newRig(t, driver)
		r.inZones("abccd", withoutMachines("n4"))
		first := r.form(3)[0]
		r.create(first, "notes", 3)
		r.propose(first, "notes", "one")
		r.drainAll(first, service.DrainRequest{Node: "n3", Shrink: true})
		r.stop("n3")
		r.joinAll(first, "n4")
		r.eventually("n4 is tried", func() bool { return r.placeOf(first, "notes") == "ABc" })
		time.Sleep(20 * time.Second) // in the bubble
		r.eventually("that is undone, and reported", func() bool { return slices.Contains(r.problemNames(first), "group-too-small") })
		r.joinAll(first, "n5")
		r.awaitPlace(first, "notes", "ABD")
		r.awaitPlace(first, "system", "ABCd")
	})
}

func TestVotesReturnAfterASmallStandbyTakesOver_extended(t *testing.T) {
	onBothEngines(t, func(t *testing.T, driver engine.Driver) {
		s := &twoSites{rig: newRig(t, driver)}
		s.inZones("aaaxxx", nil)
		first := s.form(3)[0]
		s.create(first, "notes", 3)
		west := s.start("n4")
		s.must(west.Join(s.ctx(time.Minute), first.Cluster()))
		s.registered(west)
		s.must(first.SetStandby(s.ctx(time.Minute), []string{"x"}, false))
		s.awaitPlace(west, "notes", "AAAx")
		for _, name := range eastNames {
			s.stop(name)
		}
		s.takeOver(west)
		s.joinAll(west, "n5", "n6")
		s.eventually("both groups have three voters", func() bool { return s.placeOf(west, "notes")+s.placeOf(west, "system") == "XXXXXX" })
	})
}
