package discovery

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"pgregory.net/rapid"
)

func testID(n int) engine.UUID { return engine.UUID{0: byte(n), 15: 1} }

func testIDs(ns ...int) []engine.UUID {
	var out []engine.UUID
	for _, n := range ns {
		out = append(out, testID(n))
	}
	return out
}

// modelNode is one node in the model: its durable promise, everything that it has
// published, and its view of the other nodes.
type modelNode struct {
	sighting
	published []sighting
	view      map[int]sighting
	formedSet []engine.UUID // the nodes of the cluster that this node has formed; nil if it has formed none
}

// model runs decideBootstrap on several nodes. Messages may be old, reordered, lost or forwarded by
// others. So a node may see another node in any state that the other node has ever published.
type model struct {
	nodes []*modelNode
	t     *rapid.T
}

func newModel(t *rapid.T, expects ...int) *model {
	m := &model{t: t}
	for i, e := range expects {
		n := &modelNode{view: map[int]sighting{}}
		n.sighting = sighting{ID: testID(i + 1), Name: fmt.Sprintf("n%d", i+1), Addr: "a", Alive: true, Expect: e}
		n.published = []sighting{n.sighting}
		m.nodes = append(m.nodes, n)
	}
	return m
}

// step runs one decision of node i. If crash is true, the node stops after its promise is
// durable and before any other node sees the promise.
func (m *model) step(i int, crash bool) bootstrapDecision {
	n := m.nodes[i]
	var others []sighting
	for _, s := range n.view {
		others = append(others, s)
	}
	d := decideBootstrap(n.sighting, others)
	before := n.Agreement
	if d.Act == actForm {
		n.formedSet = d.Set
	}
	n.Agreement = d.Next
	m.checkStep(n, before, d)
	if !before.equal(d.Next) || d.Act == actForm {
		m.checkAll() // a step that changes nothing cannot violate an invariant
	}
	if crash {
		clear(n.view)
	} else if !before.equal(d.Next) {
		n.published = append(n.published, n.sighting)
	}
	return d
}

func (m *model) checkStep(n *modelNode, before Agreement, d bootstrapDecision) {
	if before.Phase == PhaseFormed && !before.equal(d.Next) {
		m.t.Fatalf("%s left the cluster it had formed: %+v", n.Name, d)
	}
	if before.Phase == PhaseReady && d.Next.Phase != PhaseFormed && !before.equal(d.Next) {
		m.t.Fatalf("%s broke its promise %+v: %+v", n.Name, before, d)
	}
	if d.Act == actForm && !slices.Contains(d.Set, n.ID) {
		m.t.Fatalf("%s forms a set without itself: %+v", n.Name, d)
	}
}

// checkAll checks the guarantees that the comment in bootstrap.go proves.
func (m *model) checkAll() {
	var formed [][]engine.UUID
	for _, n := range m.nodes {
		if n.formedSet != nil && !slices.ContainsFunc(formed, func(s []engine.UUID) bool { return slices.Equal(s, n.formedSet) }) {
			formed = append(formed, n.formedSet)
		}
	}
	owner := map[engine.UUID]engine.UUID{}
	for _, set := range formed {
		for _, id := range set {
			if c, ok := owner[id]; ok && c != clusterOfSet(set) {
				m.t.Fatalf("two formed sets share %s: %v", id, formed)
			}
			owner[id] = clusterOfSet(set)
		}
	}
	for _, n := range m.nodes {
		c, bound := owner[n.ID]
		if bound && n.Agreement.Phase == PhaseFormed && n.Agreement.Cluster != c {
			m.t.Fatalf("%s belongs to the set that formed %s, but ended in %s", n.Name, c, n.Agreement.Cluster)
		}
		if bound && n.Agreement.Phase < PhaseReady {
			m.t.Fatalf("%s belongs to the set that formed %s, but is only %s", n.Name, c, n.Agreement.Phase)
		}
		if n.Agreement.Phase == PhaseFormed && !slices.ContainsFunc(formed, func(s []engine.UUID) bool { return clusterOfSet(s) == n.Agreement.Cluster }) {
			m.t.Fatalf("%s joined cluster %s, which nobody formed", n.Name, n.Agreement.Cluster)
		}
	}
	e := m.nodes[0].Expect
	uniform := !slices.ContainsFunc(m.nodes, func(n *modelNode) bool { return n.Expect != e })
	if uniform && len(formed) > 1 && len(m.nodes) < 2*e {
		m.t.Fatalf("%d nodes with bootstrap_expect %d formed %d clusters: %v", len(m.nodes), e, len(formed), formed)
	}
}

const everybody = -1

// sync connects some of the nodes: each of them sees the newest state of the others. Node i is
// connected if bit i of island is set.
func (m *model) sync(island int) {
	for i, n := range m.nodes {
		for j, o := range m.nodes {
			if i != j && island>>i&1 == 1 && island>>j&1 == 1 {
				n.view[j] = o.published[len(o.published)-1]
			}
		}
	}
}

// chaos runs random steps of the nodes and the network. rapid chooses the seed and the
// number of steps, so that it can shrink a failure to its shortest prefix. The steps
// themselves come from rand, because rapid's random integers are not uniform.
func (m *model) chaos(stepsMax int) {
	r := rand.New(rand.NewPCG(rapid.Uint64().Draw(m.t, "seed"), 0))
	steps := stepsMax - rapid.IntRange(0, stepsMax).Draw(m.t, "fewer")
	for range steps {
		i, j := r.IntN(len(m.nodes)), r.IntN(len(m.nodes))
		n, o := m.nodes[i], m.nodes[j]
		switch what := r.IntN(12); {
		case what < 5 && i != j: // n receives a state that o has now or had earlier
			s := o.published[len(o.published)-1]
			if r.IntN(4) == 0 {
				s = o.published[r.IntN(len(o.published))]
			}
			s.Alive = r.IntN(8) != 0
			n.view[j] = s
		case what == 5: // n forgets o
			delete(n.view, j)
		case what == 6: // a partition: some nodes see each other's newest state
			m.sync(r.IntN(1 << len(m.nodes)))
		case what == 7 && r.IntN(3) == 0: // n restarts and publishes its stored promise
			clear(n.view)
			n.published = append(n.published, n.sighting)
		default:
			m.step(i, r.IntN(12) == 0)
		}
	}
}

func TestBootstrapNeverSplits_extended(t *testing.T) {
	formed, total := 0, 0
	checkMany(t, func(t *rapid.T) {
		expect := rapid.IntRange(1, 3).Draw(t, "expect")
		n := rapid.SampledFrom([]int{1, 2, 3, 4, 5, 6}).Draw(t, "nodes")
		expects := make([]int, n)
		for i := range expects {
			expects[i] = expect
		}
		m := newModel(t, expects...)
		m.chaos(300)
		total++
		if slices.ContainsFunc(m.nodes, func(n *modelNode) bool { return n.formedSet != nil }) {
			formed++
		}
	})
	// The test would prove nothing if the model never formed a cluster.
	if formed*10 < total {
		t.Fatalf("only %d of %d runs formed a cluster: the model has too many faults to test anything", formed, total)
	}
	t.Logf("%d of %d runs formed a cluster", formed, total)
}

// checkMany runs ten times as many checks as -rapid.checks, because one check takes only 0.2
// ms.
func checkMany(t *testing.T, f func(*rapid.T)) {
	t.Helper()
	for range 10 {
		if rapid.Check(t, f); t.Failed() {
			return
		}
	}
}

func TestBootstrapDifferentExpectNeverSplits_extended(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := newModel(t, rapid.SliceOfN(rapid.IntRange(0, 4), 2, 6).Draw(t, "expects")...)
		m.chaos(200)
		m.sync(everybody)
		free := map[int]bool{}
		for _, n := range m.nodes {
			if n.Agreement.Phase == PhaseFormed {
				return
			}
			if n.Agreement.Phase < PhaseReady && n.Expect != 0 {
				free[n.Expect] = true
			}
		}
		if len(free) < 2 {
			return
		}
		for i, n := range m.nodes {
			if n.Agreement.Phase >= PhaseReady || n.Expect == 0 {
				continue
			}
			d := m.step(i, true)
			if !strings.Contains(d.Complaint, "bootstrap_expect differs") {
				t.Fatalf("%s does not complain: %+v", n.Name, d)
			}
		}
	})
}

// With exactly the expected number of nodes, the cluster forms once all nodes see each
// other, whatever happened before. So no state is a dead end.
func TestBootstrapAlwaysFormsEventually_extended(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		expect := rapid.IntRange(1, 5).Draw(t, "expect")
		expects := make([]int, expect)
		for i := range expects {
			expects[i] = expect
		}
		m := newModel(t, expects...)
		m.chaos(100)
		m.settle()
		for _, n := range m.nodes {
			if n.Agreement.Phase != PhaseFormed {
				t.Fatalf("%s is still %+v", n.Name, n.Agreement)
			}
		}
	})
}

// With more nodes than expected, every node ends up in the cluster or reports what it
// waits for.
func TestBootstrapExcessJoinsOrComplains_extended(t *testing.T) {
	done, blocked := 0, 0
	rapid.Check(t, func(t *rapid.T) {
		expect := rapid.IntRange(2, 3).Draw(t, "expect")
		n := rapid.IntRange(expect+1, 2*expect-1).Draw(t, "nodes")
		expects := make([]int, n)
		for i := range expects {
			expects[i] = expect
		}
		m := newModel(t, expects...)
		m.chaos(120)
		last := m.settle()
		all := true
		for i, n := range m.nodes {
			if n.Agreement.Phase == PhaseFormed {
				continue
			}
			all = false
			if n.Agreement.Phase == PhaseReady && last[i].Complaint == "" {
				t.Fatalf("%s is blocked without a complaint: %+v %+v", n.Name, n.Agreement, last[i])
			}
			if last[i].Complaint == "" && last[i].Waiting == "" {
				t.Fatalf("%s is blocked without any message", n.Name)
			}
		}
		if done++; !all {
			blocked++
		}
	})
	if blocked*5 > done {
		t.Fatalf("%d of %d runs blocked: conflicting promises should be rare", blocked, done)
	}
	t.Logf("%d of %d runs blocked on conflicting promises", blocked, done)
}

// settle lets all nodes see each other until nothing changes any more.
func (m *model) settle() []bootstrapDecision {
	last := make([]bootstrapDecision, len(m.nodes))
	for _, n := range m.nodes { // all nodes restart
		n.published = append(n.published, n.sighting)
	}
	for range 20 * len(m.nodes) {
		changed := false
		for i, n := range m.nodes {
			m.sync(everybody)
			before := n.Agreement
			last[i] = m.step(i, false)
			changed = changed || !before.equal(n.Agreement)
		}
		if !changed { // the next decisions would be the same
			break
		}
	}
	return last
}

func sight(n, expect int, alive bool, a Agreement) sighting {
	return sighting{ID: testID(n), Name: fmt.Sprintf("n%d", n), Addr: fmt.Sprintf("10.0.0.%d:7946", n), Alive: alive, Expect: expect, Agreement: a}
}

func TestDecide(t *testing.T) {
	none := Agreement{}
	prepared := func(ns ...int) Agreement { return Agreement{Phase: PhasePrepared, Set: testIDs(ns...)} }
	ready := func(ns ...int) Agreement { return Agreement{Phase: PhaseReady, Set: testIDs(ns...)} }
	formedAs := func(ns ...int) Agreement { return Agreement{Phase: PhaseFormed, Cluster: clusterOfSet(testIDs(ns...))} }
	for _, c := range []struct {
		name   string
		self   sighting
		others []sighting
		act    bootstrapAct
		next   Agreement
		says   string
	}{
		{"too few are here", sight(1, 3, true, none), []sighting{sight(2, 3, true, none)}, actNone, none, "2 of 3"},
		{"all are here: prepare", sight(1, 2, true, none), []sighting{sight(2, 2, true, none)}, actNone, prepared(1, 2), "preparing"},
		{"a failed node is not counted", sight(1, 2, true, none), []sighting{sight(2, 2, false, none)}, actNone, none, "1 of 2"},
		{"the smallest ids are taken", sight(3, 2, true, none), []sighting{sight(1, 2, true, none), sight(2, 2, true, none)}, actNone, none, "not needed for bootstrap_expect"},
		{"a node without expect is not counted", sight(1, 2, true, none), []sighting{sight(2, 0, true, none)}, actNone, none, "1 of 2"},
		{"a node without expect waits", sight(1, 0, true, none), []sighting{sight(2, 2, true, none)}, actNone, none, "waiting for a cluster"},
		{"different expect: both are named", sight(1, 3, true, none), []sighting{sight(2, 5, true, none)}, actNone, none, "it is 3 on this node, n1"},
		{"different expect: the other's value", sight(1, 3, true, none), []sighting{sight(2, 5, true, none)}, actNone, none, "5 on n2"},
		{"prepared, the other not yet", sight(1, 2, true, prepared(1, 2)), []sighting{sight(2, 2, true, none)}, actNone, prepared(1, 2), "prepared for the same: n2"},
		{"all prepared: promise", sight(1, 2, true, prepared(1, 2)), []sighting{sight(2, 2, true, prepared(1, 2))}, actNone, ready(1, 2), "promising"},
		{"all prepared, one failed since", sight(1, 2, true, prepared(1, 2)), []sighting{sight(2, 2, false, prepared(1, 2))}, actNone, prepared(1, 2), "1 of 2"},
		{"all promised: form", sight(1, 2, true, ready(1, 2)), []sighting{sight(2, 2, true, ready(1, 2))}, actForm, formedAs(1, 2), ""},
		{"a promise counts after its node failed", sight(1, 2, true, ready(1, 2)), []sighting{sight(2, 2, false, ready(1, 2))}, actForm, formedAs(1, 2), ""},
		{"a promise is not broken for more nodes", sight(2, 2, true, ready(2, 3)), []sighting{sight(1, 2, true, none), sight(3, 2, true, prepared(2, 3))}, actNone, ready(2, 3), "the same promise from: n3"},
		{"one has formed: follow", sight(1, 3, true, ready(1, 2, 3)), []sighting{sight(2, 3, true, formedAs(1, 2, 3))}, actForm, formedAs(1, 2, 3), ""},
		{"sees a formed cluster: joins, never forms", sight(1, 2, true, prepared(1, 2)), []sighting{sight(2, 2, true, prepared(1, 2)), sight(9, 0, true, formedAs(7, 8))}, actJoin, formedAs(7, 8), ""},
		{"a formed cluster that is down is waited for", sight(1, 2, true, none), []sighting{sight(2, 2, true, none), sight(9, 2, false, formedAs(8, 9))}, actNone, none, "to come back"},
		{"two formed clusters: neither", sight(1, 2, true, none), []sighting{sight(7, 2, true, formedAs(6, 7)), sight(9, 2, true, formedAs(8, 9))}, actNone, none, "sees several"},
		{"promised, and a stranger is formed", sight(1, 2, true, ready(1, 2)), []sighting{sight(2, 2, true, ready(1, 2)), sight(9, 2, true, formedAs(8, 9))}, actNone, ready(1, 2), "has promised to form cluster"},
		{"promised, and one of the set is formed elsewhere", sight(1, 2, true, ready(1, 2)), []sighting{sight(2, 2, true, formedAs(2, 3))}, actJoin, formedAs(2, 3), ""},
		{"crossed promises", sight(1, 2, true, ready(1, 2)), []sighting{sight(2, 2, true, ready(2, 3))}, actNone, ready(1, 2), "has promised to form one with"},
		{"a promise that names this node is followed", sight(2, 2, true, prepared(1, 2)), []sighting{sight(1, 2, true, prepared(1, 2)), sight(3, 2, true, ready(2, 3))}, actNone, prepared(2, 3), ""},
		{"a promise among others is waited for", sight(4, 2, true, none), []sighting{sight(5, 2, true, none), sight(1, 2, true, ready(1, 2))}, actNone, none, "this node joins it afterwards"},
		{"a promise that cannot form is not waited for", sight(4, 2, true, none), []sighting{sight(5, 2, true, none), sight(1, 2, true, ready(1, 2)), sight(2, 2, true, ready(2, 1))}, actNone, prepared(4, 5), ""},
		{"formed: for good", sight(1, 2, true, formedAs(1, 2)), []sighting{sight(9, 2, true, formedAs(8, 9))}, actNone, formedAs(1, 2), ""},
		{"expect 1 forms alone", sight(1, 1, true, ready(1)), nil, actForm, formedAs(1), ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := decideBootstrap(c.self, c.others)
			if d.Act != c.act || !d.Next.equal(c.next) {
				t.Errorf("got act %d, next %+v; want %d, %+v", d.Act, d.Next, c.act, c.next)
			}
			if said := d.Complaint + d.Waiting; !strings.Contains(said, c.says) {
				t.Errorf("says %q, expected %q in it", said, c.says)
			}
		})
	}
}
