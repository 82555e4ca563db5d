package framework_test

import (
	"errors"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/vsrengine"
)

const year = 365 * 24 * time.Hour

// rollRig is three nodes with the group "notes", the default tick, and clocks that can be set.
type rollRig struct {
	*rig
	nodes []*rigNode
	ahead map[string]*atomic.Int64
}

func withRollRig(t *testing.T, test func(*testing.T, *rollRig)) {
	for name, driver := range map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := &rollRig{rig: newRig(t, driver), ahead: map[string]*atomic.Int64{"n1": {}, "n2": {}, "n3": {}}}
				r.tune = func(c *NodeConfig) {
					ahead := r.ahead[c.Name]
					c.Tick, c.Now = time.Second, func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
				}
				r.nodes = r.form(3)
				r.create(r.nodes[0], "notes", 3)
				r.lead(r.nodes[0])
				r.propose(r.nodes[0], "notes", "first")
				test(t, r)
			})
		})
	}
}

func (r *rollRig) lead(n *rigNode) {
	r.eventually(n.name+" leads", func() bool {
		_ = n.Transfer(r.ctx(5*time.Second), "notes", n.name)
		s, _ := n.LocalStatus("notes")
		return s.Leader == n.id
	})
}

// recoverFirst recovers groups on n1, which is stopped, and starts it.
func (r *rollRig) recoverFirst(groups ...string) { r.recoverWith([]engine.NodeID{"n1"}, groups...) }

func (r *rollRig) recoverWith(peers []engine.NodeID, groups ...string) {
	for _, group := range groups {
		c := RecoverConfig{DataDir: r.nodes[0].dir, Group: group, Peers: peers, AcceptLoss: true, Engines: map[string]engine.Driver{"raft": r.driver}}
		if err := RecoverGroup(r.t.Context(), c); err != nil {
			r.t.Fatal(err)
		}
	}
	r.nodes[0] = r.start("n1")
}

// expectOnly writes through a node until the history acknowledges that. No other may answer first.
func (r *rollRig) expectOnly(history engine.UUID, n *rigNode) {
	r.eventually("the recovered group answers through "+n.name, func() bool {
		a, err := n.Query(r.ctx(time.Second), "notes", service.ReadQuery{})
		if err == nil && a.Token.History != history {
			r.t.Fatal("the former members have answered a read")
		}
		receipt, err := n.Propose(r.ctx(time.Second), "notes", service.Command{Data: []byte("x")})
		if err == nil && receipt.Token.History != history {
			r.t.Fatal("the former members have acknowledged a command")
		}
		return err == nil
	})
}

func (r *rollRig) expectRetired() {
	for _, n := range r.nodes[1:] {
		r.eventually("the replica on "+n.name+" is retired", func() bool {
			_, err := n.LocalStatus("notes")
			return errors.Is(err, engine.ErrNoSuchGroup)
		})
	}
}

func TestFormerMajorityStartsAgain_extended(t *testing.T) {
	for name, groups := range map[string][]string{"with the catalogue": {"notes", service.SystemGroup}, "without": {"notes"}} {
		t.Run(name, func(t *testing.T) {
			withRollRig(t, func(t *testing.T, r *rollRig) {
				for _, n := range r.nodes {
					r.stop(n.name)
				}
				r.recoverFirst(groups...)
				history := r.propose(r.nodes[0], "notes", "recovered").Token.History
				r.cluster.SetRoundTrip("n1", "n2", 150*time.Millisecond) // the two find each other first
				r.cluster.SetRoundTrip("n1", "n3", 150*time.Millisecond)
				r.nodes[1], r.nodes[2] = r.start("n2"), r.start("n3")
				r.expectOnly(history, r.nodes[1])
				r.expectRetired()
			})
		})
	}
}

// The former members never stop, and have a system group of their own all the time.
func TestFormerMajorityWasOnlyCutOff(t *testing.T) {
	withRollRig(t, func(t *testing.T, r *rollRig) {
		r.stop("n1")
		heal := r.cluster.Cut([]string{"n1"}, []string{"n2", "n3"})
		r.recoverFirst("notes", service.SystemGroup)
		history := r.propose(r.nodes[0], "notes", "recovered").Token.History
		r.propose(r.nodes[1], "notes", "lost")
		heal()
		r.expectRetired()
		r.expectOnly(history, r.nodes[1])
	})
}

func TestRecoveredNodeStopsFormerMembersBeforeItServes(t *testing.T) {
	withRollRig(t, func(t *testing.T, r *rollRig) {
		r.stop("n1")
		r.propose(r.nodes[1], "notes", "lost")
		r.recoverFirst("notes", service.SystemGroup)
		r.expectOnly(r.propose(r.nodes[0], "notes", "recovered").Token.History, r.nodes[1])
	})
}

func TestRecoveryWithoutLeaderEndsWithItsNode(t *testing.T) {
	withRollRig(t, func(t *testing.T, r *rollRig) {
		n2 := r.nodes[1]
		r.lead(n2)
		r.stop("n1")
		r.recoverWith([]engine.NodeID{"n1", "n2"}, "notes", service.SystemGroup)
		r.eventually("the replica says why it does not serve", func() bool {
			s, _ := n2.LocalStatus("notes")
			return strings.Contains(s.Warning, "node n1 says that the group was recovered")
		})
		if _, err := n2.Backup(r.ctx(5*time.Second), "notes", io.Discard); err == nil {
			t.Error("a former member has given its state as the newest")
		}
		r.stop("n1")
		r.miss(r.nodes[0])
		if r.propose(n2, "notes", "second"); r.read(n2, "notes") != "first second" {
			t.Error("the group has lost its state")
		}
	})
}

// expectTime writes through a node, and checks how far the group's time is ahead then.
func (r *rollRig) expectTime(n *rigNode, ahead time.Duration) {
	r.t.Helper()
	number := r.propose(n, "notes", "x").Token.Number
	var s service.ReplicaStatus
	r.eventually("the replica has the command", func() bool {
		s, _ = n.LocalStatus("notes")
		return s.Number >= number
	})
	if got := time.Until(s.Time); (got - ahead).Abs() > time.Minute {
		r.t.Fatalf("the group's time is %v ahead, expected %v", got, ahead)
	}
}

func (r *rollRig) expectWrongClocks(nodes ...string) {
	r.eventually("the problems name the wrong clocks", func() bool {
		h, err := r.nodes[1].ClusterHealth(r.ctx(5 * time.Second))
		wrong := slices.DeleteFunc(h.Problems, func(p service.Problem) bool { return p.Name != "clock-wrong" })
		return err == nil && slices.EqualFunc(wrong, nodes, func(p service.Problem, node string) bool { return p.Node == node })
	})
}

func TestClockOfLeaderIsSet(t *testing.T) {
	withRollRig(t, func(t *testing.T, r *rollRig) {
		for _, by := range []time.Duration{year, -year} {
			r.lead(r.nodes[0])
			r.ahead["n1"].Store(int64(by))
			r.expectTime(r.nodes[0], 0)
			r.expectWrongClocks("n1")
			if now, ok := r.nodes[0].Now(); !ok || time.Until(now).Abs() > time.Minute {
				t.Errorf("the node has the time %v, %t", now, ok)
			}
			r.ahead["n1"].Store(0)
			r.expectWrongClocks()
		}
		for _, ahead := range r.ahead { // the majority's time counts, whatever it is
			ahead.Store(int64(year))
		}
		r.expectTime(r.nodes[0], year)
	})
}

func TestNodeStartsAloneWithWrongClock_extended(t *testing.T) {
	withRollRig(t, func(t *testing.T, r *rollRig) {
		r.stop("n2")
		r.propose(r.nodes[0], "notes", "so that raft cannot elect n2")
		r.stop("n3")
		r.stop("n1")
		r.ahead["n1"].Store(int64(year))
		n1 := r.start("n1")
		time.Sleep(time.Minute) // it is alone for so long
		r.nodes[1] = r.start("n2")
		r.expectTime(n1, 0)
		r.lead(n1)
		r.expectTime(n1, 0)
		r.expectWrongClocks("n1")
	})
}

func TestOneOfTwoClocksIsFarBehind(t *testing.T) {
	withRollRig(t, func(t *testing.T, r *rollRig) {
		for _, n := range r.nodes {
			r.stop(n.name)
		}
		time.Sleep(time.Hour) // the group's time gets old
		r.ahead["n2"].Store(int64(-year))
		n1, _ := r.start("n1"), r.start("n2")
		r.lead(n1)
		r.expectTime(n1, 0)
	})
}
