package raftengine

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

func TestNewGroupElectsAtOnce(t *testing.T) {
	for _, voters := range []int{1, 3, 5} {
		bubble(t, voters, func(t *testing.T, c *cluster) {
			c.inMemory()
			first := c.Nodes[int(c.Identity.ID[15])%voters]
			first.Start()
			time.Sleep(first.E.set.heartbeat / 10)
			for _, n := range c.Others(first) {
				n.Start()
			}
			time.Sleep(first.E.set.heartbeat / 2)
			if s := first.E.Status(); s.Role != engine.RoleLeader || s.Term != 2 || s.Handed {
				t.Errorf("expected %s to lead in term 2:\n%s", first.ID, c.Describe())
			}
		})
	}
}

func TestLateFounderLeavesTheLeaderAlone(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory()
		late := c.Nodes[int(c.Identity.ID[15])%3]
		for _, n := range c.Others(late) {
			n.Start()
		}
		l := c.Leader(c.Others(late)...)
		term := l.E.Status().Term
		late.Start()
		late.Host.UntilThrough(l.Write("a"))
		time.Sleep(10 * time.Second)
		if s := l.E.Status(); s.Role != engine.RoleLeader || s.Term != term {
			t.Errorf("expected %s to lead in term %d:\n%s", l.ID, term, c.Describe())
		}
	})
}
