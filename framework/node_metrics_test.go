package framework

import (
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/prometheus/client_golang/prometheus"
)

// TestMetricsOfGroupsWithOneName: a destroyed group and a new group with the same name can run
// side by side for a while. Two series with the same labels would make the whole page of metrics
// fail. So the node must report only one of the two groups.
func TestMetricsOfGroupsWithOneName(t *testing.T) {
	n := unopenedNode(t)
	for i, name := range []string{"orders", "orders", "users"} {
		g := service.GroupInfo{GroupSpec: service.GroupSpec{Name: name}, ID: engine.UUID{byte(i + 1)}}
		n.replicas.put(n.replicas.newReplica(datadir.Record{Group: g}))
	}
	r := prometheus.NewRegistry()
	r.MustRegister(newNodeMetrics(n.replicas, n.survey, newProblemWatch(n.problemsToExport)))
	families, err := r.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() == "diarchy_replica_running" && len(f.GetMetric()) != 2 {
			t.Errorf("got %v, want one series for each name", f)
		}
	}
}

func TestMetricsOfAClosedEngineAreReleased(t *testing.T) {
	m := &scopedMetrics{under: prometheus.NewRegistry()}
	ofReplica, ofEngine := prometheus.NewGauge(prometheus.GaugeOpts{Name: "replica"}), prometheus.NewGauge(prometheus.GaugeOpts{Name: "engine"})
	m.MustRegister(ofReplica, ofEngine)
	if !m.Unregister(ofEngine) || len(m.held) != 1 || m.held[0] != ofReplica {
		t.Errorf("%d collectors are held, want only the replica's", len(m.held))
	}
}
