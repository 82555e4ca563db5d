package framework_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

func (r *rig) leaderOf(through *rigNode, group string) engine.NodeID {
	r.t.Helper()
	s, err := through.GroupStatus(r.ctx(5*time.Second), group)
	if err != nil {
		r.t.Fatal(err)
	}
	return s.Leader
}

func TestLeaderReturnsToItsPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		r.tune = func(c *NodeConfig) { c.Zone = map[string]string{"n3": "east"}[c.Name] }
		nodes := r.form(3)
		r.atLevel(level.Max, nodes...)
		r.create(nodes[0], "notes", 3)
		leads := func(n *rigNode) func() bool { return func() bool { return r.leaderOf(nodes[0], "notes") == n.id } }
		if err := nodes[0].PlaceLeader(r.ctx(10*time.Second), "notes", service.LeaderPlace{Node: "n2"}); err != nil {
			t.Fatal(err)
		}
		r.eventually("n2 leads", leads(nodes[1]))
		r.stop("n2")
		r.eventually("another node leads while n2 is down", func() bool { l := r.leaderOf(nodes[0], "notes"); return l != "" && l != nodes[1].id })
		r.propose(nodes[0], "notes", "without n2")
		r.start("n2")
		r.eventually("n2 leads again", leads(nodes[1]))
		r.eventually("the leader is in the zone", func() bool { // a node registers its zone after the feature level has reached level.Zones
			_ = nodes[0].PlaceLeader(r.ctx(10*time.Second), "notes", service.LeaderPlace{Zone: "east"})
			return leads(nodes[2])()
		})
	})
}

func TestLeadersAreBalanced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		r.tune = func(c *NodeConfig) { c.BalanceLeaders = true }
		nodes := r.form(3)
		const groups = 6
		for i := range groups {
			name := fmt.Sprintf("g%d", i)
			r.create(nodes[0], name, 3)
			r.eventually("n1 leads "+name, func() bool { return nodes[0].Transfer(r.ctx(5*time.Second), name, "n1") == nil })
		}
		r.eventually("no node leads many more groups than another", func() bool {
			led := map[engine.NodeID]int{}
			for i := range groups {
				led[r.leaderOf(nodes[0], fmt.Sprintf("g%d", i))]++
			}
			return led[nodes[0].id] <= 3 && led[nodes[1].id] > 0 && led[nodes[2].id] > 0
		})
	})
}

// handOverCount counts the handovers that a node's log announces.
type handOverCount struct{ atomic.Int32 }

func (c *handOverCount) Write(line []byte) (int, error) {
	c.Add(int32(bytes.Count(line, []byte("handing leadership over"))))
	return len(line), nil
}

func TestBalanceSparesANodeThatHasJustFailed_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var handOvers handOverCount
		r := newRig(t, newSharedWorld().driver())
		r.tune = func(c *NodeConfig) {
			if c.Name == "n1" {
				c.BalanceLeaders, c.Logger = true, slog.New(slog.NewTextHandler(&handOvers, nil))
			}
		}
		nodes := r.form(3)
		const groups = 6
		for i := range groups {
			r.create(nodes[0], fmt.Sprint("g", i), 3)
		}
		for i := range groups {
			r.eventually("n1 leads", func() bool { return nodes[0].Transfer(r.ctx(5*time.Second), fmt.Sprint("g", i), "n1") == nil })
		}
		defer r.cluster.Cut([]string{"n1"}, []string{"n2", "n3"})() // this engine does not notice
		time.Sleep(100 * time.Millisecond)
		handOvers.Store(0)
		time.Sleep(5 * time.Second)
		if n := handOvers.Load(); n > 0 {
			t.Errorf("%d handovers to nodes that do not answer", n)
		}
	})
}
