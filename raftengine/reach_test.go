package raftengine

import (
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
	"github.com/hashicorp/raft"
)

var longCommand = strings.Repeat("x", 4000)

// settled starts the replicas in memory, and returns their leader when all have a command.
func (c *cluster) settled() *node { return c.inMemory().startAndWrite() }

func (c *cluster) startAndWrite() *node {
	c.Start()
	l := c.Leader()
	at := l.Write(longCommand)
	for _, n := range c.Nodes {
		n.Host.UntilThrough(at)
	}
	time.Sleep(time.Second)
	return l
}

func hosts(nodes ...*node) (all []string) {
	for _, n := range nodes {
		all = append(all, string(n.ID))
	}
	return all
}

func (c *cluster) harm(from *node, to []*node, q memnet.Quality) (undo func()) {
	return c.Network.Memory().Inject(memnet.Fault{From: hosts(from), To: hosts(to...), OneWay: true, Quality: q})
}

// leaderNow returns the one of the replicas that leads, or nil.
func leaderNow(among []*node) *node {
	for _, n := range among {
		if n.E.Status().Role == engine.RoleLeader {
			return n
		}
	}
	return nil
}

func (n *node) wantToStay(term engine.Term) {
	n.c.T.Helper()
	if s := n.E.Status(); s.Role != engine.RoleLeader || s.Term != term || n.E.reach.silences.Load() != 0 {
		n.c.T.Errorf("the leader of term %d has not stayed:\n%s", term, n.c.Describe())
	}
}

func (n *node) dropConns() {
	layer := n.E.trans.layer
	layer.mu.Lock()
	defer layer.mu.Unlock()
	for conn := range layer.conns {
		_ = conn.Conn.Close()
	}
}

func TestForgottenConnectionsCostNoLeader(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		l := c.settled()
		term := l.E.Status().Term
		for _, f := range c.Others(l) {
			c.Network.Memory().Forget(string(l.ID), string(f.ID), "")
		}
		ref := l.Send("a")[0]
		time.Sleep(4 * time.Second)
		if o, ok := l.Host.Outcome(ref); !ok || o.Err != nil {
			t.Errorf("the command is not committed: %v, %v", ok, o.Err)
		}
		time.Sleep(10 * time.Second)
		l.wantToStay(term)
	})
}

func TestLeaderWhoseEntriesReachNobodyGivesWay(t *testing.T) {
	for _, voters := range []int{3, 5} {
		bubble(t, voters, func(t *testing.T, c *cluster) {
			l := c.settled()
			undo := c.harm(l, c.Others(l)[:voters/2+1], memnet.Quality{MTU: 1400})
			l.Send(longCommand)
			time.Sleep(5 * time.Second)
			next := leaderNow(c.Others(l))
			if next == nil {
				t.Fatalf("no other replica leads:\n%s", c.Describe())
			}
			if next.E.Status().Handed {
				t.Error("the new leader reports a transfer, although its predecessor has failed")
			}
			at := next.Write(longCommand)
			undo()
			l.Host.UntilThrough(at)
			c.Until("the warning ends", func() bool { return l.E.Status().Warning == "" })
		})
	}
}

// After some dead connections the audit is so patient that raft's timeout comes before its next verdict.
func TestLeaderGivesWayAfterEarlierDeadConnections(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		l, hole := c.settled(), memnet.Quality{MTU: 1400}
		for _, f := range c.Others(l) {
			undo := c.harm(l, []*node{f}, hole)
			at := l.Write(longCommand)
			time.Sleep(15 * time.Second)
			undo()
			f.Host.UntilThrough(at)
		}
		c.harm(l, c.Others(l), hole)
		l.dropConns() // as at the beginning of a term: a pipeline has a later timeout
		l.Send(longCommand)
		if time.Sleep(20 * time.Second); leaderNow(c.Others(l)) == nil {
			t.Errorf("no other replica leads:\n%s", c.Describe())
		}
	})
}

func TestLeaderStaysIfGivingWayWouldNotHelp(t *testing.T) {
	hole := memnet.Quality{MTU: 1400}
	for name, fault := range map[string]func(c *cluster, l *node, f []*node){
		"one follower gets its entries": func(c *cluster, l *node, f []*node) { c.harm(l, f[:1], hole) },
		"one follower is down": func(c *cluster, l *node, f []*node) {
			c.harm(l, f, hole)
			time.AfterFunc(3*time.Second, f[0].Cut)
		},
		"one follower's disk hangs": func(c *cluster, l *node, f []*node) {
			c.harm(l, f[:1], hole)
			time.AfterFunc(25*time.Second, f[1].disk.hang())
		},
		"one link is only slow": func(c *cluster, l *node, f []*node) {
			c.harm(l, f[:1], hole)
			c.harm(l, f[1:], memnet.Quality{Bandwidth: 20_000})
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 3, func(t *testing.T, c *cluster) {
				l := c.settled()
				term := l.E.Status().Term
				fault(c, l, c.Others(l))
				l.Send(strings.Repeat(longCommand, 40))
				time.Sleep(30 * time.Second)
				l.wantToStay(term)
			})
		})
	}
}

func TestSilenceEndsIfNobodyElseLeads(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		l := c.settled()
		f := c.Others(l)
		c.Network.Memory().Cut(string(f[0].ID), string(f[1].ID))
		c.harm(l, f, memnet.Quality{MTU: 1400})
		l.Send(longCommand)
		c.Until("the leader gives way, and says so", func() bool { return l.E.Status().Warning == warningUnheard })
		c.Until("it leads again", func() bool { return leaderNow(c.Nodes) == l })
		time.Sleep(20 * time.Second)
		if n := l.E.reach.silences.Load(); n != 1 || leaderNow(c.Nodes) != l {
			t.Errorf("%d silences:\n%s", n, c.Describe())
		}
	})
}

// A handshake of TLS has long packets, so no new connection opens, and nobody can be told to campaign.
func TestLeaderGivesWayWithoutNewConnections(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		l := c.settled()
		time.Sleep(5 * time.Second) // the nodes open the connections on which they compare their counts
		l.Write("a")
		c.harm(l, c.Others(l), memnet.Quality{MTU: 45}) // a heartbeat is shorter, and a hello longer
		l.Send(longCommand)
		c.Until("another replica leads", func() bool { return leaderNow(c.Others(l)) != nil })
		if l.E.reach.silences.Load() != 1 {
			t.Errorf("the leader has not given way:\n%s", c.Describe())
		}
	})
}

// The leader has no connection for entries that the audit could find dead, and none opens.
func TestLeaderGivesWayIfItsDialsGetNoAnswer(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		l := c.settled()
		c.harm(l, c.Others(l), memnet.Quality{MTU: 45})
		l.dropConns()
		l.Send(longCommand)
		time.Sleep(20 * time.Second)
		if leaderNow(c.Others(l)) == nil || l.E.reach.silences.Load() != 1 {
			t.Errorf("the leader has not given way:\n%s", c.Describe())
		}
	})
}

func TestLossyLinksCostNoLeader_extended(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		l := c.settled()
		term := l.E.Status().Term
		c.Network.Memory().SetQualityAll(memnet.Quality{Delay: 40 * time.Millisecond, Loss: 0.01})
		for end := time.Now().Add(10 * time.Minute); time.Now().Before(end); time.Sleep(time.Second) {
			l.Write(longCommand)
		}
		l.wantToStay(term)
	})
}

func TestLeaderDoesNotCountItselfAmongThoseItCannotReach(t *testing.T) {
	c := configurationOf([]engine.Member{{ID: "l"}, {ID: "a"}, {ID: "b"}})
	if isMajorityWithout(c, "l", func(id raft.ServerID) bool { return id != "b" }) {
		t.Error("one follower of two is a majority")
	}
}

func TestLeaderGivesWayToNoLearner(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		l, learner := c.settled(), c.addStarted()
		l.change(engine.AddLearner, learner)
		learner.Host.UntilThrough(l.Write("on both"))
		latest, _ := l.E.confs.latest()
		if got := l.E.mostUpToDate(latest.conf, l.E.ledTerm()); got.ID != "" {
			t.Errorf("it chooses %s", got.ID)
		}
	})
}
