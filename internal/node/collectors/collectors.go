// Package collectors is for registerers that keep a list of their Prometheus collectors.
package collectors

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"
)

// Delete removes a collector from a list. It compares them as a registry does, so their types need not be comparable.
func Delete(list []prometheus.Collector, c prometheus.Collector) []prometheus.Collector {
	return slices.DeleteFunc(list, func(other prometheus.Collector) bool {
		r := prometheus.NewRegistry()
		return r.Register(other) == nil && r.Unregister(c)
	})
}
