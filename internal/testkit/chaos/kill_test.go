//go:build unix

package chaos

import (
	"fmt"
	"syscall"
	"testing"
	"time"
)

// TestKilledOneByOne kills the leader or a follower at random moments and starts it again.
// Sometimes it kills the next node before the previous one has caught up.
func TestKilledOneByOne(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		c := startAgents(t, options{engine: engine, gossip: "local", snapshotEntries: 1000})
		l := startLoad(t, c.addresses())
		rng := newRand(t)
		l.more(100)
		times := rounds(engine, 5, 200)
		for i := range times {
			victim, role := c.leader(), "leader"
			if rng.IntN(2) == 0 {
				victim, role = c.others(victim)[rng.IntN(size-1)], "follower"
			}
			l.more(rng.Int64N(100))
			c.kill(victim)
			gap := l.more(20)
			l.more(rng.Int64N(200))
			c.start(victim)
			began := time.Now()
			if i == times-1 || rng.IntN(3) > 0 {
				c.settled()
			}
			what := fmt.Sprintf("kill %d (%s, the %s)", i+1, victim.name, role)
			l.round(what)
			t.Logf("%s: the next answer after %s; back after %s", what, gap.Round(time.Millisecond), time.Since(began).Round(time.Millisecond))
		}
		c.conclude(l)
	})
}

// TestAllKilledAtOnce: the nodes must recover by themselves and keep every acknowledged
// write.
func TestAllKilledAtOnce(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		c := startAgents(t, options{engine: engine, gossip: "local", snapshotEntries: 1000, builtin: true})
		l := startLoad(t, c.addresses())
		rng := newRand(t)
		for i := range rounds(engine, 2, 20) {
			l.more(100 + rng.Int64N(300))
			for _, n := range c.nodes {
				_ = c.of[n].process.Signal(syscall.SIGKILL)
			}
			for _, n := range c.nodes {
				c.kill(n) // kill returns when the process has ended
			}
			for _, k := range rng.Perm(size) {
				c.start(c.nodes[k])
			}
			gap := l.more(1)
			c.settled()
			what := fmt.Sprintf("all killed for the %d. time", i+1)
			l.round(what)
			t.Logf("%s: the next answer %s after they were started", what, gap.Round(time.Millisecond))
		}
		c.conclude(l)
	})
}
