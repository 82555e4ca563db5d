package raftengine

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
		l.Write("second") // with it, the replicas store that the first membership is committed
		traced.CheckWrite(l.Write, "AppendEntries")
		traced.CheckRead(func() {
			if _, err := l.E.ReadIndex(t.Context()); err != nil {
				t.Error(err)
			}
		}, "Heartbeat", "Heartbeat OK")
		traced.CheckFailover(func() {
			l.Cut()
			c.Leader(c.Others(l)...).Write("third")
		}, "gives up the leader", "RequestPreVote", "RequestPreVote OK", "syncs its term", "RequestVote", "syncs its vote", "RequestVote OK", "is leader of term", "commits 1 command")
	})
}
