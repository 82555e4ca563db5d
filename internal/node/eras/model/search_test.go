package model

//test:norace the model has no goroutines

import (
	"flag"
	"math/rand/v2"
	"slices"
	"testing"
)

var runs = flag.Int("runs", 4000, "how many seeds are tried with all rules")

// A rule is one that the model can do without. docs/internals/engine-switch.md explains them.
type rule string

const (
	freshID             rule = "each attempt has a fresh id"
	recordNeverGoesBack rule = "a record never goes back"
	foundOnce           rule = "a member founds an era only once"
	allStart            rule = "all members start the new era"
	sameMembers         rule = "the decision needs unchanged members"
	leaderIsConfirmed   rule = "the decision needs a confirmed leader"
	membersAreFrozen    rule = "the members are frozen"
	sealOnlyIfDecided   rule = "only a decided switch is sealed"
	decisionIsFinal     rule = "only a leader calls off a decided switch"
	ownDecision         rule = "a leader seals only after its own decision"
	revokeInTime        rule = "a decided switch whose era is dead is called off"
	barrierFirst        rule = "that needs a commit without a seal"
	noLaterDecision     rule = "and no later decision"
	callOffInTime       rule = "an undecided switch is called off"
	firstEntry          rule = "an era has a first entry"
	firstSealCounts     rule = "the first seal counts"
	enterOnCommit       rule = "a replica enters when the seal is committed"
	outcomesWait        rule = "outcomes wait for their announcement"
	readsWait           rule = "reads wait for their announcement"
	noSnapshotAtSeal    rule = "no snapshot at the seal"
	oldEngineRuns       rule = "the old engine runs until the finish"
	majorityHasSnapshot rule = "the finish needs a majority of snapshots"
	baseInCatalogue     rule = "the catalogue has the base"
	neverEmpty          rule = "a replica never starts empty"

	// These are for engines with fixed members.
	alwaysExpectsSeal     rule = "such an engine always expects a seal"
	startsWithoutState    rule = "a replica without a state starts a decided era"
	oneStays              rule = "a member of both eras starts the new one"
	lateMembersFound      rule = "a member that has missed the decision founds the era later"
	onlyLateMembers       rule = "no other member does"
	newReplicaWaits       rule = "a new replica founds no era that is older than itself"
	leaverStays           rule = "the leaver keeps the old era until the finish"
	joinerAsksForBase     rule = "the joiner asks the members for the base"
	statelessLeaderYields rule = "a leader without a state gives way"
)

var rules = []rule{
	freshID, recordNeverGoesBack, foundOnce, allStart, sameMembers, leaderIsConfirmed, membersAreFrozen, sealOnlyIfDecided, decisionIsFinal, callOffInTime,
	ownDecision, revokeInTime, barrierFirst, noLaterDecision,
	firstEntry, firstSealCounts, enterOnCommit, outcomesWait, readsWait, noSnapshotAtSeal, oldEngineRuns, majorityHasSnapshot, baseInCatalogue, neverEmpty,
}

var rulesOfFixed = []rule{
	alwaysExpectsSeal, startsWithoutState, oneStays, lateMembersFound, onlyLateMembers, newReplicaWaits, leaverStays, joinerAsksForBase, statelessLeaderYields,
}

// world is a group, its catalogue and its clients.
type world struct {
	rand    *rand.Rand
	without rule
	fixed   bool           // the engines have fixed members
	small   bool           // the group may have fewer than three members, so no node is hurt
	count   map[string]int // what has happened, in all runs

	nodes    [nodes]*node
	placed   set
	deaf     *node              // hears nothing from the leader of its era
	hurt     bool               // a node has died for good or lost an era; that happens once
	eras     map[int]*consensus // by ID
	versions []eras             // of the catalogue; a node's copy may be any of them
	mail     []message

	commands              int
	acknowledged, refused []int
	seen                  int         // the newest state that a read has returned
	history               []int       // the commands, as the first machine has executed each
	numbers               map[int]int // their places in it, from 1
	bases                 map[int]int // by ID
}

func newWorld(seed int, fixed bool, without rule, count map[string]int) *world {
	const founders = 0b111
	w := &world{
		rand: rand.New(rand.NewPCG(uint64(seed), 0)), fixed: fixed, without: without, count: count, placed: founders,
		eras: map[int]*consensus{0: {founders: founders, members: founders}}, versions: []eras{{}}, numbers: map[int]int{}, bases: map[int]int{},
	}
	w.small = fixed && seed%4 == 0
	w.hurt = w.small
	for i := range w.nodes {
		w.nodes[i] = &node{self: 1 << i, stores: map[int]*store{0: {votes: true}}}
		if fixed && !w.placed.has(w.nodes[i]) {
			w.nodes[i].stores, w.nodes[i].first = map[int]*store{}, 1
		}
		w.restart(w.nodes[i])
	}
	return w
}

func (w *world) keeps(r rule) bool { return r != w.without }
func (w *world) anyNode() *node    { return w.nodes[w.rand.IntN(nodes)] }

type violation string

func (w *world) require(holds bool, otherwise violation) {
	if !holds {
		panic(otherwise)
	}
}

// An action is a step of a running node. Each run multiplies the weights by factors of its own, so that in
// some runs a step is very late.
type action struct {
	weight int
	do     func(*world, *node)
}

func inAnyEra(do func(*world, *node, *instance)) func(*world, *node) {
	return func(w *world, n *node) {
		for _, e := range n.row() {
			if e != nil && n.now != nil && w.rand.IntN(3) != 0 {
				do(w, n, e)
			}
		}
	}
}

func (w *world) electIfNeeded(n *node, e *instance) {
	if !w.hasLeader(e.id) {
		w.elect(n, e)
	}
}

var actions = []action{
	{40, inAnyEra((*world).electIfNeeded)},
	{100, inAnyEra((*world).commit)},
	{100, inAnyEra((*world).hear)},
	{200, (*world).steer},
	{80, (*world).apply},
	{50, (*world).write},
	{50, (*world).resolve},
	{20, (*world).beginRead},
	{50, (*world).advanceReads},
	{20, (*world).endUpgrade},
	{40, (*world).changeMembers},
	{60, func(w *world, n *node) { w.reconcile(n, w.catalogue()) }},
	{40, func(w *world, _ *node) { w.takeMail(w.deliver) }},
	{10, func(w *world, _ *node) { w.askForSwitch() }},
	{10, func(w *world, n *node) { w.keep(n, n.machine) }},
	{4, func(w *world, n *node) { w.propose(n.now, entry{kind: upgrade}) }},
	{20, func(w *world, _ *node) { w.place(w.anyNode()) }},

	{16, inAnyEra((*world).elect)},
	{2, (*world).crash},
	{1, (*world).timeOut},
	{20, func(w *world, n *node) {
		if n.record.decided {
			w.timeOut(n)
		}
	}},
	{1, func(w *world, _ *node) { w.loseNextEra() }},
	{1, func(w *world, _ *node) { w.tell(calledOff, w.catalogue()) }},
	{4, func(w *world, _ *node) { w.takeMail(func(message) {}) }},
	{10, func(w *world, n *node) { w.reconcile(n, w.versions[max(0, len(w.versions)-2-w.rand.IntN(4))]) }},
	{1, func(w *world, n *node) { // the node loses the data of the new era
		if to := n.record.to; !w.hurt && slices.Contains(n.ran, to) {
			w.hurt = true
			w.crash(n)
			delete(n.stores, to)
		}
	}},
	{1, (*world).loseReplica},
	{1, (*world).forgetEra},
	{10, func(w *world, _ *node) { w.release() }},
}

func (w *world) takeMail(use func(message)) {
	if len(w.mail) > 0 {
		i := w.rand.IntN(len(w.mail))
		use(w.mail[i])
		w.mail = slices.Delete(w.mail, i, i+1)
	}
}

// storm takes random steps. In each of its phases, one node is slow and one is deaf. It may end with a node's death.
func (w *world) storm() {
	var sums []int
	sum := 0
	for _, a := range actions {
		sum += a.weight << (2 * w.rand.IntN(3))
		sums = append(sums, sum)
	}
	for range 1 + w.rand.IntN(16) {
		slow := w.anyNode()
		if w.rand.IntN(2) == 0 {
			w.deaf = w.anyNode()
		}
		for range 200 {
			switch n := w.anyNode(); {
			case n == slow && w.rand.IntN(16) != 0:
			case n.now != nil:
				i, _ := slices.BinarySearch(sums, 1+w.rand.IntN(sum))
				actions[i].do(w, n)
			case w.rand.IntN(8) == 0:
				w.restart(n)
			}
		}
	}
	w.deaf = nil
	if n := w.anyNode(); !w.hurt && w.rand.IntN(2) == 0 {
		w.hurt, n.dead = true, true
		w.crash(n)
	}
}

// calmUntil lets every node take its steps, without faults and without new commands.
func (w *world) calmUntil(done func() bool, otherwise violation) {
	for round := 1; !done(); round++ {
		w.require(round < 400, otherwise)
		for _, n := range w.nodes {
			if w.restart(n); n.now == nil {
				continue
			}
			w.reconcile(n, w.catalogue())
			if round%100 == 0 {
				w.timeOut(n)
			}
			for _, do := range calmSteps {
				if n.now != nil {
					do(w, n)
				}
			}
			w.takeMail(w.deliver)
			w.release()
		}
	}
}

var calmSteps = []func(*world, *node){
	inAnyEra((*world).electIfNeeded), inAnyEra((*world).commit), inAnyEra((*world).hear),
	(*world).steer, (*world).apply, (*world).endUpgrade, (*world).resolve, (*world).advanceReads,
}

func (w *world) allMembers(are func(*node) bool) bool {
	return !slices.ContainsFunc(w.nodes[:], func(n *node) bool {
		return w.group().members.has(n) && !n.dead && (n.now == nil || !w.isOutside(n) && !are(n))
	})
}

// isQuiet reports whether all members have one and the same era, and have executed all of it.
func (w *world) isQuiet() bool {
	g, c := w.catalogue(), w.group()
	return g.to == 0 && len(w.mail) == 0 && len(c.tail) == 0 && !c.sealed && w.hasLeader(g.id) && w.allMembers(func(n *node) bool {
		return n.now.id == g.id && len(n.stores) == 1 && n.machine.runs && n.machine.at == g.base+len(c.committed) && len(n.reads) == 0
	})
}

// run returns what has gone wrong, or "".
func (w *world) run() (v violation) {
	defer func() {
		r := recover()
		if v, _ = r.(violation); r != nil && v == "" {
			panic(r)
		}
	}()
	w.storm()
	w.calmUntil(w.isQuiet, "the group does not come to rest in one era")
	if w.fixed {
		w.repair()
	}
	if number := w.catalogue().number; w.fixed || !slices.ContainsFunc(w.nodes[:], func(n *node) bool { return n.dead }) {
		w.askForSwitch()
		w.calmUntil(func() bool { return w.isQuiet() && w.catalogue().number > number }, "an idle group cannot switch")
		w.count["switches"]--
	}
	before := len(w.acknowledged)
	w.write(w.group().leader)
	w.calmUntil(func() bool { return w.isQuiet() && len(w.acknowledged) > before }, "the group takes no command")
	w.require(w.allMembers(func(n *node) bool { return n.machine.executed == len(w.history) }), "a replica lacks commands")
	w.require(w.includes(w.group().leader.machine, w.acknowledged), "an acknowledged command is lost")
	w.require(!slices.ContainsFunc(w.refused, func(id int) bool { return w.numbers[id] != 0 }), "a refused command has run")
	return ""
}

func TestRulesSuffice(t *testing.T) {
	search(t, false, "changes of members")
}

func TestRulesSufficeForFixedMembers(t *testing.T) {
	search(t, true, "joiners", "leavers", "replacements in place", "late founders", "bases from members", "seals by leavers")
}

// search also checks that some things happen often enough.
func search(t *testing.T, fixed bool, also ...string) {
	count := map[string]int{}
	for seed := range *runs {
		if v := newWorld(seed, fixed, "", count).run(); v != "" {
			t.Fatalf("seed %d: %s", seed, v)
		}
	}
	t.Log(count)
	for _, what := range append(also,
		"switches", "switches called off", "decided switches called off", "missed seals", "void commands", "fetched states", "installed snapshots", "reads",
	) {
		if count[what] < *runs/100 {
			t.Errorf("the search has only %d %s", count[what], what)
		}
	}
}

// firstSeeds skips seeds that are known to pass without a rule. Remove an entry if a change of the model outdates it.
var firstSeeds = map[rule]int{alwaysExpectsSeal: 9900, startsWithoutState: 17_000, oneStays: 3900}

func TestEachRuleIsNeeded_extended(t *testing.T) {
	for _, r := range slices.Concat(rules, rulesOfFixed) {
		t.Run(string(r), func(t *testing.T) {
			fixed := slices.Contains(rulesOfFixed, r)
			for seed := firstSeeds[r]; seed < 20_000; seed++ {
				if v := newWorld(seed, fixed, r, map[string]int{}).run(); v != "" {
					if newWorld(seed, fixed, "", map[string]int{}).run() != "" {
						t.Error("the seed fails with all rules too")
					}
					t.Logf("seed %d: %s", seed, v)
					return
				}
			}
			t.Error("nothing goes wrong without it")
		})
	}
}
