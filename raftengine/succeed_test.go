package raftengine

import (
	"slices"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
	"github.com/hashicorp/raft"
)

// kill ends a replica as if its process had ended.
func (n *node) kill() {
	n.c.Network.Memory().Crash(string(n.ID))
	n.Stop()
}

// inTurn returns the leader's followers in the order in which they would campaign.
func (c *cluster) inTurn(l *node) (nodes []*node) {
	conf, _ := l.E.confs.latest()
	for _, id := range successors(conf.conf, l.E.id, int(c.Identity.ID[15])) {
		nodes = append(nodes, c.Nodes[slices.IndexFunc(c.Nodes, func(n *node) bool { return n.ID == engine.NodeID(id) })])
	}
	return nodes
}

func TestKilledLeaderIsReplacedAtOnce(t *testing.T) {
	for name, tc := range map[string]struct {
		voters, next int
		terms        engine.Term
		before       func(c *cluster, l *node, f []*node)
	}{
		"idle": {3, 0, 1, func(*cluster, *node, []*node) { time.Sleep(time.Minute) }},
		"busy": {5, 0, 1, func(_ *cluster, l *node, _ []*node) { l.Send("a") }},
		"the first lacks entries": {3, 1, 2, func(c *cluster, l *node, f []*node) {
			c.harm(l, f[:1], memnet.Quality{MTU: 1400})
			l.Write(longCommand)
		}},
		"the first is down": {5, 1, 1, func(_ *cluster, _ *node, f []*node) { f[0].kill() }},
		"the first has stale connections": {3, 0, 1, func(c *cluster, _ *node, f []*node) {
			to, req := f[1].E.id, &raft.RequestPreVoteRequest{RPCHeader: newTimeoutNow().RPCHeader}
			if err := f[0].E.trans.RequestPreVote(to, raft.ServerAddress(to), req, new(raft.RequestPreVoteResponse)); err != nil {
				c.T.Fatal(err)
			}
			c.Network.Memory().Reset(string(f[0].ID), string(f[1].ID))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, tc.voters, func(t *testing.T, c *cluster) {
				l := c.settled()
				f := c.inTurn(l)
				tc.before(c, l, f)
				term := l.E.Status().Term
				l.kill()
				for _, wait := range []time.Duration{250 * time.Millisecond, 10 * time.Second} {
					time.Sleep(wait)
					if s := f[tc.next].E.Status(); s.Role != engine.RoleLeader || s.Term != term+tc.terms || s.Handed {
						t.Fatalf("after %s, want %s to lead in term %d; handed is %v:\n%s",
							wait, f[tc.next].ID, term+tc.terms, s.Handed, c.Describe())
					}
				}
			})
		})
	}
}

func TestResetConnectionsCostNoLeader(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		l := c.settled()
		term := l.E.Status().Term
		for range 10 {
			for _, f := range c.Others(l) {
				c.Network.Memory().Reset(string(l.ID), string(f.ID))
			}
			time.Sleep(time.Second)
		}
		c.Others(l)[0].kill()
		time.Sleep(5 * time.Second)
		l.wantToStay(term)
	})
}

func TestSuccessorsAreAMajorityOfVoters(t *testing.T) {
	c := raft.Configuration{Servers: []raft.Server{{ID: "c"}, {ID: "l"}, {ID: "b", Suffrage: raft.Nonvoter}, {ID: "a"}}}
	for spread, want := range [][]raft.ServerID{{"a", "c"}, {"c", "a"}} {
		if got := successors(c, "l", spread); !slices.Equal(got, want) {
			t.Errorf("with spread %d: %v, want %v", spread, got, want)
		}
	}
	if got := successors(raft.Configuration{Servers: c.Servers[:3]}, "l", 0); got != nil {
		t.Errorf("%v would campaign, and cannot win", got)
	}
}
