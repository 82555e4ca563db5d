package raftengine

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
)

// All times are virtual.
func TestSilentLeaderIsReplacedAfterOneTimeout(t *testing.T) {
	const ms = time.Millisecond
	lag := func(c *cluster, l, f *node) {
		c.harm(l, []*node{f}, memnet.Quality{MTU: 1400})
		l.Write(longCommand)
	}
	for name, tc := range map[string]struct {
		voters, next int
		within       time.Duration
		before       func(c *cluster, l *node, f []*node)
	}{
		"idle":                    {3, 0, 1100 * ms, func(*cluster, *node, []*node) { time.Sleep(time.Minute) }},
		"busy":                    {5, 0, 1100 * ms, func(_ *cluster, l *node, _ []*node) { l.Write("a") }},
		"the first is down":       {5, 1, 1250 * ms, func(_ *cluster, _ *node, f []*node) { f[0].kill() }},
		"the first lacks entries": {3, 1, 1350 * ms, func(c *cluster, l *node, f []*node) { lag(c, l, f[0]) }},
		"the second lacks entries, and hears the leader longer": {3, 0, 1350 * ms, func(c *cluster, l *node, f []*node) {
			lag(c, l, f[1])
			c.Network.Memory().Cut(string(l.ID), string(f[0].ID))
			time.Sleep(300 * ms)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, tc.voters, func(t *testing.T, c *cluster) {
				l := c.settled()
				f, term := c.inTurn(l), l.E.Status().Term
				tc.before(c, l, f)
				c.Network.Memory().Isolate(string(l.ID))
				for _, wait := range []time.Duration{tc.within, 10 * time.Second} {
					time.Sleep(wait)
					if s := f[tc.next].E.Status(); s.Role != engine.RoleLeader || s.Term != term+1 || s.Handed {
						t.Fatalf("after %s, want %s to lead in term %d:\n%s", wait, f[tc.next].ID, term+1, c.Describe())
					}
				}
			})
		})
	}
}

// raft itself may have had its last heartbeat seconds ago, since an idle leader's heartbeats stand.
func TestFollowerWaitsAWholeTimeoutAndDeposesNobodyAlone(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		l := c.settled()
		f, term := c.inTurn(l)[0], l.E.Status().Term
		for range 8 {
			time.Sleep(10330 * time.Millisecond)
			cut := time.Now()
			c.Network.Memory().Cut(string(l.ID), string(f.ID))
			time.Sleep(defaultHeartbeat * 3 / 4)
			if s := f.E.Status(); s.Leader != l.ID || s.LeaderContact.After(cut) || cut.Sub(s.LeaderContact) > defaultHeartbeat/2 {
				t.Fatalf("the follower has the leader %q, last heard %v before the cut", s.Leader, cut.Sub(s.LeaderContact))
			}
			time.Sleep(3 * defaultHeartbeat)
			c.Network.Memory().Heal()
		}
		l.wantToStay(term)
	})
}
