package framework_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/vsrengine"
)

// twoSites has n1 to n3 in the zones a to c, and their standby n4 to n6 in x to z, 80 ms away.
type twoSites struct {
	*rig
	east, west []*rigNode
}

var (
	eastNames, westNames = []string{"n1", "n2", "n3"}, []string{"n4", "n5", "n6"}
	eastZones, westZones = []string{"a", "b", "c"}, []string{"x", "y", "z"}
)

func onBothEngines(t *testing.T, test func(*testing.T, engine.Driver)) {
	for name, driver := range map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()} {
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(t, driver) }) })
	}
}

// newTwoSites returns when the standby has the system group and the group "notes", with the command "one".
func newTwoSites(t *testing.T, driver engine.Driver, more func(*NodeConfig)) *twoSites {
	s := &twoSites{rig: newRig(t, driver)}
	s.inZones("abcxyz", more)
	for _, e := range eastNames {
		for _, w := range westNames {
			s.cluster.SetRoundTrip(e, w, 80*time.Millisecond)
		}
	}
	s.east = s.form(3)
	s.must(s.east[0].SetAutoMoves(s.ctx(time.Minute), false)) // a standby does not need them
	s.create(s.east[0], "notes", 3)
	s.propose(s.east[0], "notes", "one")
	for _, name := range westNames {
		n := s.start(name)
		s.must(n.Join(s.ctx(time.Minute), s.east[0].Cluster()))
		s.registered(n)
		s.west = append(s.west, n)
	}
	s.must(s.east[0].SetStandby(s.ctx(time.Minute), westZones, false))
	s.awaitPlace(s.west[0], "system", "ABCxyz")
	s.awaitPlace(s.west[0], "notes", "ABCxyz")
	return s
}

// cut parts the sites, of which both go on running.
func (s *twoSites) cut() (heal func()) { return s.cluster.Cut(eastNames, westNames) }

// takeBack makes zones that are out the standby. That is refused until their nodes have heard of the take-over.
func (s *twoSites) takeBack(through *rigNode, zones []string) {
	s.t.Helper()
	eventually.NoError(s.t, "the old site becomes the standby", func() error { return through.SetStandby(s.ctx(time.Minute), zones, false) })
}

func (s *twoSites) drain(through *rigNode, names []string) {
	s.t.Helper()
	for _, name := range names {
		s.eventually(name+" is drained", func() bool {
			rep, _ := through.DrainNode(s.ctx(time.Hour), service.DrainRequest{Node: name})
			return rep.Done
		})
	}
	time.Sleep(time.Second) // the other nodes of that side hear of it
}

func (s *twoSites) takeOver(through *rigNode) map[string]service.TakenGroup {
	s.t.Helper()
	rep, err := through.TakeOver(s.ctx(time.Minute), true)
	s.must(err)
	return byName(rep)
}

func byName(rep service.TakeOverReport) map[string]service.TakenGroup {
	groups := map[string]service.TakenGroup{}
	for _, g := range rep.Groups {
		groups[g.Name] = g
	}
	return groups
}

// expectRecoveredOnce checks that a group has had one recovery, on these nodes.
func (s *twoSites) expectRecoveredOnce(group string, on ...*rigNode) {
	s.t.Helper()
	var status service.GroupStatus
	s.eventually("the node's catalogue has the recovery", func() bool {
		status, _ = on[0].GroupStatus(s.ctx(time.Minute), group)
		return status.Incarnation > 0
	})
	var ids []engine.NodeID
	for _, n := range on {
		ids = append(ids, n.id)
		if kept, _ := filepath.Glob(filepath.Join(n.dir, "groups", status.ID.String()+".before-recovery-*")); len(kept) != 1 {
			s.t.Fatalf("%s has kept %q of %s", n.name, kept, group)
		}
	}
	if want := catalogue.NextIncarnation(0, service.SortedIDs(ids)); status.Incarnation != want {
		s.t.Fatalf("%s is in incarnation %d, want %d", group, status.Incarnation, want)
	}
}

func (r *rig) problemNames(through *rigNode) (names []string) {
	for _, p := range r.healthOf(through).Problems {
		names = append(names, p.Name)
	}
	return names
}

func (r *rig) expectError(err, want error, text string) {
	r.t.Helper()
	if !errors.Is(err, want) || !strings.Contains(err.Error(), text) {
		r.t.Fatalf("got %v, want %v with %q", err, want, text)
	}
}

func TestAStandbyHasLearnersAndNoVotes_extended(t *testing.T) {
	onBothEngines(t, func(t *testing.T, driver engine.Driver) {
		s := newTwoSites(t, driver, func(c *NodeConfig) { c.ReplaceAfter = 2 * time.Second })
		first, ctx := s.east[0], s.ctx(time.Hour)
		s.must(first.SetAutoMoves(ctx, true))
		s.create(s.west[0], "later", 1)
		s.eventually("a later group has its learner", func() bool { return len(s.placeOf(first, "later")) == 2 && s.healthOf(first).Well })
		if place := s.placeOf(first, "later"); place[0] > 'C' || place[1] < 'x' {
			t.Fatalf("it is in %s", place)
		}
		s.must(first.DestroyGroup(ctx, "later", "later"))

		const refusal = "belongs to the standby"
		s.expectError(first.ChangeMembership(ctx, "notes", service.ChangeRequest{Op: engine.Promote, Node: "n4"}), engine.ErrConflict, refusal)
		s.expectError(first.Replace(ctx, "notes", "n1", "n4", false), engine.ErrConflict, refusal)
		_, err := first.CreateGroup(ctx, service.GroupSpec{Name: "there", Machine: "builtin:notes", Nodes: []engine.NodeID{"n4"}})
		s.expectError(err, engine.ErrConflict, refusal)
		_, err = first.CreateGroup(ctx, service.GroupSpec{Name: "five", Machine: "builtin:notes", Replicas: 5})
		s.expectError(err, engine.ErrInvalid, "3 live nodes")
		if moves := s.rebalanceAll(first); len(moves) > 0 {
			t.Fatalf("a rebalance has made %+v", moves)
		}
		s.stop("n3")
		s.staysIn(first, "notes", "ABCxyz")
		s.staysIn(first, "system", "ABCxyz")
		s.start("n3")

		// A standby that is away for longer than ReplaceAfter stops no write, and keeps its learners.
		for _, name := range westNames {
			s.stop(name)
		}
		s.propose(first, "notes", "two")
		s.eventually("the lag is reported", func() bool {
			h := s.healthOf(first)
			return h.Standby.Lag > 10*time.Second && slices.Contains(s.problemNames(first), "standby-behind")
		})
		s.staysIn(first, "notes", "ABCxyz")
		back := s.start("n4")
		s.eventually("one learner is enough for no lag", func() bool { return s.healthOf(first).Standby.Lag == 0 })
		s.eventually("the standby serves reads", func() bool {
			a, _ := back.Query(ctx, "notes", service.ReadQuery{Consistency: service.Stale})
			return string(a.Value) == "one two"
		})
	})
}

func TestAPlannedSwitchOfSitesLosesNothing_long(t *testing.T) {
	onBothEngines(t, func(t *testing.T, driver engine.Driver) {
		s := newTwoSites(t, driver, nil)
		first, ctx := s.east[0], s.ctx(time.Hour)
		_, err := first.CreateGroup(ctx, service.GroupSpec{Name: "tied", Machine: "builtin:notes", Nodes: []engine.NodeID{"n2"}})
		s.must(err)
		s.expectError(first.SetStandby(ctx, eastZones, false), engine.ErrConflict, "would be the standby: tied;")
		s.must(first.SetStandby(ctx, eastZones, true))
		s.stop("n1") // the node that had the command
		first = s.start("n1")

		want := []string{"one"}
		for i := 0; s.healthOf(s.west[0]).Standby.Moving > 0 || i < 3; i++ {
			want = append(want, fmt.Sprint(i))
			s.propose(s.west[i%3], "notes", want[i+1])
			for _, g := range s.healthOf(s.west[0]).Groups {
				if g.Name != "tied" && g.Health.Voters < 3 || i > 1000 {
					t.Fatalf("after %d commands, %s has %+v", i, g.Name, g.Health)
				}
			}
		}
		s.awaitPlace(first, "system", "XYZabc")
		s.awaitPlace(first, "notes", "XYZabc")
		if got := s.read(first, "notes"); got != strings.Join(want, " ") || s.placeOf(first, "tied")[0] != 'B' {
			t.Fatalf("notes has %q, want %q; tied is in %s", got, want, s.placeOf(first, "tied"))
		}
		heal := s.cut()
		s.eventually("the tied group is missed", func() bool {
			problems := s.healthOf(s.west[0]).Problems
			return len(problems) > 0 && problems[0].Severity == service.Critical
		})
		if problems := s.problemNames(s.west[0]); slices.Contains(problems, "site-lost") {
			t.Fatalf("a take-over would be refused, and the problems are %q", problems)
		}
		heal()
		s.must(s.west[0].SetStandby(ctx, westZones, false))
		s.awaitPlace(first, "notes", "ABCxyz")
	})
}

func TestSitesSwitchWhileNodesRunDifferentReleases_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTwoSites(t, vsrengine.Driver(), func(c *NodeConfig) { c.Version = "build-of-" + c.Name })
		s.must(s.east[0].SetStandby(s.ctx(time.Minute), eastZones, false))
		s.awaitPlace(s.west[0], "notes", "XYZabc")
	})
}

func TestAStandbyTakesOverAndTheOldSiteReturns_extended(t *testing.T) {
	onBothEngines(t, func(t *testing.T, driver engine.Driver) {
		s := newTwoSites(t, driver, nil)
		old, ctx := s.east[0], s.ctx(time.Hour)
		_, err := s.west[0].TakeOver(ctx, true)
		s.expectError(err, engine.ErrConflict, "of the other side answers")
		_, err = old.TakeOver(ctx, true)
		s.expectError(err, engine.ErrConflict, "does not belong to the standby")

		before := s.propose(old, "notes", "two")
		time.Sleep(time.Second)
		heal := s.cut()
		s.propose(old, "notes", "lost")
		s.create(old, "meanwhile", 3)
		s.propose(old, "meanwhile", "lost")
		time.Sleep(time.Second)
		rep, err := s.west[1].TakeOver(ctx, false)
		s.must(err)
		if g := byName(rep)["notes"]; g.Outcome != service.ToRecover || g.Number != before.Token.Number || g.Silence < time.Second ||
			!slices.Equal(g.Survivors, westNames) || !slices.Equal(rep.Out, eastZones) || s.healthOf(s.west[1]).Standby == nil {
			t.Fatalf("the dry run reports %+v", rep)
		}

		var operators sync.WaitGroup
		for _, n := range []*rigNode{s.west[0], s.west[0], s.west[2]} {
			operators.Go(func() {
				if rep, err := n.TakeOver(ctx, true); err != nil || byName(rep)["notes"].Outcome != service.GoesOn {
					t.Errorf("through %s: %+v, %v", n.name, rep, err)
				}
			})
		}
		operators.Wait()
		s.takeOver(s.west[1])
		s.expectRecoveredOnce("system", s.west...)
		s.expectRecoveredOnce("notes", s.west...)
		after := s.propose(s.west[0], "notes", "three")
		if after.Token.Number <= before.Token.Number+1 || after.Token.History == before.Token.History {
			t.Fatalf("the group goes from %v to %v", before.Token, after.Token)
		}

		// The old site restarts before its link is back, and serves on.
		for i, name := range eastNames {
			s.stop(name)
			s.east[i] = s.start(name)
		}
		old = s.east[0]
		s.propose(old, "meanwhile", "lost too")
		heal()
		s.eventually("the old site runs no replica", func() bool {
			return !slices.ContainsFunc(s.east, func(n *rigNode) bool { return len(n.Self().Groups) > 0 })
		})
		s.staysIn(old, "notes", "XYZ")
		if got, problems := s.read(old, "notes"), s.problemNames(old); got != "one two three" || !slices.Equal(problems, []string{"site-out"}) {
			t.Fatalf("the old site reads %q, and the problems are %q", got, problems)
		}
		s.expectError(old.ChangeMembership(ctx, "notes", service.ChangeRequest{Op: engine.AddLearner, Node: "n1"}), engine.ErrConflict, "is out")

		s.takeBack(s.west[0], eastZones)
		s.awaitPlace(old, "notes", "XYZabc")
		s.awaitPlace(old, "system", "XYZabc")
		_, err = old.Propose(ctx, "meanwhile", service.Command{Data: []byte("x")})
		s.expectError(err, engine.ErrNoSuchGroup, "")
		// It has the two new replicas, the two old ones, and that of the group which only it had.
		if dirs, _ := os.ReadDir(filepath.Join(old.dir, "groups")); len(dirs) != 5 {
			t.Fatalf("the old site has %v", dirs)
		}
	})
}

// addresses returns the nodes whose addresses clients get from a node.
func (s *twoSites) addresses(from *rigNode) (names []string) {
	nodes, err := from.Nodes(s.ctx(time.Minute))
	s.must(err)
	for _, n := range nodes {
		if n.ClientAddr != "" {
			names = append(names, n.Name)
		}
	}
	return names
}

func TestClientsAreNotSentToASiteThatIsOut_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTwoSites(t, vsrengine.Driver(), nil)
		through, ctx := s.west[0], s.ctx(time.Hour)
		heal := s.cut()
		s.eventually("the status points to a take-over", func() bool { return slices.Index(s.problemNames(through), "site-lost") == 0 })
		if got, old := s.addresses(through), s.problemNames(s.east[0]); len(got) != 6 || slices.Contains(old, "site-lost") {
			t.Fatalf("before the take-over, clients get %q, and the active side has the problems %q", got, old)
		}
		s.takeOver(through)
		s.expectError(through.SetStandby(ctx, eastZones, false), engine.ErrConflict, "may not know it yet: n1, n2, n3;")
		s.miss(s.east[2])
		s.eventually("a node of it is drained", func() bool {
			rep, _ := through.DrainNode(ctx, service.DrainRequest{Node: "n3"})
			return rep.Done
		})
		for _, n := range s.west {
			s.eventually("clients get only this side", func() bool { return slices.Equal(s.addresses(n), westNames) })
		}
		s.stop("n3")
		heal()
		s.takeBack(through, eastZones[:2])
		s.eventually("clients get the new standby", func() bool { return len(s.addresses(through)) == 5 })
	})
}

func TestASiteThatHasDrainedTheOtherDoesNotBecomeItsStandby_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTwoSites(t, vsrengine.Driver(), nil)
		through, ctx := s.west[0], s.ctx(time.Hour)
		heal := s.cut()
		s.takeOver(through)
		s.drain(s.east[0], westNames)
		heal()
		s.expectError(through.SetStandby(ctx, eastZones, false), engine.ErrConflict, "still run their old replicas: n1, n2, n3;")
		if problems := s.problemNames(through); !slices.Contains(problems, "site-out") {
			t.Errorf("the problems are %q", problems)
		}
	})
}

func TestASiteThatHasDrainedTheOtherReportsItsTakeOver_long(t *testing.T) {
	for name, isMutual := range map[string]bool{"one side drains": false, "both do": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newTwoSites(t, vsrengine.Driver(), nil)
				heal := s.cut()
				s.takeOver(s.west[0])
				s.drain(s.east[0], westNames)
				if isMutual {
					s.drain(s.west[0], eastNames)
				}
				heal()
				isSplit := func(n *rigNode) bool { return slices.Contains(s.problemNames(n), "cluster-split") }
				for _, n := range s.east {
					s.eventually(n.name+" reports it", func() bool { return isSplit(n) })
				}

				// A node without a leader of the catalogue asks the others for theirs. That must not choose the side.
				for _, name := range eastNames {
					s.stop(name)
				}
				s.east[0] = s.start("n1")
				time.Sleep(time.Minute)
				s.east[1] = s.start("n2")
				s.propose(s.east[0], "notes", "east")
				if got := s.read(s.west[0], "notes"); got != "one" || !isSplit(s.east[0]) {
					t.Fatalf("the west has %q, and the east the problems %q", got, s.problemNames(s.east[0]))
				}

				for _, name := range westNames {
					s.stop(name)
				}
				s.eventually("the problem ends with one side", func() bool { return !isSplit(s.east[0]) })
			})
		})
	}
}

// Whoever takes the commands after the reported one for lost, and repeats them, must not execute one twice.
func TestATakeOverNamesTheLastCommandThatItKeeps_extended(t *testing.T) {
	onBothEngines(t, func(t *testing.T, driver engine.Driver) {
		s := newTwoSites(t, driver, nil)
		last := s.propose(s.east[0], "notes", "two").Token.Number
		time.Sleep(time.Second)
		s.cut()
		for i, name := range westNames {
			s.stop(name)
			s.west[i] = s.start(name)
		}
		var dry service.TakenGroup
		s.eventually("the learners run again", func() bool {
			rep, _ := s.west[0].TakeOver(s.ctx(time.Minute), false)
			dry = byName(rep)["notes"]
			return len(dry.Survivors) == len(westNames)
		})
		if dry.Number != last && !dry.OrLater {
			t.Errorf("the dry run reports %+v, and the learners have command %d", dry, last)
		}
		for _, through := range s.west[:2] { // the second is a repeat
			if g := s.takeOver(through)["notes"]; g.Number != last || g.OrLater {
				t.Errorf("%s reports %+v, and the group goes on after command %d", through.name, g, last)
			}
		}
	})
}

func TestATakeOverNeedsAMajorityThatHearsNoVoter_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTwoSites(t, raftengine.Driver(), nil)
		ctx := s.ctx(time.Hour)
		s.cluster.Cut(eastNames, westNames[:2])
		_, err := s.west[0].TakeOver(ctx, true)
		s.expectError(err, engine.ErrConflict, "answers node n6")
		s.cut()
		s.stop("n5")
		s.stop("n6")
		_, err = s.west[0].TakeOver(ctx, true)
		s.expectError(err, engine.ErrConflict, "do not answer: n5, n6")

		s.west[1] = s.start("n5")
		s.eventually("a majority answers", func() bool { _, err := s.west[0].TakeOver(ctx, false); return err == nil })
		s.takeOver(s.west[0])
		s.expectRecoveredOnce("notes", s.west[:2]...)
		s.propose(s.west[0], "notes", "two")
		late := s.start("n6")
		s.eventually("the late node has heard of it", func() bool { return s.healthOf(late).Standby == nil })
		s.takeOver(late)
		s.expectRecoveredOnce("system", s.west[:2]...)
		if got := s.read(late, "notes"); got != "one two" {
			t.Fatalf("read %q", got)
		}
	})
}

// TestTwoOperatorsSeeDifferentNodes_extended has n4 and n6 choose different survivors, because they do not reach each other.
func TestTwoOperatorsSeeDifferentNodes_extended(t *testing.T) {
	onBothEngines(t, func(t *testing.T, driver engine.Driver) {
		s := newTwoSites(t, driver, nil)
		s.cut()
		s.cluster.Cut([]string{"n4"}, []string{"n6"})
		var operators sync.WaitGroup
		for _, n := range []*rigNode{s.west[0], s.west[2]} {
			operators.Go(func() { _, _ = n.TakeOver(s.ctx(30*time.Second), true) })
		}
		operators.Wait()
		for name, g := range s.takeOver(s.west[1]) {
			if g.Outcome != service.GoesOn {
				t.Fatalf("%s: %+v", name, g)
			}
			s.expectRecoveredOnce(name, slices.DeleteFunc(slices.Clone(s.west), func(n *rigNode) bool { return !slices.Contains(g.Survivors, n.name) })...)
		}
		s.propose(s.west[1], "notes", "two")
	})
}

func TestAnInterruptedTakeOverIsFinishedByAnyNode_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTwoSites(t, raftengine.Driver(), nil)
		s.cut()
		var operator sync.WaitGroup
		operator.Go(func() { _, _ = s.west[0].TakeOver(s.ctx(time.Minute), true) })
		for kept := []string(nil); len(kept) == 0; time.Sleep(time.Millisecond) {
			kept, _ = filepath.Glob(filepath.Join(s.west[0].dir, "groups", "*.before-recovery-*"))
		}
		for _, name := range westNames {
			s.stop(name)
		}
		operator.Wait()
		for i, name := range westNames {
			s.west[i] = s.start(name)
		}
		s.takeOver(s.west[2])
		s.expectRecoveredOnce("system", s.west...)
		s.expectRecoveredOnce("notes", s.west...)
	})
}

func TestATakeOverLeavesGroupsThatItCannotRecover_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTwoSites(t, vsrengine.Driver(), nil)
		old, ctx := s.east[0], s.ctx(time.Hour)
		_, err := old.CreateGroup(ctx, service.GroupSpec{Name: "cache", Machine: "builtin:notes", Durability: "memory"})
		s.must(err)
		s.awaitPlace(old, "cache", "ABCxyz")
		s.create(old, "alone", 1)
		s.eventually("it has its learner", func() bool { return len(s.placeOf(old, "alone")) == 2 && s.healthOf(old).Well })
		away := strings.IndexByte("xyz", s.placeOf(old, "alone")[1])
		heal, through := s.cut(), s.west[(away+1)%3]
		s.stop(westNames[away])
		s.propose(old, "cache", "kept")
		s.propose(old, "alone", "kept")

		groups := s.takeOver(through)
		if groups["cache"].Outcome != service.LeftInMemory || groups["alone"].Outcome != service.LeftNoLearner || groups["notes"].Outcome != service.GoesOn {
			t.Fatalf("the outcomes are %+v", groups)
		}
		// The old site has the only state of those. It acknowledges nothing more, and their votes move over with it.
		heal()
		s.eventually("the old site has heard of it", func() bool { return s.healthOf(old).Standby == nil })
		s.eventually("a group with one voter has moved", func() bool {
			place := s.placeOf(through, "alone")
			return len(place) <= 2 && place >= "X"
		})
		s.start(westNames[away])
		s.eventually("the group in memory has moved", func() bool { return s.placeOf(through, "cache") == "XYZ" })
		if cache, alone := s.read(through, "cache"), s.read(through, "alone"); cache != "kept" || alone != "kept" {
			t.Fatalf("read %q and %q", cache, alone)
		}
	})
}

func TestANodeThatIsOutAcknowledgesNothing_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTwoSites(t, vsrengine.Driver(), nil)
		old, ctx := s.east[0], s.ctx(time.Hour)
		_, err := old.CreateGroup(ctx, service.GroupSpec{Name: "cache", Machine: "builtin:notes", Durability: "memory"})
		s.must(err)
		s.awaitPlace(old, "cache", "ABCxyz")
		heal := s.cut()
		s.takeOver(s.west[0])
		for _, n := range s.west { // so the votes have nowhere to go
			_, _ = n.DrainNode(s.ctx(time.Second), service.DrainRequest{Node: n.name, Shrink: true})
		}
		heal()
		for _, n := range s.east {
			s.eventually("the old site has heard of it", func() bool { return s.healthOf(n).Standby == nil })
		}
		if _, err := old.Propose(s.ctx(5*time.Second), "cache", service.Command{Data: []byte("x")}); err == nil {
			t.Fatalf("a command was acknowledged, with the group in %s", s.placeOf(old, "cache"))
		}
	})
}

// TestTheOldSideIsLostInAPlannedSwitch_extended has the catalogue call the side that survives the active one.
func TestTheOldSideIsLostInAPlannedSwitch_extended(t *testing.T) {
	onBothEngines(t, func(t *testing.T, driver engine.Driver) {
		s := newTwoSites(t, driver, nil)
		s.takeBack(s.west[0], eastZones)
		s.eventually("a vote has moved", func() bool { return strings.ContainsAny(s.placeOf(s.west[0], "notes"), "XYZ") })
		s.cut()
		s.takeOver(s.west[0])
		s.propose(s.west[0], "notes", "two")
		s.eventually("no replica is left in the old zones", func() bool {
			return s.placeOf(s.west[0], "notes") == "XYZ" && s.placeOf(s.west[0], "system") == "XYZ"
		})
	})
}

func TestALeaderLeavesTheThirdSiteDespiteProbation_extended(t *testing.T) {
	onBothEngines(t, func(t *testing.T, driver engine.Driver) {
		r := newRig(t, driver)
		r.inZones("ewt", nil)
		nodes, ctx := r.form(3), r.ctx(time.Hour)
		third := nodes[2]
		r.create(third, "notes", 3)
		leader := func() string { return r.healthOf(third).Groups[0].Leader }
		r.expectError(third.SetLeaderZones(ctx, []string{"e", "q"}), engine.ErrInvalid, `no node is in zone "q"`)
		r.must(third.SetLeaderZones(ctx, []string{"w", "e"}))
		r.eventually("the default counts", func() bool { return leader() == "n2" })
		r.must(third.PlaceLeader(ctx, "notes", service.LeaderPlace{Zone: "e,w"}))
		r.eventually("the group's own order counts", func() bool { return leader() == "n1" })

		for range 4 { // each outage doubles the probation
			heal := r.cluster.Inject(memnet.Fault{From: []string{"n2"}, To: []string{"n1", "n3"}, Cut: true})
			for range 50 {
				r.propose(third, "notes", "x")
				time.Sleep(100 * time.Millisecond)
			}
			heal()
			r.eventually("all is well again", func() bool { return r.healthOf(third).Groups[0].Health.Working == 3 })
			time.Sleep(5 * time.Second)
		}
		onProbation := func() bool {
			return slices.ContainsFunc(third.Self().Outages, func(o service.Outages) bool {
				return o.Node == nodes[1].id && o.Count > 2 && o.Ended < time.Minute
			})
		}
		r.must(third.PlaceLeader(ctx, "notes", service.LeaderPlace{Zone: "t"}))
		r.eventually("the third site leads", func() bool { return leader() == "n3" })
		r.stop("n1")
		r.must(third.PlaceLeader(ctx, "notes", service.LeaderPlace{Zone: "e,w"}))
		r.eventually("the second site leads", func() bool { return leader() == "n2" })
		if !onProbation() {
			t.Fatalf("n2 leads, and is not on probation: %+v", third.Self().Outages)
		}
	})
}

func TestSitesNeedTheirFeatureLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		r.cluster.ReportLevel(level.Sites - 1)
		r.inZones("abc", func(c *NodeConfig) { c.ManualUpgrade = true })
		first, ctx := r.form(3)[0], r.ctx(time.Hour)
		_, err := first.TakeOver(ctx, true)
		for _, err := range []error{
			err, first.SetStandby(ctx, []string{"c"}, false), first.SetLeaderZones(ctx, []string{"a"}),
			first.PlaceLeader(ctx, "system", service.LeaderPlace{Zone: "a,b"}),
		} {
			r.expectError(err, engine.ErrUnsupported, "needs level 6")
		}
	})
}
