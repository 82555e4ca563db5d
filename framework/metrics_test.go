package framework

import (
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/prometheus/client_golang/prometheus"
)

// TestMetricsOfGroupsWithOneName: a destroyed group and a new group with the same name can run
// side by side for a while. Two series with the same labels would make the whole page of metrics
// fail. So the node must report only one of the two groups.
func TestMetricsOfGroupsWithOneName(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		n := loneNode(t, dir, map[string]*failingEngine{"raft": newFailingEngine()})
		defer closeNode(t, n)
		for i, name := range []string{"orders", "orders", "users"} {
			g := service.GroupInfo{GroupSpec: service.GroupSpec{Name: name}, ID: engine.UUID{byte(i + 1)}}
			startReplica(n, datadir.Record{Group: g})
		}
		families, err := n.cfg.Metrics.(*prometheus.Registry).Gather()
		if err != nil {
			t.Fatal(err)
		}
		series := 0
		for _, f := range families {
			if f.GetName() == "diarchy_replica_running" {
				series = len(f.GetMetric())
			}
		}
		if series != 2 {
			t.Errorf("got %d series, want one for each name", series)
		}
	})
}
