package framework_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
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
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/vsrengine"
)

// longEnough is more simulated time than any automatic move needs to begin, if it has no reason to wait.
const longEnough = 10 * time.Second

// inZones puts the node n1 into the zone that the first letter names, and so on.
func (r *rig) inZones(zones string, more func(*NodeConfig)) {
	r.tune = func(c *NodeConfig) {
		c.Zone = string(zones[c.Name[1]-'1'])
		if more != nil {
			more(c)
		}
	}
}

func (r *rig) joinAll(through *rigNode, names ...string) {
	r.t.Helper()
	for _, name := range names {
		n := r.start(name)
		if err := n.Join(r.ctx(15*time.Second), through.Cluster()); err != nil {
			r.t.Fatal(err)
		}
		r.registered(n)
	}
}

func (r *rig) healthOf(through *rigNode) service.ClusterHealth {
	r.t.Helper()
	h, err := through.ClusterHealth(r.ctx(5 * time.Second))
	if err != nil {
		r.t.Fatal(err)
	}
	return h
}

// placeOf returns the zones of a group's members, sorted, and in capitals for voters. It returns ""
// while the node's copy of the catalogue lacks the group, as it may after a creation through another node.
func (r *rig) placeOf(through *rigNode, group string) string {
	r.t.Helper()
	h := r.healthOf(through)
	at := slices.IndexFunc(h.Groups, func(g service.GroupSummary) bool { return g.Name == group })
	if at < 0 {
		return ""
	}
	zoneOf := map[string]string{}
	for _, n := range h.Nodes {
		zoneOf[n.Name] = n.Zone
	}
	var zones []string
	for _, m := range h.Groups[at].Replicas {
		zone := cmp.Or(zoneOf[m.Name], "?")
		if m.Suffrage == engine.Voter.String() {
			zone = strings.ToUpper(zone)
		}
		zones = append(zones, zone)
	}
	slices.Sort(zones)
	return strings.Join(zones, "")
}

func (r *rig) awaitPlace(through *rigNode, group, want string) {
	r.t.Helper()
	r.eventually(group+" is in "+want, func() bool { return r.placeOf(through, group) == want && r.healthOf(through).Well })
}

func (r *rig) staysIn(through *rigNode, group, want string) {
	r.t.Helper()
	time.Sleep(longEnough)
	if got := r.placeOf(through, group); got != want {
		r.t.Fatalf("%s is in %s, want %s", group, got, want)
	}
}

func (r *rig) rebalanceAll(through *rigNode) (moves []service.PlannedMove) {
	r.t.Helper()
	for {
		rep, err := through.Rebalance(r.ctx(time.Minute), false)
		if err != nil {
			r.t.Fatal(err)
		}
		if moves = append(moves, rep.Moves...); rep.Done {
			return moves
		}
	}
}

func TestAGrowingClusterComesToOutliveAnyZone_extended(t *testing.T) {
	for name, driver := range map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, driver)
				r.inZones("aaabc", nil)
				first := r.form(1)[0]
				r.joinAll(first, "n2")
				r.staysIn(first, "system", "A")
				r.joinAll(first, "n3")
				r.awaitPlace(first, "system", "AAA")
				r.create(first, "notes", 3)
				r.propose(first, "notes", "before")
				r.must(first.PlaceLeader(r.ctx(10*time.Second), "notes", service.LeaderPlace{Node: "n3"}))

				r.joinAll(first, "n4")
				r.awaitPlace(first, "system", "AAAb")
				r.staysIn(first, "notes", "AAA")
				r.joinAll(first, "n5")
				r.awaitPlace(first, "system", "ABC")
				r.awaitPlace(first, "notes", "ABC")
				h := r.healthOf(first)
				if len(h.Problems) > 0 || slices.ContainsFunc(h.Zones, func(z service.ZoneHealth) bool { return len(z.NeededBy) > 0 }) {
					t.Fatalf("the health is %+v", h)
				}
				r.eventually("n3 still leads", func() bool { return r.healthOf(first).Groups[0].Leader == "n3" })
				r.stop("n3")
				r.propose(first, "notes", "after")
			})
		})
	}
}

func TestSystemReplicasLimitsTheGrowth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		r.inZones("aaa", func(c *NodeConfig) { c.SystemReplicas = 1 })
		first := r.form(3)[0]
		r.staysIn(first, "system", "A")
		if h := r.healthOf(first); !h.Well {
			t.Fatalf("problems: %+v", h.Problems)
		}
	})
}

func TestAnUpgradedClusterMovesNothingUnasked_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		r.cluster.ReportLevel(level.Rebalancing - 1)
		r.inZones("aabcd", func(c *NodeConfig) { c.ManualUpgrade = true })
		first := r.form(3)[0]
		r.create(first, "notes", 3)
		r.joinAll(first, "n4")
		r.awaitPlace(first, "notes", "AAB") // a note, so that the upgrade can go on
		if _, err := first.Rebalance(r.ctx(time.Minute), false); !errors.Is(err, engine.ErrUnsupported) {
			t.Fatalf("below the level: %v", err)
		}
		r.must(first.FinishUpgrade(r.ctx(time.Minute)))
		r.staysIn(first, "notes", "AAB")
		if h := r.healthOf(first); h.Well || h.Problems[0].Name != "needs-zone" || h.Problems[0].Command != "diarchy rebalance" {
			t.Fatalf("problems: %+v", h.Problems)
		}

		planned, err := first.Rebalance(r.ctx(time.Minute), true)
		r.must(err)
		r.staysIn(first, "notes", "AAB")
		if made := r.rebalanceAll(first); len(made) != 2 || len(planned.Moves) != 2 || planned.Moves[1].Bytes <= 0 {
			t.Fatalf("planned %+v, and made %+v", planned.Moves, made)
		}
		r.awaitPlace(first, "notes", "ABC")

		r.joinAll(first, "n5")
		r.staysIn(first, "system", "ABC")
		r.must(first.SetAutoMoves(r.ctx(time.Minute), true))
		r.awaitPlace(first, "system", "ABCd")
	})
}

func TestTheClusterKeepsAnOperatorsChoice_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		r.inZones("abcad", nil)
		first := r.form(3)[0]
		r.create(first, "notes", 3)
		r.joinAll(first, "n4")
		_, err := first.CreateGroup(r.ctx(time.Minute), service.GroupSpec{Name: "named", Machine: "builtin:notes", Nodes: []engine.NodeID{"n1", "n2", "n4"}})
		r.must(err)
		r.must(first.Replace(r.ctx(time.Minute), "notes", "n3", "n4", false))
		for _, group := range []string{"named", "notes"} {
			r.staysIn(first, group, "AAB")
		}
		if moves := r.rebalanceAll(first); len(moves) > 0 || !r.healthOf(first).Well {
			t.Fatalf("moves %+v, problems %+v", moves, r.healthOf(first).Problems)
		}
		for _, group := range []string{"named", "notes"} {
			r.must(first.SetTied(r.ctx(time.Minute), group, false))
			r.awaitPlace(first, group, "ABC")
		}

		r.joinAll(first, "n5")
		r.awaitPlace(first, "system", "ABCd")
		r.must(first.ChangeMembership(r.ctx(time.Minute), "system", service.ChangeRequest{Op: engine.Remove, Node: "n5"}))
		r.staysIn(first, "system", "ABC")
	})
}

func TestAZoneThatReturnsWaitsForReplaceAfter_long(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		r.inZones("abca", func(c *NodeConfig) { c.ReplaceAfter = 3 * longEnough / 2 })
		first := r.form(3)[0]
		r.create(first, "notes", 3)
		r.joinAll(first, "n4")
		for waits := 1; waits <= 2; waits++ {
			r.stop("n3")
			r.eventually("n3 is replaced", func() bool { return r.placeOf(first, "notes")+r.placeOf(first, "system") == "AABAAB" })
			r.start("n3")
			for range waits {
				r.staysIn(first, "notes", "AAB")
			}
			r.awaitPlace(first, "notes", "ABC")
			r.awaitPlace(first, "system", "ABC")
		}
	})
}

func TestAMoveThatFailsIsTriedEverMoreSeldom_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		var mended atomic.Bool
		r.inZones("aabc", func(c *NodeConfig) {
			machines := c.Machines
			c.Tick = time.Second
			c.Machines = func(group, machine string) (fsm.Factory, error) {
				if c.Name == "n4" && !mended.Load() {
					return nil, errors.New("not installed")
				}
				return machines(group, machine)
			}
		})
		first := r.form(3)[0]
		r.create(first, "notes", 3)
		r.joinAll(first, "n4")
		tries, was := 0, false
		for range 400 { // tries at about 10, 40, 100 and 220 seconds
			time.Sleep(time.Second)
			is := len(r.placeOf(first, "notes")) == 4
			if is && !was {
				tries++
			}
			was = is
		}
		if h := r.healthOf(first); tries != 4 || h.Well || r.placeOf(first, "notes") != "AAB" {
			t.Fatalf("%d tries; the problems are %+v", tries, h.Problems)
		}
		mended.Store(true)
		r.rebalanceAll(first)
		r.awaitPlace(first, "notes", "ABC")
	})
}

func TestRebalanceGivesANewNodeWork_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		first := r.form(3)[0]
		for i := range 7 {
			r.create(first, fmt.Sprint("g", i), 3)
		}
		r.joinAll(first, "n4")
		time.Sleep(longEnough)
		if n := r.healthOf(first).Nodes[3]; n.Replicas != 0 {
			t.Fatalf("n4 has got %d replicas unasked", n.Replicas)
		}
		rep, err := first.Rebalance(r.ctx(time.Minute), false)
		if err != nil || len(rep.Moves) != 4 || rep.Left != 2 {
			t.Fatalf("the first call: %+v, %v", rep, err)
		}
		r.rebalanceAll(first)
		for _, n := range r.healthOf(first).Nodes {
			if n.Replicas != 6 {
				t.Errorf("%s has %d replicas", n.Name, n.Replicas)
			}
		}
	})
}

func TestNoMoveMakesANodeShortOfRoom_extended(t *testing.T) {
	const state = 2 << 20
	for _, resource := range []service.Resource{service.Memory, service.Disk} {
		t.Run(string(resource), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, disk := newRig(t, raftengine.Driver()), memfs.New()
				var spare atomic.Int64
				spare.Store(1 << 30)
				r.inZones("aabc", func(c *NodeConfig) {
					c.Machines = func(string, string) (fsm.Factory, error) {
						return func(context.Context) (fsm.Machine, error) { return kv.New(), nil }, nil
					}
					if c.Name == "n4" {
						c.FS = disk
						c.Memory = func() service.Room {
							return service.Room{Resource: service.Memory, Size: 2 << 30, Free: 1<<29 + spare.Load(), Reserve: 1 << 29}
						}
					}
				})
				first := r.form(3)[0]
				r.create(first, "notes", 3)
				for i := range 4 {
					r.propose(first, "notes", string(kv.Put(fmt.Sprint(i), make([]byte, state/4), 0)))
				}
				if resource == service.Memory {
					spare.Store(state / 2)
				} else {
					disk.Space(3 * state)
				}
				r.must(first.SetTied(r.ctx(time.Minute), "system", true))
				r.joinAll(first, "n4")
				r.staysIn(first, "notes", "AAB")
				rep, err := first.Rebalance(r.ctx(time.Minute), false)
				why := "of " + string(resource) + " to spare"
				if err != nil || len(rep.Moves) > 0 || len(rep.Skipped) != 2 || !strings.Contains(rep.Skipped[1].Why, why) {
					t.Fatalf("%+v, %v", rep, err)
				}
				spare.Store(1 << 30)
				disk.Space(1 << 30)
				time.Sleep(longEnough)
				r.awaitPlace(first, "notes", "ABC")
			})
		})
	}
}

func TestARepeatedRebalanceTriesAnotherNode_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		r.inZones("aabcc", func(c *NodeConfig) {
			if c.Name == "n4" {
				c.Machines = func(string, string) (fsm.Factory, error) { return nil, errors.New("not installed") }
			}
		})
		first := r.form(3)[0]
		r.must(first.SetAutoMoves(r.ctx(time.Minute), false))
		r.must(first.SetTied(r.ctx(time.Minute), "system", true))
		r.create(first, "notes", 3)
		r.joinAll(first, "n4", "n5")
		_, err := first.CreateGroup(r.ctx(time.Minute), service.GroupSpec{Name: "work", Machine: "builtin:notes", Nodes: []engine.NodeID{"n5"}})
		r.must(err)
		if _, err := first.Rebalance(r.ctx(time.Minute), false); err == nil || !strings.Contains(err.Error(), "to n4") {
			t.Fatalf("the first call: %v", err)
		}
		if rep, err := first.Rebalance(r.ctx(time.Minute), false); err != nil || r.placeOf(first, "notes") != "ABC" {
			t.Fatalf("the second call: %+v, %v", rep, err)
		}
	})
}

func TestASlowFounderLeavesAutomaticMovesOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, raftengine.Driver())
		r.tune = func(c *NodeConfig) { c.Tick = time.Second }
		first, _, _ := r.start("n1"), r.start("n2"), r.start("n3")
		time.AfterFunc(longEnough, r.cluster.Cut([]string{"n3"}, []string{"n1", "n2"}))
		r.cluster.Form()
		if h := r.healthOf(first); !h.AutoMoves || h.Level != level.Max {
			t.Fatalf("the cluster was founded at level %d; automatic moves: %v", h.Level, h.AutoMoves)
		}
	})
}
