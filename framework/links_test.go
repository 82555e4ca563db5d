package framework_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/vsrengine"
)

// linkRig is three nodes with the default timeouts, of which n1 leads the group "notes". A sleep in its tests is
// simulated time in which something must not happen.
type linkRig struct {
	*rig
	nodes []*rigNode
}

func withLinks(t *testing.T, tune func(*NodeConfig), test func(*linkRig)) {
	for name, driver := range map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := &linkRig{rig: newRig(t, driver)}
				r.tune = func(c *NodeConfig) {
					if c.Tick, c.CallTimeout = 0, 0; tune != nil {
						tune(c)
					}
				}
				r.nodes = wellCluster(r.rig, 3)
				r.transfer("notes", 0)
				test(r)
			})
		})
	}
}

func (r *linkRig) transfer(group string, to int) {
	r.t.Helper()
	r.eventually("the transfer of "+group, func() bool {
		return r.nodes[to].Transfer(r.ctx(5*time.Second), group, r.nodes[to].name) == nil && r.leads(to, group)
	})
}

func (r *linkRig) term(node int, group string) engine.Term {
	over, cancel := context.WithCancel(context.Background())
	cancel()
	return r.nodes[node].AwaitLeading(over, group, 0)
}

func (r *linkRig) leads(node int, group string) bool { return r.term(node, group) != 0 }

// problem returns the text of a node's problem, or "".
func (r *linkRig) problem(name string, node int) string {
	for _, p := range r.health(r.nodes[1]).Problems {
		if p.Name == name && p.Node == r.nodes[node].name {
			return p.Text
		}
	}
	return ""
}

// within waits for a condition, for longer than rig.eventually.
func (r *linkRig) within(d time.Duration, what string, ok func() bool) {
	r.t.Helper()
	for began := time.Now(); !ok(); time.Sleep(500 * time.Millisecond) {
		if time.Since(began) > d {
			r.t.Fatalf("not within %s: %s; the problems: %+v", d, what, r.health(r.nodes[1]).Problems)
		}
	}
}

// write sends commands of 4 kB through a node, and gives each up after 250 ms.
func (r *linkRig) write(node int) (stop func()) { return r.writeSized(node, 4000) }

func (r *linkRig) writeSized(node, bytes int) (stop func()) {
	stop = sync.OnceFunc(notify.Go(context.Background(), func(ctx context.Context) {
		for notify.Sleep(ctx, 100*time.Millisecond) {
			one, cancel := context.WithTimeout(ctx, 250*time.Millisecond)
			_, _ = r.nodes[node].Propose(one, "notes", service.Command{Data: make([]byte, bytes)})
			cancel()
		}
	}))
	r.t.Cleanup(stop)
	return stop
}

func (r *linkRig) narrow(node, bytesPerSecond int) (undo func()) {
	undo = r.cluster.Inject(memnet.Fault{From: []string{r.nodes[node].name}, OneWay: true, Quality: memnet.Quality{Bandwidth: bytesPerSecond}})
	r.t.Cleanup(undo)
	return undo
}

func (r *linkRig) placeOnFirst() {
	r.must(r.nodes[0].PlaceLeader(r.ctx(10*time.Second), "notes", service.LeaderPlace{Node: "n1"}))
}

func TestNodeWithNarrowLinksGivesUpAllLeaderships_extended(t *testing.T) {
	withLinks(t, nil, func(r *linkRig) {
		r.create(r.nodes[0], "idle", 3)
		r.transfer("idle", 0)
		r.placeOnFirst()
		repair, stop := r.narrow(0, 30_000), r.write(1)
		r.within(time.Minute, "n1 leads nothing", func() bool { return !r.leads(0, "notes") && !r.leads(0, "idle") })
		stop()
		time.Sleep(time.Minute)
		if text := r.problem("narrow-link", 0); !strings.Contains(text, "slow link to n2 and n3") || r.problem("probation", 0) == "" {
			r.t.Errorf("the problems: %+v", r.health(r.nodes[1]).Problems)
		}
		if r.leads(0, "notes") {
			r.t.Error("the leadership has returned while the links are narrow")
		}
		repair()
		r.within(2*time.Minute, "n1 leads again, and has no problem", func() bool { return r.leads(0, "notes") && r.problem("narrow-link", 0) == "" })
	})
}

// The client writes more than the link carries, so the successor's log is ever further behind.
func TestNodeGivesWayThroughABacklog(t *testing.T) {
	withLinks(t, nil, func(r *linkRig) {
		r.narrow(0, 20_000)
		r.write(0)
		r.write(1)
		r.within(time.Minute, "another node leads", func() bool { return r.leads(1, "notes") || r.leads(2, "notes") })
	})
}

func TestSuccessorThatIsNoBetterOnlyReports_extended(t *testing.T) {
	withLinks(t, nil, func(r *linkRig) {
		repair, next := r.narrow(0, 30_000), 0
		r.write(1)
		r.within(time.Minute, "another node leads", func() bool {
			next = slices.IndexFunc([]int{0, 1, 2}, func(i int) bool { return r.leads(i, "notes") })
			return next > 0
		})
		repair() // as under overload, the narrow links are those of whoever leads
		r.narrow(next, 30_000)
		term := r.term(next, "notes")
		r.within(2*time.Minute, "it reports", func() bool { return strings.Contains(r.problem("narrow-link", next), "keeps its leaderships") })
		if time.Sleep(10 * time.Second); r.term(next, "notes") != term {
			r.t.Error("the successor has given way too")
		}
	})
}

func TestSlowCommitsAloneChangeNoLeader_extended(t *testing.T) {
	for name, f := range map[string]memnet.Fault{
		"the leader is far away": {From: []string{"n1"}, Quality: memnet.Quality{Delay: 110 * time.Millisecond}},
		"and loses packets":      {From: []string{"n1"}, Quality: memnet.Quality{Delay: 55 * time.Millisecond, Loss: 0.01}},
		"all links are narrow":   {Quality: memnet.Quality{Bandwidth: 30_000}},
	} {
		t.Run(name, func(t *testing.T) {
			withLinks(t, nil, func(r *linkRig) {
				term := r.term(0, "notes")
				defer r.cluster.Inject(f)()
				r.write(0)
				if time.Sleep(30 * time.Second); r.term(0, "notes") != term || r.nodes[0].Self().Narrow != nil {
					r.t.Errorf("the term went from %d to %d; the problems: %+v", term, r.term(0, "notes"), r.health(r.nodes[1]).Problems)
				}
			})
		})
	}
}

// cutFirst takes n1 away for a few seconds.
func (r *linkRig) cutFirst() {
	heal := r.cluster.Cut([]string{"n1"}, []string{"n2", "n3"})
	time.Sleep(6 * time.Second)
	heal()
}

func TestNodeThatKeepsFailingIsOnProbation_extended(t *testing.T) {
	withLinks(t, nil, func(r *linkRig) {
		r.placeOnFirst()
		r.cutFirst()
		time.Sleep(2 * time.Second)
		r.within(20*time.Second, "n1 leads after its first outage", func() bool { return r.leads(0, "notes") })
		time.Sleep(5 * time.Second)
		r.cutFirst()
		if time.Sleep(25 * time.Second); r.leads(0, "notes") || r.problem("probation", 0) == "" {
			r.t.Fatalf("n1 leads: %t; the problems: %+v", r.leads(0, "notes"), r.health(r.nodes[1]).Problems)
		}
		r.within(30*time.Second, "n1 leads after its probation", func() bool { return r.leads(0, "notes") })

		r.cutFirst()
		time.Sleep(5 * time.Second)
		r.transfer("notes", 0)
		if time.Sleep(10 * time.Second); !r.leads(0, "notes") || r.problem("probation", 0) == "" {
			r.t.Error("a transfer during the probation has not lasted")
		}
	})
}

// Such a node is a fit follower, so it would get the leadership back after each outage. Its status must fit the MTU for that.
func TestNodeWhoseLongPacketsVanishIsOnProbation(t *testing.T) {
	withLinks(t, nil, func(r *linkRig) {
		r.transfer("system", 2)
		r.placeOnFirst()
		defer r.cluster.Inject(memnet.Fault{From: []string{"n1"}, OneWay: true, Quality: memnet.Quality{MTU: 12_000}})()
		r.writeSized(1, 16_000)
		r.within(time.Minute, "n1 is on probation", func() bool {
			return slices.ContainsFunc(append(r.nodes[1].Self().Outages, r.nodes[2].Self().Outages...), func(o service.Outages) bool {
				return o.Node == r.nodes[0].id && o.Count >= 2
			})
		})
	})
}

func TestBalanceSparesANodeOnProbation_extended(t *testing.T) {
	withLinks(t, func(c *NodeConfig) { c.BalanceLeaders = c.Name == "n2" }, func(r *linkRig) {
		r.transfer("system", 2)
		r.transfer("notes", 2)
		for range 3 {
			r.cutFirst()
			time.Sleep(6 * time.Second)
		}
		var groups []string
		for i := range 2 {
			groups = append(groups, fmt.Sprint("g", i))
			r.create(r.nodes[1], groups[i], 3)
			r.transfer(groups[i], 1)
		}
		leadsOne := func() bool { return slices.ContainsFunc(groups, func(g string) bool { return r.leads(0, g) }) }
		if time.Sleep(30 * time.Second); leadsOne() {
			r.t.Fatalf("n1 has got a leadership; the problems: %+v", r.health(r.nodes[1]).Problems)
		}
		r.within(time.Minute, "n1 gets one after its probation", leadsOne)
	})
}

// Heartbeats and later entries are short, so the follower hears of a commit that it cannot execute.
func TestFollowerThatLacksOneEntryIsBehind_extended(t *testing.T) {
	withLinks(t, nil, func(r *linkRig) {
		undo := r.cluster.Inject(memnet.Fault{From: []string{"n1", "n2"}, To: []string{"n3"}, OneWay: true, Quality: memnet.Quality{MTU: 1400}})
		for _, bytes := range []int{4000, 1} {
			if _, err := r.nodes[0].Propose(r.ctx(5*time.Second), "notes", service.Command{Data: make([]byte, bytes)}); err != nil {
				r.t.Fatal(err)
			}
			time.Sleep(20 * time.Second)
		}
		isBehind := func(p service.Problem) bool { return p.Node == "n3" && slices.Contains(p.Groups, "notes") }
		for range 4 {
			r.health(r.nodes[1]) // the leader measures from the first question on
			time.Sleep(10 * time.Second)
			if h := r.health(r.nodes[1]); !slices.ContainsFunc(h.Problems, isBehind) {
				r.t.Fatalf("the problems: %+v", h.Problems)
			}
		}
		undo()
		r.within(2*time.Minute, "all is well again", func() bool { return r.health(r.nodes[1]).Well })
	})
}

func TestStatusNamesConnectionsThatKeepDying_extended(t *testing.T) {
	withLinks(t, nil, func(r *linkRig) {
		r.write(0)
		forget := func() {
			r.cluster.Forget("n1", "n3")
			time.Sleep(20 * time.Second)
		}
		if forget(); r.problem("connections-die", 0) != "" {
			r.t.Error("one loss of the connections is a problem")
		}
		forget()
		forget()
		for node, want := range map[int]string{0: "with n3,", 2: "with n1,"} {
			if text := r.problem("connections-die", node); !strings.Contains(text, want) {
				r.t.Errorf("the problem of %s is %q", r.nodes[node].name, text)
			}
		}
		r.within(time.Minute, "all is well again", func() bool { return r.health(r.nodes[1]).Well })
	})
}

func TestStatusNamesANodeThatGossipMisses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &linkRig{rig: newRig(t, newSharedWorld().driver())}
		r.nodes = wellCluster(r.rig, 3)
		for _, other := range r.nodes[1:] {
			other.member.Miss(r.nodes[0].member)
			r.nodes[0].member.Miss(other.member)
		}
		for _, asked := range r.nodes {
			if h := r.health(asked); h.Well || len(h.Problems) != 1 || h.Problems[0].Name != "gossip-blocked" || h.Problems[0].Node != "n1" {
				t.Errorf("%s says: %+v", asked.name, h.Problems)
			}
		}
		if r.stop("n1"); r.problem("gossip-blocked", 0) != "" {
			t.Error("a node that is down is said to work")
		}
	})
}
