package eras

import (
	"sync"

	"github.com/diarchy/diarchy/internal/node/collectors"
	"github.com/prometheus/client_golang/prometheus"
)

// eraMetrics keeps an engine's metrics back unless its era is the present one. Two engines of one kind
// have metrics of the same names.
type eraMetrics struct {
	under prometheus.Registerer // may be nil

	mu    sync.Mutex
	held  []prometheus.Collector
	shown bool
}

func (m *eraMetrics) registerer() prometheus.Registerer {
	if m.under == nil {
		return nil
	}
	return m
}

// Register implements prometheus.Registerer.
func (m *eraMetrics) Register(c prometheus.Collector) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.shown {
		if err := m.under.Register(c); err != nil {
			return err
		}
	}
	m.held = append(m.held, c)
	return nil
}

// MustRegister implements prometheus.Registerer.
func (m *eraMetrics) MustRegister(cs ...prometheus.Collector) {
	for _, c := range cs {
		if err := m.Register(c); err != nil {
			panic(err)
		}
	}
}

// Unregister implements prometheus.Registerer.
func (m *eraMetrics) Unregister(c prometheus.Collector) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.held = collectors.Delete(m.held, c)
	return m.shown && m.under.Unregister(c)
}

func (m *eraMetrics) show() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.shown = true
	for _, c := range m.held {
		_ = m.under.Register(c) // a metric that cannot be shown must not stop a switch
	}
}

func (m *eraMetrics) hide() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range m.held {
		if m.shown {
			m.under.Unregister(c)
		}
	}
	m.held, m.shown = nil, false
}
