package supervisor

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

func TestMetricsOfAClosedEngineAreReleased(t *testing.T) {
	m := &scopedMetrics{under: prometheus.NewRegistry()}
	ofReplica, ofEngine := prometheus.NewGauge(prometheus.GaugeOpts{Name: "replica"}), prometheus.NewGauge(prometheus.GaugeOpts{Name: "engine"})
	m.MustRegister(ofReplica, ofEngine)
	if !m.Unregister(ofEngine) || len(m.held) != 1 || m.held[0] != ofReplica {
		t.Errorf("%d collectors are held, want only the replica's", len(m.held))
	}
}
