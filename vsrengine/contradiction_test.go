package vsrengine

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// TestReplicaKeepsEntryThatItsGroupHasLost: two replicas commit a command, and the disk of one is put
// back to an older image while the other is down. When the other returns, it stops (D25).
func TestReplicaKeepsEntryThatItsGroupHasLost(t *testing.T) {
	for _, end := range []string{"closed", "killed"} {
		t.Run(end, func(t *testing.T) {
			bubble(t, 3, func(t *testing.T, c *cluster) {
				rolledBack, last := c.startedFollower()
				image := rolledBack.fs.Clone()
				rolledBack.Start()
				rolledBack.Host.UntilThrough(last)
				keeper := c.Leader()
				absent := c.Others(keeper, rolledBack)[0]
				absent.Stop()
				keeper.Write("acknowledged")
				left := keeper.fs
				if end == "killed" {
					time.Sleep(time.Second)
					left = keeper.fs.Clone()
				}
				keeper.Stop()
				keeper.fs = left

				rolledBack.Stop()
				rolledBack.fs = image
				rolledBack.Start()
				absent.Start()
				c.Leader(rolledBack, absent).Write("in its place")
				keeper.Start()
				why := keeper.untilStopped()
				if s := keeper.E.Status(); !engine.IsContradicted(s.Err) || s.Forgot {
					t.Errorf("it stopped with: %s", why)
				}
			})
		})
	}
}
