package machine

import (
	"testing"

	"github.com/diarchy/diarchy/clustertest"
)

// TestCluster runs three real nodes in simulated time, on each engine. A command counts once,
// although its reply is lost and the leader crashes.
func TestCluster(t *testing.T) {
	clustertest.Run(t, clustertest.Config{Machine: New}, func(t *testing.T, c *clustertest.Cluster) {
		c.LoseReply()
		if _, err := Add.Call(t.Context(), c.Group(), Order{Item: "apples", Count: 3}); err != nil {
			t.Fatal(err)
		}
		c.Kill(c.Leader())
		if s, err := StockOf.Call(t.Context(), c.Group(), Lookup{Item: "apples"}); s.Count != 3 {
			t.Errorf("stock: %v, %v", s, err)
		}
	})
}
