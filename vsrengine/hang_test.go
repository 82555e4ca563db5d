package vsrengine

import (
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// hangDuringRest waits until all replicas rest: while a group is idle, its replicas exchange no
// heartbeats (rest.go). Then it makes the loop of one of them hang until the returned function is
// called. Another group keeps the connections between the nodes open.
func (c *cluster) hangDuringRest(which func(lead *node) *node) (hanging *node, resume func()) {
	c.T.Helper()
	c.Start()
	others := c.moreGroups(1)
	lead := c.Leader()
	lead.Write("a")
	c.allRest(c.Nodes...)
	hanging = which(lead)
	end := make(chan struct{})
	hanging.E.enqueue(func() { <-end })
	return hanging, func() { close(end); c.closeAll(others) }
}

func leader(lead *node) *node   { return lead }
func follower(lead *node) *node { return lead.c.Others(lead)[0] }

// TestLeaderHangs: the leader's loop hangs while the group is idle, but the leader's node still
// sends the frames that show that the node is alive (rest.go). The other replicas elect another
// leader soon, even if no command arrives.
func TestLeaderHangs(t *testing.T) {
	for name, then := range map[string]func(lead *node){
		"nothing": func(*node) {},
		"command": func(lead *node) { lead.Send("b") },
		"stop":    func(lead *node) { lead.E.Lifecycle.Stop(nil) },
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 3, func(t *testing.T, c *cluster) {
				lead, resume := c.hangDuringRest(leader)
				defer resume()
				begun := time.Now()
				then(lead)
				c.Leader(c.Others(lead)...)
				if took := time.Since(begun); took > 1500*time.Millisecond {
					t.Errorf("the next leader came after %s", took)
				}
			})
		})
	}
}

// TestHangingLeaderRefuses: a leader whose loop hangs refuses commands and reads, so that its node
// forwards them to the next leader. It works again when its loop continues.
func TestHangingLeaderRefuses(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		lead, resume := c.hangDuringRest(leader)
		next := c.Leader(c.Others(lead)...)
		c.Until("the status shows it", func() bool {
			s := lead.E.Status()
			return s.Role == engine.RoleFollower && s.Leader == "" && s.Warning != ""
		})
		if o := lead.Outcome(lead.Send("b")[0]); !errors.Is(o.Err, engine.ErrNotLeader) {
			t.Errorf("a command got %v", o.Err)
		}
		if _, err := lead.E.ReadIndex(t.Context()); !errors.Is(err, engine.ErrNotLeader) {
			t.Errorf("a read got %v", err)
		}
		resume()
		lead.Host.UntilThrough(next.Write("c"))
		c.Until("it follows the next leader", func() bool {
			s := lead.E.Status()
			return s.Leader == next.ID && s.Warning == ""
		})
		if err := next.E.Transfer(t.Context(), lead.ID); err != nil {
			t.Fatal(err)
		}
		c.Leader(lead).Write("d")
	})
}

// TestOnlyReplicaHangs: the loop of a group's only replica hangs for a while. The replica then
// accepts commands again.
func TestOnlyReplicaHangs(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		lead, resume := c.hangDuringRest(leader)
		c.Until("the replica refuses commands", func() bool { return lead.E.Status().Role != engine.RoleLeader })
		resume()
		c.Leader(lead).Write("b")
	})
}

// TestFollowerHangs: the leader notices that the loop of a follower hangs.
func TestFollowerHangs(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		hanging, resume := c.hangDuringRest(follower)
		defer resume()
		time.Sleep(5 * time.Second)
		for _, p := range c.Leader(c.Others(hanging)...).E.Status().Peers {
			if silent := time.Since(p.Contact); p.Node == hanging.ID && silent < 3*time.Second {
				t.Errorf("the follower seems to have answered %s ago", silent)
			}
		}
	})
}

// hangingHost is a host whose Announce waits until the channel "end" is closed, if the function "hangs"
// returns true.
type hangingHost struct {
	engine.Host
	hangs func() bool
	end   chan struct{}
}

func (h hangingHost) Announce(entries []engine.Entry, through engine.Position) {
	if h.hangs() {
		<-h.end
	}
	h.Host.Announce(entries, through)
}

// TestHangSparesOtherGroups: a follower's loop hangs while it handles a message. The other group of its
// node goes on receiving messages over the same connection.
func TestHangSparesOtherGroups(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.Start()
		others := c.moreGroups(1)
		defer c.closeAll(others)
		lead := c.Leader()
		hanging, other := follower(lead), others[slices.Index(c.Nodes, lead)]
		if leaderOf(others) != other {
			t.Fatal("the groups have different leaders")
		}
		begun, end := make(chan struct{}), make(chan struct{})
		defer close(end)
		hangs := sync.OnceValue(func() bool { close(begun); return true })
		hanging.E.enqueue(func() { hanging.E.host = hangingHost{hanging.Host, hangs, end} })
		lead.Write("a")
		<-begun
		other.Propose([]engine.Proposal{{Kind: engine.KindCommand, Data: []byte("b"), Ref: 1}})
		time.Sleep(200 * time.Millisecond) // before the hub can notice the hang
		if s := others[slices.Index(c.Nodes, hanging)].Status(); s.Commit != 1 {
			t.Errorf("the other group on the node has committed up to %d, want 1", s.Commit)
		}
	})
}

// TestHangEndsWithStop: the node finds that a replica hangs, but the replica has continued and
// stopped in the meantime. Later commands and reads fail with ErrStopped.
func TestHangEndsWithStop(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		c.Start()
		lead := c.Leader()
		lead.E.Lifecycle.Stop(nil)
		<-lead.E.Done()
		lead.E.refuseWhileHanging()
		if _, err := lead.E.ReadIndex(t.Context()); !errors.Is(err, engine.ErrStopped) {
			t.Errorf("a read got %v", err)
		}
		if o := lead.Outcome(lead.Send("a")[0]); !errors.Is(o.Err, engine.ErrStopped) {
			t.Errorf("a command got %v", o.Err)
		}
	})
}
