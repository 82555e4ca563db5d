package framework_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/vsrengine"
)

// mixed is a cluster of two programs. The group "notes" needs what only one of them has.
type mixed struct {
	*rig
	spec    service.GroupSpec
	lacking string   // as messages name it
	poor    []string // the nodes that begin with the other program
	more    func(*NodeConfig)
}

func onMixedPrograms(t *testing.T, test func(*testing.T, *mixed)) {
	for what, m := range map[string]mixed{
		"engine":  {spec: service.GroupSpec{Name: "notes", Engine: "rare", Machine: "builtin:notes", Replicas: 3}, lacking: `engine "rare"`},
		"machine": {spec: service.GroupSpec{Name: "notes", Engine: "raft", Machine: "builtin:notes", Replicas: 3}, lacking: `machine "builtin:notes"`},
	} {
		t.Run(what, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(t, m.on(t)) }) })
	}
}

func (m mixed) on(t *testing.T) *mixed {
	m.rig = newRig(t, raftengine.Driver())
	m.tune = func(c *NodeConfig) {
		c.Builtins = []string{"kv", "notes"}
		switch {
		case !slices.Contains(m.poor, c.Name):
			c.Engines["rare"] = vsrengine.Driver()
		case m.spec.Engine == "raft":
			c.Builtins = []string{"kv"}
			c.Machines = func(_, name string) (fsm.Factory, error) { return nil, errors.New("no machine " + name) }
		}
		if m.more != nil {
			m.more(c)
		}
	}
	return &m
}

func (m *mixed) formAll(count int, poor ...string) []*rigNode {
	m.poor = poor
	nodes := m.form(count)
	for _, n := range nodes {
		m.registered(n)
	}
	return nodes
}

func (m *mixed) createNotes(through *rigNode) {
	m.t.Helper()
	_, err := through.CreateGroup(m.ctx(time.Minute), m.spec)
	m.must(err)
	m.propose(through, "notes", "one")
}

// placed returns the names of the nodes with a replica of "notes".
func (m *mixed) placed(through *rigNode) string {
	s, err := through.GroupStatus(m.ctx(time.Minute), "notes")
	if errors.Is(err, engine.ErrNoSuchGroup) {
		return ""
	}
	m.must(err)
	var names []string
	for _, r := range s.Replicas {
		names = append(names, r.Name)
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

func (m *mixed) expectOn(through *rigNode, want string) {
	m.t.Helper()
	if got := m.placed(through); got != want {
		m.t.Fatalf("the group is on %q, want %q", got, want)
	}
}

func (m *mixed) refused(err error, want string) {
	m.t.Helper()
	if err == nil || engine.HappenedOf(err) == engine.Maybe || !strings.Contains(err.Error(), want) {
		m.t.Fatalf("got %v, want a refusal with %q", err, want)
	}
}

// awaitProblem waits until the status of "notes" has a text about n3.
func (m *mixed) awaitProblem(through *rigNode, want string) {
	m.t.Helper()
	eventually.NoError(m.t, "the status says: "+want, func() error {
		s, err := through.GroupStatus(m.ctx(time.Minute), "notes")
		says := func(p service.Problem) bool { return p.Node == "n3" && strings.Contains(p.Text, want) }
		if err == nil && !slices.ContainsFunc(s.Health.Problems, says) {
			err = fmt.Errorf("it has %+v", s.Health.Problems)
		}
		return err
	})
}

func TestOperatorsPlaceReplicasOnlyWhereTheyCanRun_extended(t *testing.T) {
	onMixedPrograms(t, func(t *testing.T, m *mixed) {
		nodes := m.formAll(5, "n2", "n4")
		first, ctx, n2Lacks := nodes[0], m.ctx(10*time.Minute), "node n2 has no "+m.lacking
		large, named := m.spec, m.spec
		large.Replicas, named.Nodes = 4, []engine.NodeID{"n1", "n2", "n3"}
		for _, spec := range []service.GroupSpec{large, named} {
			_, err := first.CreateGroup(ctx, spec)
			m.refused(err, n2Lacks)
		}
		m.expectOn(first, "")
		m.createNotes(first)
		m.expectOn(first, "n1 n3 n5")

		m.refused(first.ChangeMembership(ctx, "notes", service.ChangeRequest{Op: engine.AddLearner, Node: "n2"}), n2Lacks)
		m.refused(first.Replace(ctx, "notes", "n3", "n2", true), n2Lacks)
		_, err := first.DrainNode(ctx, service.DrainRequest{Node: "n3"})
		m.refused(err, "there is no "+m.lacking+" on n2, n4")
		for _, name := range []string{"second", "third"} { // so that an even load would need the other nodes
			spec := m.spec
			spec.Name = name
			_, err := first.CreateGroup(ctx, spec)
			m.must(err)
			m.propose(first, name, "one")
		}
		if moves := m.rebalanceAll(first); len(moves) > 0 {
			t.Fatalf("rebalancing has made the moves %+v", moves)
		}
		m.expectOn(first, "n1 n3 n5")

		m.joinAll(first, "n6")
		for done := false; !done; {
			rep, err := first.DrainNode(ctx, service.DrainRequest{Node: "n3"})
			m.must(err)
			done = rep.Done
		}
		m.expectOn(first, "n1 n5 n6")
	})
}

func TestALostReplicaWaitsForANodeThatCanRunIt_extended(t *testing.T) {
	onMixedPrograms(t, func(t *testing.T, m *mixed) {
		m.more = func(c *NodeConfig) { c.ReplaceAfter = time.Second }
		nodes := m.formAll(4, "n4")
		m.createNotes(nodes[0])
		m.stop("n3")
		m.miss(nodes[2])
		time.Sleep(longEnough)
		m.expectOn(nodes[0], "n1 n2 n3")
		m.joinAll(nodes[0], "n5")
		m.eventually("the replica is replaced", func() bool { return m.placed(nodes[0]) == "n1 n2 n5" })
	})
}

func TestAStandbyGetsOnlyLearnersThatItCanRun_extended(t *testing.T) {
	onMixedPrograms(t, func(t *testing.T, m *mixed) {
		m.more = func(c *NodeConfig) { c.Zone = string("abcxyz"[c.Name[1]-'1']) }
		first := m.formAll(3, "n5")[0]
		m.createNotes(first)
		m.joinAll(first, westNames...)
		m.must(first.SetStandby(m.ctx(time.Minute), westZones, false))
		m.eventually("the standby has learners", func() bool { return m.placed(first) == "n1 n2 n3 n4 n6" })
		time.Sleep(longEnough)
		m.expectOn(first, "n1 n2 n3 n4 n6")
		if h := m.healthOf(first); len(h.Problems) == 0 {
			t.Error("the status does not say that the standby lacks a learner")
		}
	})
}

func TestAConfiguredGroupWaitsForNodesThatCanRunIt_extended(t *testing.T) {
	onMixedPrograms(t, func(t *testing.T, m *mixed) {
		first := m.formAll(3, "n2")[0]
		_, err := first.Ensure(m.ctx(longEnough+10*time.Millisecond), m.spec)
		m.refused(err, "node n2 has no "+m.lacking)
		ensured := make(chan error)
		ctx := m.ctx(time.Minute)
		go func() {
			_, err := first.Ensure(ctx, m.spec)
			ensured <- err
		}()
		m.joinAll(first, "n4")
		m.must(<-ensured)
		m.expectOn(first, "n1 n3 n4")
	})
}

func TestARestoreCreatesGroupsOnlyWhereTheyCanRun(t *testing.T) {
	onMixedPrograms(t, func(t *testing.T, m *mixed) {
		first := m.formAll(3)[0]
		m.spec.Nodes = []engine.NodeID{"n1", "n2", "n3"}
		m.createNotes(first)
		m.create(first, "another", 1)
		var backup bytes.Buffer
		_, err := first.Backup(m.ctx(time.Minute), service.SystemGroup, &backup)
		m.must(err)

		m = m.on(t)
		first = m.formAll(3, "n2")[0]
		_, err = first.Restore(m.ctx(time.Minute), service.SystemGroup, bytes.NewReader(backup.Bytes()), service.RestoreOptions{})
		m.refused(err, "node n2 has no "+m.lacking)
		if _, err := first.GroupStatus(m.ctx(time.Minute), "another"); !errors.Is(err, engine.ErrNoSuchGroup) {
			t.Error("a refused restore has created a group")
		}
		m.joinAll(first, "n4")
		m.restoreSystem(first, backup.Bytes())
		m.expectOn(first, "n1 n3 n4")
	})
}

func TestANodeWithoutItsEngineKeepsItsData_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := mixed{spec: service.GroupSpec{Name: "notes", Engine: "rare", Machine: "builtin:notes", Nodes: []engine.NodeID{"n1", "n2", "n3"}}}.on(t)
		first := m.formAll(5, "n4")[0]
		m.createNotes(first)
		m.stop("n2")
		m.propose(first, "notes", "two") // n3 is the only other node that has it
		m.stop("n3")
		m.poor = append(m.poor, "n3")
		m.registered(m.start("n3"))
		m.awaitProblem(first, `its node's program has no engine "rare"; the replica's data is kept; start the node with a binary that has`)
		time.Sleep(longEnough)
		m.stop("n1")
		m.stop("n3")
		m.poor = []string{"n4"}
		m.start("n2")
		third := m.start("n3")
		m.propose(third, "notes", "three")
		if got := m.read(third, "notes"); !strings.Contains(got, "two") {
			t.Fatalf("the group has %q", got)
		}

		first = m.start("n1")
		m.stop("n3")
		m.poor = append(m.poor, "n3")
		m.registered(m.start("n3"))
		m.awaitProblem(first, "or run 'diarchy group replace notes n3 n5'")
		m.refused(first.Replace(m.ctx(time.Minute), "notes", "n3", "n3", false), `node n3 has no engine "rare"`)
		m.must(first.Replace(m.ctx(time.Minute), "notes", "n3", "n5", false))
	})
}

func TestANodeWithoutItsMachineSaysSo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := mixed{spec: service.GroupSpec{Name: "notes", Engine: "raft", Machine: "builtin:notes"}}.on(t)
		first := m.formAll(3)[0]
		m.createNotes(first)
		m.stop("n3")
		m.poor = []string{"n3"}
		m.start("n3")
		m.awaitProblem(first, "no machine builtin:notes")
	})
}

func TestASwitchNeedsItsEngineOnEveryMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := mixed{spec: service.GroupSpec{Engine: "rare"}}.on(t)
		nodes := m.formAll(3, "n2")
		m.create(nodes[0], "notes", 3)
		m.propose(nodes[0], "notes", "one")
		m.awaitNoObstacle(nodes[0], "notes", service.SwitchRequest{Options: otherOptions(m.driver)})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for _, through := range nodes {
			_, err := through.SwitchEngine(ctx, "notes", service.SwitchRequest{Engine: "rare"})
			if m.refused(err, "node n2"); !errors.Is(err, engine.ErrConflict) && !errors.Is(err, engine.ErrInvalid) {
				t.Errorf("through %s: %v", through.name, err)
			}
		}
		if s, err := nodes[0].GroupStatus(ctx, "notes"); err != nil || s.Switch != nil || s.HasSwitched() {
			t.Fatalf("%v: %+v", err, s.GroupInfo)
		}
	})
}
