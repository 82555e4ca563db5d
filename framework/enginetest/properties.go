package enginetest

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// This file checks the five safety properties of the Raft paper, under the names that the
// paper gives them. ElectionSafety and LeaderAppendOnly are checked while a cluster runs, the
// other three when the cluster stops. All five are checked in every test case.

func (c *cluster) violated(property, format string, args ...any) {
	c.mu.Lock()
	c.violations = append(c.violations, property+": "+fmt.Sprintf(format, args...))
	c.mu.Unlock()
}

// watch checks one replica at each status change, and every 20 ms in between.
func (c *cluster) watch(ctx context.Context, id engine.NodeID, g *replica.Group) {
	var led engine.Term
	var last engine.Position
	for {
		changed := g.Changed()
		s := g.EngineStatus()
		if s.Role == engine.RoleLeader {
			c.electionSafety(id, s.Term)
			c.leaderAppendOnly(id, s, &led, &last)
		}
		select {
		case <-changed:
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			return
		}
	}
}

// electionSafety: each term has at most one leader.
func (c *cluster) electionSafety(id engine.NodeID, term engine.Term) {
	c.mu.Lock()
	was, known := c.leaders[term]
	c.leaders[term] = id
	c.mu.Unlock()
	if known && was != id {
		c.violated("ElectionSafety", "term %d was led by %s and by %s", term, was, id)
	}
}

// leaderAppendOnly: a leader's log never gets shorter during its term.
func (c *cluster) leaderAppendOnly(id engine.NodeID, s engine.Status, led *engine.Term, last *engine.Position) {
	if s.Term == *led && s.Last < *last {
		c.violated("LeaderAppendOnly", "%s leads term %d and its log went from %d back to %d", id, s.Term, *last, s.Last)
	}
	*led, *last = s.Term, s.Last
}

// checkProperties checks a cluster in which all replicas have caught up.
func (c *cluster) checkProperties() {
	c.t.Helper()
	c.logMatching()
	c.leaderCompleteness()
	c.equalStates()
}

// stateMachineSafety: all replicas executed the same command under each number.
func (c *cluster) stateMachineSafety() {
	all := map[uint64][32]byte{}
	for _, n := range c.nodes {
		n.ledger.mu.Lock()
		for number, h := range n.ledger.seen {
			if was, ok := all[number]; ok && was != h {
				c.violated("StateMachineSafety", "command %d differs between replicas (%s)", number, n.id)
			}
			all[number] = h
		}
		for _, bad := range n.ledger.bad {
			c.violated("StateMachineSafety", "%s: %s", n.id, bad)
		}
		n.ledger.mu.Unlock()
	}
}

// committed reads all entries that a replica's log still has.
func (c *cluster) committed(n *node) []engine.Entry {
	from := engine.Position(1)
	var all []engine.Entry
	for {
		entries, through, err := n.g.Entries(from, 1<<20)
		var gone *engine.CompactedError
		if errors.As(err, &gone) && gone.Oldest > from {
			from = gone.Oldest
			continue
		}
		if err != nil {
			c.t.Errorf("%s: read log from %d: %v", n.id, from, err)
			return all
		}
		all = append(all, entries...)
		if through < from {
			return all
		}
		from = through + 1
	}
}

// logMatching: entries with the same position and term are equal on all replicas.
func (c *cluster) logMatching() {
	type place struct {
		p engine.Position
		t engine.Term
	}
	seen := map[place]engine.Entry{}
	byPosition := map[engine.Position]engine.Term{}
	for _, n := range c.live() {
		for _, e := range c.committed(n) {
			if t, ok := byPosition[e.Position]; ok && t != e.Term {
				c.violated("LogMatching", "committed position %d is of term %d and of term %d (%s)", e.Position, t, e.Term, n.id)
			}
			byPosition[e.Position] = e.Term
			k := place{e.Position, e.Term}
			if was, ok := seen[k]; ok && (was.Kind != e.Kind || !bytes.Equal(was.Data, e.Data)) {
				c.violated("LogMatching", "position %d of term %d differs between replicas (%s)", e.Position, e.Term, n.id)
			}
			seen[k] = e
		}
	}
}

// leaderCompleteness: the present leader has every command that was acknowledged. The
// check uses the records of all replicas, because the leader may have got a command in a
// snapshot, without executing it.
func (c *cluster) leaderCompleteness() {
	l := c.leader()
	number := l.g.Status().Number
	c.mu.Lock()
	acked := make(map[uint64]string, len(c.acked))
	for k, v := range c.acked {
		acked[k] = v
	}
	c.mu.Unlock()
	all := map[uint64][32]byte{}
	for _, n := range c.nodes {
		n.ledger.mu.Lock()
		for k, v := range n.ledger.seen {
			all[k] = v
		}
		n.ledger.mu.Unlock()
	}
	for k, data := range acked {
		if k > number {
			c.violated("LeaderCompleteness", "command %d was acknowledged, but leader %s has executed only %d", k, l.id, number)
		} else if all[k] != sha256.Sum256([]byte(data)) {
			c.violated("LeaderCompleteness", "command %d was acknowledged, but another command was executed", k)
		}
	}
}

// equalStates: replicas that have executed the same number of commands have equal states.
func (c *cluster) equalStates() {
	c.t.Helper()
	sums := map[uint64]service.Checksum{}
	for _, n := range c.members() {
		ctx, cancel := context.WithTimeout(context.Background(), within)
		s, err := n.g.Checksum(ctx)
		cancel()
		if err != nil {
			c.t.Errorf("%s: checksum: %v", n.id, err)
			continue
		}
		if was, ok := sums[s.Number]; ok && was != s {
			c.violated("StateMachineSafety", "at command %d %s has state %s, but another replica %s", s.Number, n.id, s.SHA256, was.SHA256)
		}
		sums[s.Number] = s
	}
}
