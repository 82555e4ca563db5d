package framework_test

import (
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

func (r *rig) awaitForgotten(through *rigNode, name string) {
	r.t.Helper()
	r.eventually(name+" is forgotten, and all is well", func() bool {
		time.Sleep(time.Second) // simulated
		h := r.healthOf(through)
		return h.Well && !slices.ContainsFunc(h.Nodes, func(n service.NodeHealth) bool { return n.Name == name })
	})
}

func TestDeadNodeIsForgottenAndMayReturn_extended(t *testing.T) {
	onBothEngines(t, func(t *testing.T, driver engine.Driver) {
		r := newRig(t, driver)
		r.tune = func(c *NodeConfig) { c.ReplaceAfter, c.Version = time.Second, "release-of-"+c.Name }
		first := r.form(3)[0]
		r.create(first, "notes", 3)
		gate := func() string { return strings.Join(first.Unready(r.ctx(time.Minute), service.ForTermination), "; ") }
		r.eventually("the gate opens", func() bool { return gate() == "" })
		if r.stop("n3"); gate() == "" {
			t.Error("the gate is open with one voter gone")
		}
		r.joinAll(first, "n4")
		r.awaitForgotten(first, "n3")
		r.eventually("the gate opens again", func() bool { return gate() == "" })

		back := r.start("n3")
		r.eventually("n3 is back, without its replicas", func() bool { return len(r.healthOf(first).Nodes) == 4 && len(back.Self().Groups) == 0 })
		r.stop("n3")
		r.awaitForgotten(first, "n3")
		if rep, err := first.DrainNode(r.ctx(time.Minute), service.DrainRequest{Node: "n3"}); err != nil || !rep.Done {
			t.Fatalf("the drain of a forgotten node: %+v, %v", rep, err)
		}
		back = r.start("n3")
		r.eventually("the drained node is refused", func() bool { return errors.Is(back.AwaitRegistered(r.ctx(time.Second)), engine.ErrConflict) })

		_, err := first.CreateGroup(r.ctx(time.Minute), service.GroupSpec{Name: "solo", Machine: "builtin:notes", Nodes: []engine.NodeID{first.id}})
		r.must(err)
		r.eventually("the gate guards the last copy", func() bool { return strings.Contains(gate(), "group solo: it would lose its last copy") })
	})
}

func TestForgottenNodeWaitsForItsReplicas_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		r.inZones("abcac", func(c *NodeConfig) { c.ReplaceAfter = 3 * longEnough / 2 })
		first := r.form(3)[0]
		r.create(first, "notes", 3)
		r.joinAll(first, "n4", "n5")
		r.stop("n5")
		time.Sleep(time.Second) // simulated: n5 expires first, and n3 stays as the last of its zone
		r.stop("n3")
		time.Sleep(2 * longEnough)
		r.eventually("zone c is given up", func() bool { return r.placeOf(first, "notes") == "AAB" && len(r.healthOf(first).Nodes) == 4 })
		r.start("n5")
		r.staysIn(first, "notes", "AAB")
		r.awaitPlace(first, "notes", "ABC")
	})
}

func TestCopyOfAForgottenNodeIsNoticed_extended(t *testing.T) {
	onBothEngines(t, func(t *testing.T, driver engine.Driver) {
		r := &rollRig{rig: newRig(t, driver)}
		r.tune = func(c *NodeConfig) { c.ReplaceAfter = 2 * time.Second }
		r.nodes = r.form(3)
		r.create(r.nodes[0], "notes", 3)
		image := r.image(2)
		r.joinAll(r.nodes[0], "n4")
		r.restart(2, func() {
			r.awaitForgotten(r.nodes[0], "n3")
			time.Sleep(time.Second) // simulated: the others sweep their marks
			r.exchange(2, image)
		})
		r.eventually("its replicas are set aside as those of a copy", func() bool {
			dirs, _ := os.ReadDir(r.nodes[2].dir + "/groups")
			return slices.ContainsFunc(dirs, func(d os.DirEntry) bool { return strings.Contains(d.Name(), "old-copy") })
		})
	})
}

// With its three dead nodes, the standby's three live ones would be no majority.
func TestReplacedStandbyTakesOver_extended(t *testing.T) {
	onBothEngines(t, func(t *testing.T, driver engine.Driver) {
		replaceAfter := func(c *NodeConfig) { c.ReplaceAfter = 2 * time.Second }
		s := newTwoSites(t, driver, replaceAfter)
		s.inZones("abcxyzxyz", replaceAfter)
		var fresh *rigNode
		for i, name := range []string{"n7", "n8", "n9"} {
			fresh = s.start(name)
			s.must(fresh.Join(s.ctx(time.Minute), s.east[0].Cluster()))
			s.registered(fresh)
			s.stop(westNames[i])
			s.awaitForgotten(fresh, westNames[i])
		}
		for _, name := range eastNames {
			s.stop(name)
		}
		s.takeOver(fresh)
		if got := s.read(fresh, "notes"); got != "one" {
			t.Errorf("the group has %q", got)
		}
	})
}
