package vsrengine

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// allRest waits until all given replicas rest. A replica of an idle group rests: it needs no
// ticks and no heartbeats (rest.go).
func (c *cluster) allRest(among ...*node) {
	c.T.Helper()
	c.Until("all replicas rest", func() bool {
		for _, n := range among {
			if !n.E.isResting() {
				return false
			}
		}
		return true
	})
}

// startAndRest starts all replicas and waits until they rest. It returns the leader.
func (c *cluster) startAndRest() *node {
	c.T.Helper()
	c.Start()
	lead := c.Leader()
	lead.Write("a")
	c.allRest(c.Nodes...)
	return lead
}

func (e *replica) isResting() bool {
	e.hub.mu.Lock()
	defer e.hub.mu.Unlock()
	return !e.hub.awake[e]
}

// TestIdleGroupRests: the replicas of an idle group need no ticks. Their status still shows
// that they hear each other, the leader stays, and the next command and the next read are not
// delayed.
func TestIdleGroupRests(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		lead := c.startAndRest()
		term, awake := lead.E.Status().Term, 0
		for range 1200 { // two minutes, so several rests
			time.Sleep(100 * time.Millisecond)
			for _, n := range c.Nodes {
				if !n.E.isResting() {
					awake++
				}
				s := n.E.Status()
				contacts := []time.Time{s.LeaderContact}
				for _, p := range s.Peers {
					contacts = append(contacts, p.Contact)
				}
				for _, at := range contacts {
					if silent := time.Since(at); silent > 2*beatTicks*tick {
						t.Fatalf("%s has not heard from a replica for %s: %+v", n.ID, silent, s)
					}
				}
			}
		}
		if awake > 60 {
			t.Errorf("in %d of 3600 samples, a replica did not rest", awake)
		}
		begun := time.Now()
		c.Others(lead)[0].Host.UntilThrough(lead.Write("b"))
		if _, err := lead.E.ReadIndex(t.Context()); err != nil {
			t.Error(err)
		}
		if took := time.Since(begun); took > 3*tick {
			t.Errorf("a command and a read took %s after a rest", took)
		}
		if s := lead.E.Status(); s.Term != term || s.Role != engine.RoleLeader {
			t.Errorf("the group changed its leader: %+v", s)
		}
	})
}

// TestRestingReplicaKnowsItsLeader: a replica has waited for the others for so long that its
// status names no leader. The status must name one again when the group rests, because no
// later tick refreshes it.
func TestRestingReplicaKnowsItsLeader(t *testing.T) {
	for first := range 3 {
		bubble(t, 3, func(t *testing.T, c *cluster) {
			c.Nodes[first].Start()
			time.Sleep(5 * time.Second)
			for _, n := range c.Others(c.Nodes[first]) {
				n.Start()
			}
			c.allRest(c.Nodes...)
			for _, n := range c.Nodes {
				if s := n.E.Status(); s.Leader == "" || s.Warning != "" {
					t.Errorf("%s: %+v", n.ID, s)
				}
			}
		})
	}
}

// TestLeaderOfRestingGroupFails: the leader's node falls silent, or only the leader's replica
// stops. The other replicas must elect a new leader as quickly as in a group that does not rest.
func TestLeaderOfRestingGroupFails(t *testing.T) {
	for name, fail := range map[string]func(lead *node){
		"unplugged":      func(lead *node) { lead.Cut() },
		"replica closed": func(lead *node) { lead.c.closeAll([]*replica{lead.E}) },
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 3, func(t *testing.T, c *cluster) {
				c.suspectAfter("100ms")
				c.Start()
				others := c.moreGroups(1) // keeps the connections between the nodes open
				defer c.closeAll(others)
				lead := c.Leader()
				lead.Write("a")
				c.allRest(c.Nodes...)
				begun := time.Now()
				fail(lead)
				next := c.Leader(c.Others(lead)...)
				if took := time.Since(begun); took > 500*time.Millisecond {
					t.Errorf("the next leader came after %s", took)
				}
				next.Write("b")
				c.allRest(c.Others(lead)...) // without the replica that is gone
				lead.Heal()
			})
		})
	}
}

// TestRestNeedsAllReplicas: a replica of an earlier release does not answer when the leader
// proposes to rest. The leader then does not rest, and keeps sending heartbeats.
func TestRestNeedsAllReplicas(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		old := c.Nodes[2]
		old.New = opener(seams{tuning: func(conf *vsr.Config) { conf.RestTicks = 0 }}, old.disk)
		c.Start()
		lead := c.Leader()
		lead.Write("a")
		term := lead.E.Status().Term
		for range 100 {
			time.Sleep(100 * time.Millisecond)
			if lead.E.isResting() {
				t.Fatal("the leader rests, but one replica needs heartbeats")
			}
		}
		if s := lead.E.Status(); s.Term != term || s.Role != engine.RoleLeader {
			t.Errorf("the group changed its leader: %+v", s)
		}
	})
}
