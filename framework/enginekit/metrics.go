package enginekit

import (
	"fmt"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/prometheus/client_golang/prometheus"
)

// RegisterMetrics registers the engine's own metrics of a replica. Their names get the prefix diarchy_ and the
// engine's name, and their labels get the group's ID. Without a registerer, RegisterMetrics does nothing. The result
// "unregister" is never nil. The function for the status is not called: the node exports the status of every engine.
func RegisterMetrics(c *engine.Config, engineName string, _ func() engine.Status, own ...prometheus.Collector) (unregister func(), err error) {
	if c.Metrics == nil || len(own) == 0 {
		return func() {}, nil
	}
	labels := prometheus.Labels{"group_id": c.Group.ID.String()} // the node adds the group's name
	reg := prometheus.WrapRegistererWith(labels, prometheus.WrapRegistererWithPrefix("diarchy_"+engineName+"_", c.Metrics))
	m := &metrics{own}
	if err := reg.Register(m); err != nil {
		return func() {}, fmt.Errorf("register metrics of group %s: %w", c.Group.Name, err)
	}
	return func() { reg.Unregister(m) }, nil
}

// Gauge returns a metric that is read at each scrape.
func Gauge(name, help string, read func() float64) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, read)
}

// Counter returns a counter that is read at each scrape. The labels may be nil.
func Counter(name, help string, labels prometheus.Labels, read func() uint64) prometheus.Collector {
	return prometheus.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help, ConstLabels: labels}, func() float64 { return float64(read()) })
}

// metrics is registered as one collector, so that its metrics appear and disappear together.
type metrics struct{ own []prometheus.Collector }

// Describe implements prometheus.Collector.
func (m *metrics) Describe(out chan<- *prometheus.Desc) {
	for _, c := range m.own {
		c.Describe(out)
	}
}

// Collect implements prometheus.Collector.
func (m *metrics) Collect(out chan<- prometheus.Metric) {
	for _, c := range m.own {
		c.Collect(out)
	}
}
