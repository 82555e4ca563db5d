package enginetest

import (
	"hash/fnv"
	"math/rand/v2"
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/base/system/race"
)

// Damage damages the files of an engine's replicas. Afterwards each acknowledged command
// must still exist, unchanged and in order, on every replica that answers. If a replica
// cannot guarantee this, it must say so, with the cause. Damage knows no file formats: it
// flips a byte of a file, truncates, empties or deletes it, or replaces it by an older
// copy or by another group's file. It also makes a file unreadable for one start.
//
//	func TestDamage(t *testing.T) {
//		enginetest.Damage(t, enginetest.Start{Driver: myengine.Driver()})
//	}
//
// Damage runs in synctest bubbles, on disk. By default it runs a few random cases of each
// scenario. ENGINETEST_DAMAGE=all in the environment runs all cases. ENGINETEST_SEED, a
// number, selects other random cases. The last arguments list the cases that an engine
// cannot pass.
func Damage(t *testing.T, s Start, excuses ...Excuse) {
	if s.Durability == memoryMode {
		t.Fatal("memory mode has no files to damage")
	}
	r := &damageRunner{
		s: s, excuses: excuses, seed: os.Getenv("ENGINETEST_SEED"), all: os.Getenv("ENGINETEST_DAMAGE") == "all", made: map[specimenKind]*specimen{},
	}
	for _, e := range excuses {
		e.check(t)
	}
	for _, sc := range scenarios {
		t.Run(sc.name, func(t *testing.T) {
			x := r.specimen(t, sc)
			if t.Failed() {
				return
			}
			for _, w := range r.choose(sc, x) {
				t.Run(w.String(), func(t *testing.T) {
					if why := r.excused(sc.name, w); why != "" {
						t.Skip(why)
					}
					t.Parallel()
					r.run(t, sc, x, w)
				})
			}
		})
	}
	t.Run("DiskErrors", r.diskErrors)
	t.Run(passing, r.passingFaults)
	t.Run(underLoad, r.underLoad)
}

// underLoad is the scenario in which clients read and write while files are damaged. It runs
// whole replicas, not only their engines.
const underLoad = "UnderLoad"

// passing is the scenario in which a file is missing or unreadable for one start.
const passing = "Passing"

// An Excuse exempts an engine from some cases of Damage. An empty field matches
// everything.
type Excuse struct {
	// Scenario is the first part of a case's name.
	Scenario string
	// Kind is the kind of damage: the first word of the name's second part.
	Kind string
	// File is a pattern of path.Match for the file's path within the replica's directory.
	File string
	// Place is the place in the file: the end of a case's name.
	Place string
	// The field Why has the reason for which the engine cannot pass. It is required.
	Why string
}

func (e Excuse) check(t *testing.T) {
	known := func(sc scenario) bool {
		return sc.name == e.Scenario || e.Scenario == underLoad || e.Scenario == passing
	}
	kinds := []string{"", flipByte, zeroBlock, cutShort, emptied, deleted, olderCopy, ofAnother, dirDeleted, allDeleted, unreadable}
	if _, err := path.Match(e.File, ""); err != nil || e.Why == "" || !slices.Contains(kinds, e.Kind) ||
		e.Place != "" && !slices.Contains(places, e.Place) || e.Scenario != "" && !slices.ContainsFunc(scenarios, known) {
		t.Errorf("%+v matches no case, or has no reason", e)
	}
}

// excused returns the reason why the engine need not pass a case, "" if it must.
func (r *damageRunner) excused(scenario string, w damage) string {
	for _, e := range r.excuses {
		file, _ := path.Match(e.File, w.file)
		if (e.Scenario == "" || e.Scenario == scenario) && (e.Kind == "" || e.Kind == w.kind) && (e.File == "" || file) && (e.Place == "" || e.Place == w.place) {
			return e.Why
		}
	}
	return ""
}

// A scenario says when the damage happens, and to which replicas.
type scenario struct {
	name    string
	voters  int
	lagging bool // the last replica in damageRun.nodes lacks the newest writes
	run     func(*damageRun)
}

type damageRunner struct {
	s       Start
	excuses []Excuse
	seed    string
	all     bool
	made    map[specimenKind]*specimen
}

// specimen returns the files that a scenario starts with. Scenarios with the same start
// share these files.
func (r *damageRunner) specimen(t *testing.T, sc scenario) *specimen {
	t.Helper()
	begin := func(id byte, voters int, lagging bool) *specimen {
		key := specimenKind{id: id, voters: voters, lagging: lagging}
		if r.made[key] == nil {
			r.made[key] = newSpecimen(t, r.s, key)
		}
		return r.made[key]
	}
	x := begin(0xda, sc.voters, sc.lagging)
	x.foreign = begin(0xdb, 3, false)
	return x
}

// casesByDefault is how many cases of a scenario run by default.
func casesByDefault() int {
	if race.Enabled {
		return 2
	}
	return 3
}

// choose returns the cases of a scenario to run: all of them, or a few that are not
// excused, each with a different kind of damage.
func (r *damageRunner) choose(sc scenario, x *specimen) (chosen []damage) {
	all := x.damages(0)
	if r.all {
		return all
	}
	all = slices.DeleteFunc(all, func(w damage) bool { return r.excused(sc.name, w) != "" })
	rng := r.rng(sc.name)
	rng.Shuffle(len(all), func(i, k int) { all[i], all[k] = all[k], all[i] })
	slices.SortStableFunc(all, func(a, b damage) int { return a.rank() - b.rank() })
	taken := map[string]bool{}
	for _, w := range all {
		if !taken[w.kind] && len(chosen) < casesByDefault() {
			taken[w.kind] = true
			chosen = append(chosen, w)
		}
	}
	return chosen
}

// rank is the sort key of a case. The case with rank 0 always runs: a flipped byte in the
// newest entry.
func (w damage) rank() int {
	if w.kind == flipByte && w.place == placeNewest {
		return 0
	}
	return 1
}

func (r *damageRunner) rng(what ...string) *rand.Rand {
	h := fnv.New64a()
	_, _ = h.Write([]byte(r.seed + strings.Join(what, " ")))
	return rand.New(rand.NewPCG(h.Sum64(), 1))
}

func (r *damageRunner) run(t *testing.T, sc scenario, x *specimen, w damage) {
	x.run(t, r.s, func(b *engineGroup) {
		d := &damageRun{engineGroup: b, of: x, damage: w, rng: r.rng(sc.name, w.String()), damaged: map[*member]string{}, refused: map[*member]error{}}
		defer d.end()
		sc.run(d)
	})
}

// scenarios are all scenarios of Damage except DiskErrors, Passing and UnderLoad.
var scenarios = []scenario{
	{"One", 1, false, damageOne},
	{"OneOfTwo", 2, false, damageOneOfTwo},
	{"OneOfThree", 3, false, damageOneOfThree},
	{"TwoOfThree", 3, false, damageTwoOfThree},
	{"AllOfThree", 3, false, damageAll},
	{"WhileOthersWrite", 3, false, damageWhileDown},
	{"WithALaggingVoter", 3, true, damageWithLagging},
	{"ServingAlone", 1, false, damageServingAlone},
	{"ServingLeader", 3, true, damageServingLeader},
	{"ServingFollower", 3, false, damageServingFollower},
}

// damageOne: a single replica has no other replica to get the data from.
func damageOne(d *damageRun) {
	d.damageFiles(d.nodes[0])
	d.start(d.nodes...)
	d.check(mayHalt)
	d.restartAll(mayHalt)
}

func damageOneOfTwo(d *damageRun) {
	d.damageFiles(d.nodes[d.rng.IntN(2)])
	d.start(d.nodes...)
	d.check(mayHalt)
	d.restartAll(mayHalt)
}

// damageOneOfThree: two replicas are undamaged, so the group must serve.
func damageOneOfThree(d *damageRun) {
	d.damageFiles(d.nodes[d.rng.IntN(3)])
	d.start(d.nodes...)
	d.check(mustServe)
	d.restartAll(mustServe)
}

func damageTwoOfThree(d *damageRun) {
	well := d.rng.IntN(3)
	for i, n := range d.nodes {
		if i != well {
			d.damageFiles(n)
		}
	}
	d.start(d.nodes...)
	d.check(mayHalt)
	d.restartAll(mayHalt)
}

func damageAll(d *damageRun) {
	for _, n := range d.nodes {
		d.damageFiles(n)
	}
	d.start(d.nodes...)
	d.check(mayHalt)
	d.restartAll(mayHalt)
}

// damageWhileDown: while the damaged replica is down, the others discard entries that it
// needs.
func damageWhileDown(d *damageRun) {
	target := d.nodes[d.rng.IntN(3)]
	d.start(slices.DeleteFunc(slices.Clone(d.nodes), func(n *member) bool { return n == target })...)
	for range 2 {
		d.settle(times(5, 80)...)
		d.snapshotAll()
	}
	d.settle(50)
	d.damageFiles(target)
	d.start(target)
	d.check(mustServe)
	d.restartAll(mustServe)
}

// damageWithLagging: only two replicas have the last acknowledged writes. One of them is
// damaged and the other is down. The group may wait until the other is back, but must not
// continue without these writes.
func damageWithLagging(d *damageRun) {
	away := d.rng.IntN(2)
	d.damageFiles(d.nodes[1-away])
	d.start(d.nodes[1-away], d.nodes[2])
	d.check(mayWait)
	d.start(d.nodes[away])
	d.check(mustServe)
	d.restartAll(mustServe)
}

func damageServingAlone(d *damageRun) {
	d.start(d.nodes...)
	d.leader()
	d.damageFiles(d.nodes[0])
	d.check(mayHalt)
	d.restartAll(mayHalt)
}

// damageServingLeader: a follower that was down starts again and lacks the last entries.
// The leader must send them, although the leader's files were damaged while it ran.
func damageServingLeader(d *damageRun) {
	d.start(d.nodes[:2]...)
	l := d.leader()
	d.damageFiles(l)
	d.start(d.nodes[2])
	d.check(mustServe)
	d.restartAll(mustServe)
}

func damageServingFollower(d *damageRun) {
	d.start(d.nodes...)
	f := d.follower()
	d.damageFiles(f)
	d.check(mustServe)
	d.restartAll(mustServe)
}
