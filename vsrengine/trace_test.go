package vsrengine

import (
	"testing"

	"github.com/diarchy/diarchy/internal/testkit/enginerig"
)

func TestTraceShowsAWriteAReadAndAFailover(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		traced := enginerig.Trace(t, &c.Nodes[0].Config, &c.Nodes[1].Config, &c.Nodes[2].Config)
		c.Start()
		l := c.Leader()
		l.Write("first")
		traced.CheckWrite(l.Write, "Prepare")
		traced.CheckRead(func() {
			if _, err := l.E.ReadIndex(t.Context()); err != nil {
				t.Error(err)
			}
		}, "Commit", "CommitOK")
		traced.CheckFailover(func() {
			l.Cut()
			c.Leader(c.Others(l)...).Write("second")
		}, "suspects the primary", "StartViewChange", "syncs its view", "DoViewChange", "is primary of view", "Prepare", "commits 1 command")
	})
}
