package vsrengine

import (
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// untilStopped waits until a replica has stopped for good, and returns the reason.
func (n *node) untilStopped() string {
	n.c.T.Helper()
	n.c.Until(string(n.ID)+" stops", func() bool { return n.E.Status().Role == engine.RoleStopped })
	if err := n.E.Status().Err; err != nil {
		return err.Error()
	}
	return ""
}

// startedFollower starts the group, and then stops a follower that has all entries.
func (c *cluster) startedFollower() (f *node, last engine.Position) {
	c.T.Helper()
	c.Start()
	l := c.Leader()
	f, last = c.Others(l)[0], l.Write(numbered("a", 10)...)
	f.Host.UntilThrough(last)
	f.Stop()
	return f, last
}

// TestReplicaOnAnOldDiskStops: a replica restarts on an old copy of its disk, which lacks
// its latest votes and acknowledgements. Its peers notice that, and the replica stops
// (D18).
func TestReplicaOnAnOldDiskStops(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		f, last := c.startedFollower()
		old := f.fs.Crash(c.rng)
		for range 2 { // the peers see starts 2 and 3 of the replica, but on the old disk the next start is number 2 again
			f.Stop()
			f.Start()
			f.Host.UntilThrough(last)
		}
		f.Host.UntilThrough(c.Leader().Write(numbered("b", 10)...))
		f.Stop()
		f.fs = old
		f.Start()
		if why := f.untilStopped(); !strings.Contains(why, "group replace") || !strings.Contains(why, "old copy") {
			t.Errorf("it stopped with: %s", why)
		}
		if !f.E.Status().Forgot {
			t.Error("Forgot is not set, so its node would open it again")
		}
		c.Leader(c.Others(f)...).Write("goes on")
	})
}

// TestReplicaOnAnEmptyDiskStops: a voter whose disk was wiped must not vote, even if it
// is started as if the group were new.
func TestReplicaOnAnEmptyDiskStops(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		f, _ := c.startedFollower()
		f.wipe()
		f.Start()
		if why := f.untilStopped(); !strings.Contains(why, "group replace") {
			t.Errorf("it stopped with: %s", why)
		}
		if !f.E.Status().Forgot {
			t.Error("Forgot is not set, so its node would open it again")
		}
		c.Leader(c.Others(f)...).Write("goes on")
	})
}

// TestEmptyReplicaStartsBeforeItIsAdded: 'group replace' removes a replica, starts an empty one on the
// same node, and then adds it. What the peers remember of the old one does not stop the new one.
func TestEmptyReplicaStartsBeforeItIsAdded(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		f, _ := c.startedFollower()
		change := func(op engine.ChangeOp) {
			t.Helper()
			if err := c.Leader(c.Others(f)...).E.Change(t.Context(), engine.Change{Op: op, Node: f.ID}, 0); err != nil {
				t.Fatal(err)
			}
		}
		change(engine.Remove)
		l := c.Leader(c.Others(f)...)
		c.Others(l, f)[0].Host.UntilThrough(l.Write("removed"))
		f.wipe()
		f.Config.Bootstrap = nil
		f.Start()
		_ = l.E.runInLoop(func() error { l.E.sayHello(f.ID, false); return nil }) // as on a new connection
		time.Sleep(time.Second)
		if err := f.E.Status().Err; err != nil {
			t.Fatal(err)
		}
		change(engine.AddLearner)
		f.Host.UntilThrough(c.Leader(c.Others(f)...).Write("added"))
	})
}

// TestDuplicateID: two replicas run on copies of the same disk. Their peers accept
// neither of them.
func TestDuplicateID(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		f, last := c.startedFollower()
		twin := c.newReplica(f.ID, c.First)
		twin.fs = f.fs.Crash(c.rng)
		f.Start()
		f.Host.UntilThrough(last)
		twin.Start() // also takes over the address of f
		defer twin.Stop()
		twin.untilStopped()
		c.Leader(c.Others(f)...).Write("goes on")
	})
}

// TestDifferentGroupConstants: some settings must be the same on all replicas of a group,
// for example the pipeline's length. Replicas with different values ignore each other.
func TestDifferentGroupConstants(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		odd := c.Nodes[2]
		odd.Config.Options = map[string]string{optPipeline: "4"}
		c.Start()
		l := c.Leader(c.Nodes[:2]...)
		l.Write("a")
		if got := odd.E.Status(); got.Role == engine.RoleLeader || got.Commit != 0 {
			t.Errorf("the replica with other constants is %s at %d", got.Role, got.Commit)
		}
	})
}

// TestGroupsShareConnections: all groups of a node use the same connections to other nodes. The
// node's hub owns these connections.
func TestGroupsShareConnections(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.Start()
		second := c.moreGroups(1)
		for i, n := range c.Nodes {
			if h := second[i].hub; h != n.E.hub || len(h.groups) != 2 {
				t.Errorf("%s: the groups have hubs %p and %p, the first with %d groups", n.ID, h, n.E.hub, len(h.groups))
			}
		}
		c.closeAll(second)
		c.Leader().Write("a")
	})
}

// TestLateHelloBlamesNoDisk: a hello from before a restart arrives after the hello of the new start.
func TestLateHelloBlamesNoDisk(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		f, last := c.startedFollower()
		f.Start()
		f.Host.UntilThrough(last)
		l := c.Leader(c.Others(f)...)
		late := f.E.newHello(l.E.id)
		f.Stop()
		f.Start()
		f.Host.UntilThrough(l.Write("after the restart"))
		_ = l.E.runInLoop(func() error {
			if l.E.onHello(f.ID, late); l.E.peers[late.From].logged {
				t.Error("the leader has logged an error")
			}
			return nil
		})
		c.Others(l, f)[0].Stop()
		l.Write("with the vote of the restarted replica")
	})
}
