package vsrengine

import (
	"slices"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// TestWritesReachEveryReplica: all replicas pass the committed commands to their hosts in the
// same order.
func TestWritesReachEveryReplica(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.Start()
		l := c.Leader()
		last := l.Write(numbered("a", 100)...)
		if last != 100 {
			t.Errorf("100 commands end at position %d", last)
		}
		for _, n := range c.Nodes {
			n.Host.UntilThrough(last)
			if got := n.Host.Data(); !slices.Equal(got, numbered("a", 100)) {
				t.Errorf("%s has %v", n.ID, got)
			}
		}
	})
}

// TestAllCrashUnderLoad cuts the power of all replicas at the same time, and repeats
// that several times. Every acknowledged command must survive.
func TestAllCrashUnderLoad(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.Start()
		acked := map[string]bool{}
		for round := range 10 {
			l := c.Leader()
			data := numbered(string(rune('a'+round)), 200)
			var refs []uint64
			for _, d := range data {
				refs = append(refs, l.Send(d)...)
			}
			time.Sleep(time.Duration(c.rng.IntN(3000)) * time.Microsecond)
			host := l.Host
			for _, n := range c.Nodes {
				n.crash()
			}
			for i, ref := range refs {
				if o, told := host.Outcome(ref); told && o.Err == nil {
					acked[data[i]] = true
				}
			}
			c.Start()
		}
		l := c.Leader()
		last := l.Write("end")
		l.Host.UntilThrough(last)
		have := map[string]bool{}
		for _, d := range l.Host.Data() {
			have[d] = true
		}
		for d := range acked {
			if !have[d] {
				t.Errorf("%s was acknowledged and is lost", d)
			}
		}
		if len(acked) < 100 {
			t.Errorf("only %d commands were acknowledged: too few for this test", len(acked))
		}
	})
}

// TestStatusTellsWhetherLeadershipWasTransferred: the leader's status tells whether the
// previous leader handed over or failed.
func TestStatusTellsWhetherLeadershipWasTransferred(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.Start()
		l := c.Leader()
		if l.E.Status().Handed {
			t.Error("the first leader reports a hand-over, but it has no predecessor")
		}
		if err := l.E.Transfer(t.Context(), c.Others(l)[0].ID); err != nil {
			t.Fatal(err)
		}
		next := c.Leader()
		if !next.E.Status().Handed {
			t.Error("the second leader does not report the hand-over")
		}
		next.crash()
		if c.Leader(c.Others(next)...).E.Status().Handed {
			t.Error("a leader whose predecessor crashed reports a hand-over")
		}
	})
}

// TestRestartIsNoHandOver: a primary that restarts leaves its view by the same message as in a transfer.
func TestRestartIsNoHandOver(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.Start()
		l := c.Leader()
		l.Write("a")
		all := append(c.Others(l), l)
		for _, n := range all {
			n.crash()
		}
		for _, n := range all {
			n.Start()
		}
		if c.Leader().E.Status().Handed {
			t.Error("a leader whose predecessor crashed reports a hand-over")
		}
	})
}

// TestFollowerReadsRefused: only the leader answers reads.
func TestFollowerReadsRefused(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.Start()
		l := c.Leader()
		for _, n := range c.Others(l) {
			if _, err := n.E.ReadIndex(t.Context()); engine.AsError(err).Code != engine.CodeNotLeader {
				t.Errorf("%s: %v", n.ID, err)
			}
		}
	})
}
