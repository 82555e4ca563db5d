package supervisor

import (
	"sync"

	"github.com/diarchy/diarchy/internal/node/collectors"
	"github.com/prometheus/client_golang/prometheus"
)

// scopedMetrics adds the group's label to all metrics of a replica. It unregisters them
// when the replica ends, so that the group's next replica on this node can register them
// again.
type scopedMetrics struct {
	under prometheus.Registerer
	mu    sync.Mutex
	held  []prometheus.Collector
}

// Register implements prometheus.Registerer.
func (m *scopedMetrics) Register(c prometheus.Collector) error {
	if err := m.under.Register(c); err != nil {
		return err
	}
	m.mu.Lock()
	m.held = append(m.held, c)
	m.mu.Unlock()
	return nil
}

// MustRegister implements prometheus.Registerer.
func (m *scopedMetrics) MustRegister(cs ...prometheus.Collector) {
	for _, c := range cs {
		if err := m.Register(c); err != nil {
			panic(err)
		}
	}
}

// Unregister implements prometheus.Registerer. A collector that stayed in the list would keep its engine in memory after a switch.
func (m *scopedMetrics) Unregister(c prometheus.Collector) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.held = collectors.Delete(m.held, c)
	return m.under.Unregister(c)
}

func (m *scopedMetrics) unregister() {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range m.held {
		m.under.Unregister(c)
	}
	m.held = nil
}
