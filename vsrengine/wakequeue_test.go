package vsrengine

import (
	"slices"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// manyResting starts more groups than two nodes have slots. It returns their
// replicas once all have rested for a while.
func (c *cluster) manyResting() []*replica {
	c.T.Helper()
	c.useSmallFiles()
	c.Start()
	all := c.moreGroups(4 * slotsMax)
	c.Until("all groups rest", func() bool {
		return !slices.ContainsFunc(all, func(e *replica) bool { return !e.isResting() })
	})
	time.Sleep(time.Second) // a new leader does not rest while the last message of the old one is recent
	return all
}

func countLeaders(among []*replica) (n int) {
	for _, e := range among {
		if e.Status().Role == engine.RoleLeader {
			n++
		}
	}
	return n
}

// TestGroupsWakeAFewAtATime_extended: the node that leads many resting groups fails. All of them elect a new
// leader, but not all at once.
func TestGroupsWakeAFewAtATime_extended(t *testing.T) {
	for name, fail := range map[string]func(lead *node, its []*replica){
		"unplugged": func(lead *node, _ []*replica) { lead.Cut() },
		"stopped":   func(lead *node, its []*replica) { lead.c.closeAll(its); lead.Stop() },
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 3, func(t *testing.T, c *cluster) {
				all := c.manyResting()
				defer c.closeAll(all)
				lead := c.Leader()
				var its, others []*replica
				for _, e := range all {
					if e.conf.Self == lead.ID {
						its = append(its, e)
					} else {
						others = append(others, e)
					}
				}
				if n := countLeaders(its); n != len(its) {
					t.Fatalf("one node leads only %d of %d groups", n, len(its))
				}
				fail(lead, its)
				most := 0
				for end := time.Now().Add(2 * time.Second); countLeaders(others) < len(its); time.Sleep(tick / 2) {
					if time.Now().After(end) {
						t.Fatalf("%d of %d groups have a new leader", countLeaders(others), len(its))
					}
					most = max(most, len(others[0].hub.appendAwake(nil)))
				}
				// A replica is also awake while the other one of its group holds a slot, and a leader
				// begins to rest a little later than its backup.
				if most > 3*slotsMax {
					t.Errorf("%d replicas of a node were awake at once", most)
				}
			})
		})
	}
}

// TestGroupsWakeWithoutQuorum_extended: a node that leads many resting groups is cut off. Its replicas cannot
// rest again, but each of them gets a slot, and gives up its leadership.
func TestGroupsWakeWithoutQuorum_extended(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		all := c.manyResting()
		defer c.closeAll(all)
		for _, n := range c.Nodes {
			n.Cut()
		}
		cut := time.Now().Add(tick) // frames that are on their way still arrive
		time.Sleep(slotTicks * tick)
		for _, e := range all {
			if s := e.Status(); e.isResting() && s.LeaderContact.After(cut) {
				t.Fatalf("a replica that waits for a slot reports a contact after the cut: %+v", s)
			}
		}
		time.Sleep(6 * slotTicks * tick)
		if n := countLeaders(all); n > 0 {
			t.Errorf("%d replicas still lead", n)
		}
	})
}
