package vsrengine

import (
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// While a group has no work, it rests: its leader sends no heartbeats (see vsr/rest.go). These tests
// check what happens when a rest begins or ends.

// TestStatusAfterPartition: soon after a partition, the status of the follower that was cut off
// contains the leader again, although the group begins to rest at once.
func TestStatusAfterPartition(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		lead := c.startAndRest()
		follower := c.Others(lead)[0]
		follower.Cut()
		c.Until("the follower misses its leader", func() bool {
			s := follower.E.Status()
			return s.Leader == "" && s.Warning != ""
		})
		follower.Heal()
		time.Sleep(time.Second)
		if s := follower.E.Status(); s.Leader != lead.ID || s.Warning != "" {
			t.Errorf("%+v", s)
		}
	})
}

// TestContactsWhenRestEnds: right after a rest, the leader's status shows a recent contact with each
// peer, although the leader had sent no heartbeats.
func TestContactsWhenRestEnds(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		lead := c.startAndRest()
		time.Sleep(3 * time.Second)
		lead.Write("b")
		for range 20 {
			for _, p := range lead.E.Status().Peers {
				if silent := time.Since(p.Contact); silent > 2*beatTicks*tick {
					t.Fatalf("%s seems silent for %s", p.Node, silent)
				}
			}
			time.Sleep(tick / 2)
		}
	})
}

// TestConnectionsBreakDuringRest: the leader's connections break during a rest, and are restored
// at once. The leader must stay the leader. It sends no heartbeats during a rest, so the others
// must not count that time as silence.
func TestConnectionsBreakDuringRest(t *testing.T) {
	for phase := range beatTicks {
		bubble(t, 3, func(t *testing.T, c *cluster) {
			var mu sync.Mutex
			var all []net.Conn
			c.Network.Wrap = func(conn net.Conn) net.Conn {
				mu.Lock()
				defer mu.Unlock()
				all = append(all, conn)
				return conn
			}
			lead := c.startAndRest()
			time.Sleep(time.Second + time.Duration(phase)*tick)
			term := lead.E.Status().Term
			mu.Lock()
			for _, conn := range all {
				if host := string(lead.ID) + ":"; strings.HasPrefix(conn.LocalAddr().String(), host) || strings.HasPrefix(conn.RemoteAddr().String(), host) {
					_ = conn.Close()
				}
			}
			mu.Unlock()
			time.Sleep(time.Second)
			if s := lead.E.Status(); s.Role != engine.RoleLeader || s.Term != term {
				t.Errorf("connections broken %d ticks later: the leader changed: %+v", phase, s)
			}
		})
	}
}

// TestLeaderStopsAsRestBegins: the others have agreed to a rest, and the leader's replica stops
// before it knows that. The others must still elect another leader soon.
func TestLeaderStopsAsRestBegins(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.suspectAfter("100ms")
		c.Start()
		defer c.closeAll(c.moreGroups(1)) // the additional group keeps the nodes connected
		lead := c.Leader()
		lead.Write("a")
		others := c.Others(lead)
		for !others[0].E.isResting() || !others[1].E.isResting() {
			time.Sleep(20 * time.Microsecond)
		}
		if lead.E.isResting() {
			t.Fatal("the leader rests already")
		}
		begun := time.Now()
		c.closeAll([]*replica{lead.E})
		c.Leader(others...)
		if took := time.Since(begun); took > 500*time.Millisecond {
			t.Errorf("the next leader came after %s", took)
		}
	})
}

// TestLeaderKeepsRestingWithoutABackup: the loss of one backup does not wake the leader. The loss of the
// other does, because the leader then has no quorum.
func TestLeaderKeepsRestingWithoutABackup(t *testing.T) {
	for name, fail := range map[string]func(n *node){
		"unplugged": func(n *node) { n.Cut() },
		"stopped":   func(n *node) { n.Stop() },
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 3, func(t *testing.T, c *cluster) {
				c.suspectAfter("100ms")
				lead := c.startAndRest()
				backups := c.Others(lead)
				fail(backups[0])
				for i := range 500 {
					if time.Sleep(tick); !lead.E.isResting() {
						t.Fatalf("the leader is awake after %d ticks", i)
					}
				}
				fail(backups[1])
				time.Sleep(500 * time.Millisecond)
				if s := lead.E.Status(); s.Role == engine.RoleLeader {
					t.Errorf("the replica leads without a quorum: %+v", s)
				}
			})
		})
	}
}

// TestNewMemberStartsDuringRest: a new replica waits until the leader addresses it. The leader does
// so soon, although the group rests.
func TestNewMemberStartsDuringRest(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		lead := c.startAndRest()
		fresh := c.add(nil)
		if err := lead.E.Change(t.Context(), engine.Change{Op: engine.AddLearner, Node: fresh.ID}, 0); err != nil {
			t.Fatal(err)
		}
		c.allRest(c.Others(fresh)...)
		time.Sleep(3 * time.Second)
		fresh.Start()
		time.Sleep(2500 * time.Millisecond)
		if s := fresh.E.Status(); s.Leader != lead.ID {
			t.Errorf("%+v", s)
		}
	})
}
