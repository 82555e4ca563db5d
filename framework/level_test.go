package framework_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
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
)

// formatOf reads a node's feature level from its directory, as an earlier release would.
func formatOf(t *testing.T, dir string) int {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(dir, "node.json"))
	var r struct{ Format int }
	if err == nil {
		err = json.Unmarshal(b, &r)
	}
	if err != nil {
		t.Fatal(err)
	}
	return r.Format
}

func (r *rig) atLevel(want int, nodes ...*rigNode) {
	r.t.Helper()
	for _, n := range nodes {
		r.eventually("the cluster's feature level", func() bool {
			s, err := n.ReleaseStatus(r.ctx(5 * time.Second))
			return err == nil && s.Level == want && len(s.Behind) == 0
		})
	}
}

// newOldRig returns a rig whose cluster is formed at feature level 1.
func newOldRig(t *testing.T, driver engine.Driver) *rig {
	r := newRig(t, driver)
	r.cluster.ReportLevel(1)
	return r
}

func TestFeatureLevelRisesByItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newOldRig(t, newSharedWorld().driver())
		nodes := r.form(3)
		r.create(nodes[0], "notes", 3)
		r.atLevel(level.Max, nodes...)
		for _, n := range nodes {
			if got := formatOf(t, n.dir); got != level.Max {
				t.Errorf("the directory of %s is at level %d", n.name, got)
			}
		}
		r.propose(nodes[1], "notes", "after the rise")
	})
}

func TestManualUpgradeWaitsForTheOperator(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newOldRig(t, newSharedWorld().driver())
		r.tune = func(c *NodeConfig) { c.ManualUpgrade = c.Name == "n2" }
		nodes := r.form(3)
		r.create(nodes[0], "notes", 3)
		held := func() []string {
			s, err := nodes[0].ReleaseStatus(r.ctx(5 * time.Second))
			if err != nil || s.Level != 1 {
				t.Fatalf("level %d, %v", s.Level, err)
			}
			return s.Held
		}
		if got := held(); len(got) != 1 || !strings.Contains(got[0], "n2") || !strings.Contains(got[0], "upgrade finish") {
			t.Fatalf("held back by %q", got)
		}
		for _, n := range nodes {
			if got := formatOf(t, n.dir); got != 1 {
				t.Fatalf("the directory of %s is at level %d: the earlier release cannot start with it", n.name, got)
			}
		}
		if err := nodes[2].FinishUpgrade(r.ctx(15 * time.Second)); err != nil {
			t.Fatal(err)
		}
		r.atLevel(level.Max, nodes...)
	})
}

// TestAbsentNodeHoldsTheLevelBack: a node that cannot be asked may run an earlier release. If the
// node has replicas, the level must not rise. If it has none, the level rises and the catalogue
// drops the node. The node must then register again when it returns.
func TestAbsentNodeHoldsTheLevelBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newOldRig(t, newSharedWorld().driver())
		r.tune = func(c *NodeConfig) { c.ManualUpgrade, c.SystemReplicas = true, 3 }
		nodes := r.form(4)
		slices.SortFunc(nodes, func(a, b *rigNode) int { return strings.Compare(string(a.id), string(b.id)) })
		voter, spare := nodes[0], nodes[3] // the nodes with the lowest ids vote in the system group
		r.stop(voter.name)
		err := nodes[1].FinishUpgrade(r.ctx(15 * time.Second))
		if err == nil || !strings.Contains(err.Error(), voter.name) {
			t.Fatalf("FinishUpgrade without %s: %v", voter.name, err)
		}
		voter = r.start(voter.name)
		r.stop(spare.name)
		r.eventually("the level rises without the spare node", func() bool {
			return nodes[1].FinishUpgrade(r.ctx(15*time.Second)) == nil
		})
		r.atLevel(level.Max, nodes[1], nodes[2], voter)
		s, err := nodes[1].ReleaseStatus(r.ctx(5 * time.Second))
		if err != nil || len(s.Nodes) != 3 {
			t.Fatal("the catalogue still has a node that is not ready for the new level")
		}
		spare = r.start(spare.name)
		r.eventually("the node that has returned is ready for the level and registered", func() bool {
			s, err := nodes[1].ReleaseStatus(r.ctx(5 * time.Second))
			return err == nil && len(s.Nodes) == 4 && formatOf(t, spare.dir) == level.Max
		})
	})
}

// TestNodeOfANewerLevelIsRefused starts a node with data that a newer release has used.
func TestNodeOfANewerLevelIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newOldRig(t, newSharedWorld().driver())
		n := r.start("n1")
		r.stop("n1")
		path := filepath.Join(n.dir, "node.json")
		before := fmt.Sprintf(`{"format": %d, "id": %q, "name": "n1"}`, level.Max+1, n.id)
		if err := os.WriteFile(path, []byte(before), 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := r.tryStart("n1", n.dir)
		if err == nil || !strings.Contains(err.Error(), "newer") {
			t.Fatalf("start: %v", err)
		}
		if after, _ := os.ReadFile(path); string(after) != before {
			t.Fatal("the refused start has changed node.json")
		}
	})
}

func TestStoppingANodeThatAGroupNeeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newOldRig(t, newSharedWorld().driver())
		nodes := r.form(3)
		r.create(nodes[0], "notes", 3)
		needed := func(through *rigNode) map[string][]string {
			out := map[string][]string{}
			s, err := through.ReleaseStatus(r.ctx(5 * time.Second))
			if err != nil {
				t.Fatal(err)
			}
			for _, n := range s.Nodes {
				if n.Reachable {
					out[n.Name] = n.NeededBy
				}
			}
			return out
		}
		both := []string{"notes", service.SystemGroup}
		r.eventually("no node is needed while all run", func() bool {
			by := needed(nodes[0])
			return len(by) == 3 && len(by["n1"])+len(by["n2"])+len(by["n3"]) == 0
		})
		r.stop("n2")
		r.eventually("both remaining nodes are needed", func() bool {
			by := needed(nodes[0])
			return slices.Equal(by["n1"], both) && slices.Equal(by["n3"], both)
		})
	})
}

// TestAbsentFounderHoldsTheLevelBack: a founder that has never started may run an earlier release.
// It holds the level back, because the catalogue already places a replica of the system group on
// it.
func TestAbsentFounderHoldsTheLevelBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newOldRig(t, newSharedWorld().driver())
		late, err := LoadNodeID(filepath.Join(r.dir, "n3"))
		if err != nil {
			t.Fatal(err)
		}
		nodes := []*rigNode{r.start("n1"), r.start("n2")}
		ids := []engine.NodeID{nodes[0].id, nodes[1].id, late}
		for _, n := range nodes {
			if err := n.Form(r.ctx(5*time.Second), catalogue.ClusterID(ids), ids); err != nil {
				t.Fatal(err)
			}
		}
		r.registered(nodes[0])
		r.registered(nodes[1])
		if err := nodes[0].FinishUpgrade(r.ctx(15 * time.Second)); err == nil || !strings.Contains(err.Error(), string(late)) {
			t.Fatalf("FinishUpgrade without a founder: %v", err)
		}
		n3 := r.start("n3")
		if err := n3.Form(r.ctx(5*time.Second), catalogue.ClusterID(ids), ids); err != nil {
			t.Fatal(err)
		}
		r.atLevel(level.Max, nodes[0], nodes[1], n3)
	})
}

// TestGroupThatEarlierReleasesCannotRead: a new group is refused if its replicas could
// not start on the nodes that have not been upgraded.
func TestGroupThatEarlierReleasesCannotRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		driver := newSharedWorld().driver()
		driver.CheckConfig = func(c engine.Config) error {
			if c.Options["new"] != "" && c.Level == 1 {
				return errors.New("option new is not known to earlier releases")
			}
			return nil
		}
		r := newOldRig(t, driver)
		r.tune = func(c *NodeConfig) { c.ManualUpgrade = true }
		n := r.form(3)[0]
		spec := service.GroupSpec{Name: "notes", Machine: "builtin:notes", Replicas: 1, Options: map[string]string{"new": "x"}}
		if _, err := n.CreateGroup(r.ctx(15*time.Second), spec); err == nil || !strings.Contains(err.Error(), "earlier releases") {
			t.Fatalf("created before the upgrade was finished: %v", err)
		}
		if err := n.FinishUpgrade(r.ctx(15 * time.Second)); err != nil {
			t.Fatal(err)
		}
		if _, err := n.CreateGroup(r.ctx(15*time.Second), spec); err != nil {
			t.Fatal(err)
		}
	})
}

// TestInterruptedRise: one node cannot store the new level. The other nodes have stored the level,
// so they cannot go back to an earlier release, although the cluster's level has not risen.
func TestInterruptedRise(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newOldRig(t, newSharedWorld().driver())
		r.tune = func(c *NodeConfig) { c.ManualUpgrade = true }
		nodes := r.form(3)
		obstacle := filepath.Join(nodes[2].dir, "node.json.copy")
		if err := errors.Join(os.Remove(obstacle), os.MkdirAll(filepath.Join(obstacle, "x"), 0o700)); err != nil {
			t.Fatal(err)
		}
		if err := nodes[0].FinishUpgrade(r.ctx(15 * time.Second)); err == nil {
			t.Fatal("the level rose although a node could not store it")
		}
		s, err := nodes[0].ReleaseStatus(r.ctx(5 * time.Second))
		if held := strings.Join(s.Held, "\n"); err != nil || s.Level != 1 || !strings.Contains(held, "n1 cannot go back") || strings.Contains(held, "n3 cannot go back") {
			t.Fatalf("level %d, held back by %q, %v", s.Level, s.Held, err)
		}
		if err := os.RemoveAll(obstacle); err != nil {
			t.Fatal(err)
		}
		if err := nodes[0].FinishUpgrade(r.ctx(15 * time.Second)); err != nil {
			t.Fatal(err)
		}
		r.atLevel(level.Max, nodes...)
	})
}

// A founder that gossip does not know, and that does not answer, runs the previous release at least.
func TestClusterWithAbsentFounderBeginsAtThePreviousLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		absent, err := LoadNodeID(filepath.Join(r.dir, "n3"))
		r.must(err)
		nodes := []*rigNode{r.start("n1"), r.start("n2")}
		ids := []engine.NodeID{nodes[0].id, nodes[1].id, absent}
		for _, n := range nodes {
			r.must(n.Form(r.ctx(5*time.Second), catalogue.ClusterID(ids), ids))
		}
		r.registered(nodes[0])
		r.atLevel(level.Previous, nodes...)
	})
}
