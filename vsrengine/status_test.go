package vsrengine

import (
	"bytes"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// eagerProposer is a replica's log output. When the replica logs that it leads, eagerProposer sends
// a command at once: Status shows the new role by then, and the replica's loop waits for the log.
type eagerProposer struct{ to atomic.Pointer[replica] }

const eagerRef = 1000

func (p *eagerProposer) Write(line []byte) (int, error) {
	if e := p.to.Load(); e != nil && bytes.Contains(line, []byte("replica is leader")) {
		e.Propose([]engine.Proposal{{Kind: engine.KindCommand, Data: []byte("a"), Ref: eagerRef}})
	}
	return len(line), nil
}

func TestNewLeaderAcceptsProposalsWhenItsStatusShowsIt(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		proposers := map[*node]*eagerProposer{}
		for _, n := range c.Nodes {
			proposers[n] = new(eagerProposer)
			n.Config.Logger = slog.New(slog.NewTextHandler(proposers[n], nil))
		}
		first := c.found()
		others := c.Others(first)
		for _, n := range others {
			proposers[n].to.Store(n.E)
		}
		first.crash()
		if err := c.nextLeader(others).Outcome(eagerRef).Err; err != nil {
			t.Fatal(err)
		}
	})
}

// The first primary's log is empty. If it starts late, it must not pass for a leader's log.
func TestFirstPrimaryLeadsOnlyWithAQuorum(t *testing.T) {
	for late := range 3 {
		bubble(t, 3, func(t *testing.T, c *cluster) {
			n := c.Nodes[late]
			others := c.Others(n)
			for _, o := range others {
				o.Start()
			}
			last := c.Leader(others...).Write("a")
			n.Cut()
			n.Start()
			for range 1000 {
				time.Sleep(time.Millisecond)
				if s := n.E.Status(); s.Role == engine.RoleLeader {
					t.Fatalf("%s leads with a log that ends at %d, but %d is committed", n.Config.Self, s.Last, last)
				}
			}
			n.Heal()
			c.Until("the late replica has caught up", func() bool { return n.E.Status().Commit >= last })
		})
	}
}
