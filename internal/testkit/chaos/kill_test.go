//go:build unix

package chaos

import (
	"syscall"
	"testing"
)

// TestKilled_extended kills the leader, and later all nodes at once. The nodes must recover by
// themselves from their files, and keep every acknowledged write.
func TestKilled_extended(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		c := startAgents(t, options{engine: engine, gossip: "local", snapshotEntries: 100})
		l := startLoad(t, c.addresses())
		l.more(200)

		leader := c.leader()
		c.kill(leader)
		l.more(100)
		c.start(leader)
		c.settled()
		l.round("the leader was killed")

		l.more(100)
		for _, n := range c.nodes {
			c.signal(n, syscall.SIGKILL)
		}
		for _, n := range c.nodes {
			c.kill(n) // kill returns when the process has ended
		}
		for _, n := range c.nodes {
			c.start(n)
		}
		l.more(100)
		c.conclude(l)
	})
}
