//go:build unix

package chaos

import (
	"fmt"
	"syscall"
	"testing"
	"time"
)

// TestStopped_extended stops the leader's process for a while, and then a follower's, as if their
// virtual machines were paused. Each process continues without knowing that time has
// passed.
func TestStopped_extended(t *testing.T) {
	onVSRFirst(t, func(t *testing.T, engine string) {
		c := startAgents(t, options{engine: engine, gossip: "local", snapshotEntries: 1000, builtin: true})
		l := startLoad(t, c.addresses())
		l.more(100)
		pause := either(3*time.Second, 10*time.Second)
		for i := range rounds(2, 6) {
			victim, role := c.leader(), "leader"
			if i%2 == 1 {
				victim, role = c.others(victim)[0], "follower"
			}
			before := l.count.Load()
			began := time.Now()
			c.signal(victim, syscall.SIGSTOP)
			time.Sleep(pause) // the process stays stopped during this pause
			during := l.count.Load() - before
			c.signal(victim, syscall.SIGCONT)
			l.more(100)
			c.settled()
			what := fmt.Sprintf("%s (the %s) was stopped for %s", victim.name, role, pause)
			if during == 0 && pause >= 10*time.Second {
				t.Errorf("%s: nothing was answered meanwhile", what)
			}
			l.round(what)
			t.Logf("%s: %d answers meanwhile; all are back %s after it began", what, during, time.Since(began).Round(time.Millisecond))
		}
		c.conclude(l)
	})
}
