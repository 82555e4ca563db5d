package raftengine

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/system/race"
)

func TestProposeRefusals(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory()
		for _, n := range c.Nodes {
			n.Config.EntryBytesMax, n.Config.QueueMax, n.Config.QueueBytesMax = 100, 10, 500
		}
		c.Start()
		l := c.Leader()
		f := c.Others(l)[0]
		o := f.Outcome(f.Send("x")[0])
		if !errors.Is(o.Err, engine.ErrNotLeader) || engine.AsError(o.Err).Leader != l.ID {
			t.Errorf("on a follower: %v, leader %q", o.Err, engine.AsError(o.Err).Leader)
		}
		if o := l.Outcome(l.Send(string(make([]byte, 101)))[0]); !errors.Is(o.Err, engine.ErrTooLarge) {
			t.Errorf("too large: %v", o.Err)
		}
		c.Ref++
		l.E.Propose([]engine.Proposal{{Kind: 9, Ref: c.Ref}})
		if o := l.Outcome(c.Ref); !errors.Is(o.Err, engine.ErrInvalid) {
			t.Errorf("unknown kind: %v", o.Err)
		}
		l.Cut()
		refs := l.Send(numbered("x", 15)...)
		for i, ref := range refs[10:] {
			if o := l.Outcome(ref); !errors.Is(o.Err, engine.ErrBusy) {
				t.Errorf("proposal %d of 15 with room for 10: %v", 10+i, o.Err)
			}
		}
		for _, ref := range refs[:10] {
			l.Outcome(ref)
		}
		l.Heal()
		l = c.Leader()
		// Answered proposals no longer count toward the inbox's two limits, the number and the
		// bytes.
		l.Write(numbered("y", 10)...)
		l.Cut()
		hundred := string(make([]byte, 100))
		refs = l.Send(hundred, hundred, hundred, hundred, hundred[:90], hundred, "small")
		for _, ref := range refs[5:] {
			if o := l.Outcome(ref); !errors.Is(o.Err, engine.ErrBusy) {
				t.Errorf("proposals beyond the byte limit, and a small one after them: %v", o.Err)
			}
		}
	})
}

// Leaders are cut off, delayed by their disks, asked to transfer leadership and restarted,
// while proposals go to all replicas. Each proposal must have exactly one outcome (the recorder
// checks that there is no second outcome). A proposal that was reported as committed must be in
// the log. A proposal that was reported as "did not happen" must be in no replica's log.
func TestOutcomesMatchTheLog_extended(t *testing.T) {
	for seed := range uint64(6 / race.Fewer) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			bubble(t, 3, func(t *testing.T, c *cluster) {
				c.inMemory().Start()
				rng := rand.New(rand.NewPCG(seed, 1))
				c.Leader()
				sent := map[uint64]*node{}
				for range 60 {
					disturb(c, rng)
					for range 20 {
						n := c.Nodes[rng.IntN(len(c.Nodes))]
						var batch []string
						for range 1 + rng.IntN(30) {
							batch = append(batch, fmt.Sprint(c.Ref+1+uint64(len(batch))))
						}
						for _, ref := range n.Send(batch...) {
							sent[ref] = n
						}
						time.Sleep(time.Duration(rng.IntN(20)) * time.Millisecond)
					}
				}
				for _, n := range c.Nodes {
					n.Heal()
				}
				last := c.Leader().Write("the end")
				for _, n := range c.Nodes {
					n.Host.UntilThrough(last)
				}
				checkOutcomes(t, c, sent)
			})
		})
	}
}

// disturb causes one of the events that can end a leadership.
func disturb(c *cluster, rng *rand.Rand) {
	n := c.Nodes[rng.IntN(len(c.Nodes))]
	switch rng.IntN(6) {
	case 0:
		n.Cut()
	case 1, 2:
		for _, o := range c.Nodes {
			o.Heal()
		}
	case 3:
		ctx := n.ctx(2 * time.Second)
		go func() { _ = n.E.Transfer(ctx, "") }() // the transfer may fail; only the proposals' outcomes matter
	case 4:
		release := n.disk.hang()
		time.AfterFunc(time.Duration(rng.IntN(6))*time.Second, release)
		time.Sleep(6 * time.Second)
	case 5:
		time.Sleep(3 * time.Second)
	}
}

func checkOutcomes(t *testing.T, c *cluster, sent map[uint64]*node) {
	t.Helper()
	log := c.Nodes[0].Host.Data()
	for _, n := range c.Nodes[1:] {
		if !slices.Equal(log, n.Host.Data()) {
			t.Fatalf("%s and %s received different entries", n.ID, c.Nodes[0].ID)
		}
	}
	at := map[string]engine.Position{}
	for _, e := range c.Nodes[0].Host.Told().Entries {
		if at[string(e.Data)] != 0 {
			t.Errorf("%s is in the log twice", e.Data)
		}
		at[string(e.Data)] = e.Position
	}
	var count [3]int
	for ref, n := range sent {
		o := n.Outcome(ref)
		where := at[fmt.Sprint(ref)]
		switch {
		case o.Err == nil && where != o.Position:
			t.Errorf("proposal %d: committed at %d, but is at %d", ref, o.Position, where)
		case o.Err != nil && engine.HappenedOf(o.Err) == engine.No && where != 0:
			t.Errorf("proposal %d: did not happen (%v), but is at %d", ref, o.Err, where)
		}
		if o.Err == nil {
			count[2]++
		} else {
			count[engine.HappenedOf(o.Err)]++
		}
	}
	t.Logf("%d did not happen, %d may have, %d committed", count[0], count[1], count[2])
	if count[0] == 0 || count[2] == 0 {
		t.Error("the run proves nothing: all outcomes are of one kind")
	}
}

// Status tells whether the previous leader transferred leadership or failed.
func TestStatusTellsWhetherLeadershipWasTransferred(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		l := c.Leader()
		if l.E.Status().Handed {
			t.Error("the first leader reports a transfer of leadership")
		}
		if err := l.E.Transfer(l.ctx(within), c.Others(l)[0].ID); err != nil {
			t.Fatal(err)
		}
		next := c.Leader()
		if !next.E.Status().Handed {
			t.Error("the new leader does not report the transfer")
		}
		next.Stop()
		if c.Leader(c.Others(next)...).E.Status().Handed {
			t.Error("a leader elected after a failure reports a transfer")
		}
	})
}

func TestTransferLosesNothing(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		for range 5 {
			l := c.Leader()
			to := c.Others(l)[0]
			refs := l.Send(numbered("x", 100)...)
			if err := l.E.Transfer(l.ctx(within), to.ID); err != nil {
				t.Fatal(err)
			}
			for _, ref := range refs {
				if o := l.Outcome(ref); o.Err != nil && !errors.Is(o.Err, engine.ErrNotLeader) {
					t.Errorf("a proposal before the transfer: %v", o.Err)
				}
			}
			if got := c.Leader(); got != to {
				t.Errorf("%s leads, not %s", got.ID, to.ID)
			}
		}
	})
}

// After a failed transfer, the leader keeps working and no proposal is stuck.
func TestTransferThatFails(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		l := c.Leader()
		to := c.Others(l)[0]
		to.Cut()
		l.Write("before") // the replica that was cut off lacks this entry
		done := make(chan error, 1)
		go func() { done <- l.E.Transfer(l.ctx(within), to.ID) }()
		time.Sleep(50 * time.Millisecond)
		refs := l.Send("during")
		if err := <-done; !errors.Is(err, engine.ErrDeadline) {
			t.Errorf("the transfer: %v", err)
		}
		if o := l.Outcome(refs[0]); o.Err != nil {
			t.Errorf("a proposal during the transfer: %v", o.Err)
		}
		l.Write("after")
		if s := l.E.Status(); s.Role != engine.RoleLeader {
			t.Errorf("afterwards it is %v", s.Role)
		}
	})
}

func TestTransferRefusals(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		l := c.Leader()
		f := c.Others(l)[0]
		if err := f.E.Transfer(f.ctx(within), ""); !errors.Is(err, engine.ErrNotLeader) {
			t.Errorf("from a follower: %v", err)
		}
		for _, to := range []engine.NodeID{l.ID, "stranger"} {
			if err := l.E.Transfer(l.ctx(within), to); !errors.Is(err, engine.ErrInvalid) {
				t.Errorf("to %s: %v", to, err)
			}
		}
		l.Write("goes on")
	})
}
