package vsrengine

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/streamnet"
)

func (n *node) change(op engine.ChangeOp, of *node) {
	n.c.T.Helper()
	if err := n.E.Change(n.c.T.Context(), engine.Change{Op: op, Node: of.ID}, 0); err != nil {
		n.c.T.Fatal(err)
	}
}

// TestDeposedPrimaryAdmitsNoWipedVoter: hellos do not keep a wiped voter out if the primary that addresses
// it has never met it. That primary is cut off, and still takes it for a new learner.
func TestDeposedPrimaryAdmitsNoWipedVoter(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.Start()
		old := c.Leader()
		old.Stop()
		old.Config.Options[optSuspect] = "1m" // as if it were paused: it does not notice that it has lost its quorum
		old.Start()
		if l := c.Leader(); l != old {
			if err := l.E.Transfer(t.Context(), old.ID); err != nil {
				t.Fatal(err)
			}
		}
		others, wiped := c.Others(old), c.add(nil)
		c.Leader(old).change(engine.AddLearner, wiped)
		old.Write("added")

		old.Cut()
		wiped.Faults.Cut(old.ID, streamnet.BothWays)
		wiped.Start()
		l := c.Leader(others...)
		l.change(engine.Promote, wiped)
		wiped.Host.UntilThrough(c.Leader(append(others, wiped)...).Write("with its vote"))
		for _, n := range append(others, wiped) {
			n.Stop()
		}
		wiped.wipe()
		wiped.Start()
		wiped.Heal()
		old.Faults.Heal(wiped.ID)
		time.Sleep(5 * time.Second)
		if st := wiped.E.Status(); len(st.Membership.Members) > 1 {
			t.Fatalf("it has joined %v", st.Membership.Members)
		}

		old.Heal()
		for _, n := range others {
			n.Start()
		}
		wiped.untilStopped()
		if !wiped.E.Status().Forgot {
			t.Error("Forgot is not set, so its node would open it again")
		}
	})
}

// TestLearnerIsReplacedAtOnce: the backups meet every learner when it joins. They must forget it after its
// removal, even if its node is added again before they have refreshed their status.
func TestLearnerIsReplacedAtOnce(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.Start()
		l, learner := c.Leader(), c.add(nil)
		for range 5 {
			learner.Start()
			l.change(engine.AddLearner, learner)
			learner.Host.UntilThrough(l.Write("added"))
			time.Sleep(time.Second) // every backup refreshes its status
			if err := learner.E.Status().Err; err != nil {
				t.Fatal(err)
			}
			learner.Stop()
			learner.wipe()
			l.change(engine.Remove, learner)
			l.Write("removed")
			time.Sleep(50 * time.Millisecond) // the next heartbeat tells the backups of the commit
		}
	})
}

// TestReplacedWhileAVoterIsCutOff: a voter misses that a replica is removed and that its node is added again. What
// it remembers of the earlier replica must neither stop the new one nor keep it out.
func TestReplacedWhileAVoterIsCutOff(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.Start()
		l, learner := c.Leader(), c.add(nil)
		away := c.Others(l, learner)[0]
		learner.Start()
		l.change(engine.AddLearner, learner)
		learner.Host.UntilThrough(l.Write("before"))
		time.Sleep(time.Second) // every backup refreshes its status

		l.Faults.Cut(away.ID, streamnet.BothWays)
		learner.Stop()
		learner.wipe()
		l.change(engine.Remove, learner)
		l.change(engine.AddLearner, learner)
		learner.Start()
		learner.Host.UntilThrough(l.Write("added"))

		l.Heal()
		away.Host.UntilThrough(l.Write("healed"))
		l.change(engine.Promote, learner)
		c.Leader().Write("promoted")
		if err := learner.E.Status().Err; err != nil {
			t.Fatal(err)
		}
		c.Until("the voter accepts the new replica", func() (accepted bool) {
			_ = away.E.runInLoop(func() error { accepted = away.E.peerOn(learner.ID).accepted; return nil })
			return accepted
		})
	})
}
