package framework_test

import (
	"crypto/sha256"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

// TestAccessRulesReachEveryNode: every node gets the access rules, even a node without a replica
// of the system group.
func TestAccessRulesReachEveryNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newOldRig(t, newSharedWorld().driver())
		r.tune = func(c *NodeConfig) { c.ManualUpgrade, c.SystemReplicas = true, 3 }
		nodes := r.form(4)
		hash := sha256.Sum256([]byte("token"))
		ann := service.Grant{Name: "ann", Token: hash[:], Rules: []service.AccessRule{{Right: service.MayRead, Groups: "notes"}}}
		if err := nodes[0].SetAccess(r.ctx(15*time.Second), ann); err == nil || !strings.Contains(err.Error(), "diarchy upgrade status") {
			t.Fatalf("an earlier release could not read the rules: %v", err)
		}
		if err := nodes[0].FinishUpgrade(r.ctx(15 * time.Second)); err != nil {
			t.Fatal(err)
		}
		r.atLevel(level.Max, nodes...)
		if err := nodes[0].SetAccess(r.ctx(15*time.Second), ann); err != nil {
			t.Fatal(err)
		}
		have := func(n *rigNode) int {
			list, _ := n.AccessRules()
			return len(list)
		}
		if have(nodes[0]) != 1 {
			t.Error("the node that stored the rules does not know them")
		}
		for _, n := range nodes {
			r.eventually(n.name+" knows the rules", func() bool { return have(n) == 1 })
		}
		if err := nodes[1].RemoveAccess(r.ctx(15*time.Second), "anna"); err == nil || !strings.Contains(err.Error(), "access list") {
			t.Errorf("a name that does not exist: %v", err)
		}
		if err := nodes[1].RemoveAccess(r.ctx(15*time.Second), "ann"); err != nil || have(nodes[1]) != 0 {
			t.Errorf("the removal: %v", err)
		}
		for _, n := range nodes {
			r.eventually(n.name+" knows of the removal", func() bool { return have(n) == 0 })
		}
	})
}

func TestChangedAccessAppliesOnEveryNodeAtOnce(t *testing.T) {
	onBothEngines(t, func(t *testing.T, driver engine.Driver) {
		r := newRig(t, driver)
		r.tune = func(c *NodeConfig) { c.SystemReplicas = 3 }
		nodes := r.form(5)
		r.atLevel(level.Max, nodes...)
		expect := func(grants int) {
			t.Helper()
			for _, n := range nodes {
				if list, _ := n.AccessRules(); len(list) != grants || !n.KnowsAccessRules() {
					t.Errorf("%s has %v, expected %d", n.name, list, grants)
				}
			}
		}
		ann := service.Grant{Name: "ann", Certificate: "client/ann", Rules: []service.AccessRule{{Right: service.MayRead, Groups: "notes"}}}
		for _, n := range nodes {
			r.must(n.SetAccess(r.ctx(15*time.Second), ann))
			expect(1)
			r.must(n.RemoveAccess(r.ctx(15*time.Second), "ann"))
			expect(0)
		}
		r.stop("n5")
		r.must(nodes[0].SetAccess(r.ctx(15*time.Second), ann))
	})
}

func TestRestartedNodeKnowsThatItsAccessRulesMayBeOld(t *testing.T) {
	onBothEngines(t, func(t *testing.T, driver engine.Driver) {
		r := newRig(t, driver)
		nodes := r.form(3)
		r.atLevel(level.Max, nodes...)
		grant := func(name string) {
			rules := []service.AccessRule{{Right: service.MayRead, Groups: "notes"}}
			r.must(nodes[0].SetAccess(r.ctx(15*time.Second), service.Grant{Name: name, Certificate: "client/" + name, Rules: rules}))
		}
		grant("ann")
		time.Sleep(10 * time.Second) // in the bubble: the nodes store the catalogue
		r.stop("n3")
		grant("bob")
		r.stop("n1")
		r.stop("n2")
		back := r.start("n3")
		time.Sleep(10 * time.Second)
		if list, _ := back.AccessRules(); len(list) != 1 || back.KnowsAccessRules() {
			t.Errorf("without a quorum, n3 has %v, and takes that for current: %v", list, back.KnowsAccessRules())
		}
		r.start("n1")
		r.eventually("n3 knows the rules", back.KnowsAccessRules)
		if list, _ := back.AccessRules(); len(list) != 2 {
			t.Errorf("n3 has %v", list)
		}
	})
}

// A token that begins in the past could read values that were deleted before it was made.
func TestTokenBeginsAtTheClustersTime(t *testing.T) {
	withRollRig(t, func(t *testing.T, r *rollRig) {
		r.atLevel(level.Max, r.nodes...)
		ann := service.Grant{Name: "ann", Certificate: "client/ann", Rules: []service.AccessRule{{Right: service.MayRead, Groups: "notes"}}}
		r.ahead["n1"].Store(int64(year))
		r.ahead["n2"].Store(int64(year))
		r.stop("n3")
		r.nodes[2] = r.start("n3")
		r.eventually("the token is added", func() bool { return r.nodes[2].SetAccess(r.ctx(15*time.Second), ann) == nil })
		list, _ := r.nodes[2].AccessRules()
		if since := time.Unix(0, list[0].Since); (time.Until(since) - year).Abs() > time.Hour {
			t.Errorf("the token begins at %v, and the majority's clocks show %v", since, time.Now().Add(year))
		}
	})
}
