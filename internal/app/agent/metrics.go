package agent

import (
	"runtime"
	"time"

	"github.com/diarchy/diarchy/internal/app/hmetrics"
	"github.com/diarchy/diarchy/internal/release"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
)

// seriesKept is how long a metric series of HashiCorp's libraries is kept after its last
// value. So the series of removed groups disappear.
const seriesKept = 10 * time.Minute

// newMetrics makes the node's registry of metrics. It also has the metrics of raft and
// memberlist, which report through the global go-metrics. So if a process has several agents, the
// one that started last shows these metrics for all.
func newMetrics() (*prometheus.Registry, error) {
	r := prometheus.NewRegistry()
	r.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	v := release.This()
	build := prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "diarchy_build_info", Help: "Always 1; the labels tell which build of Diarchy the node runs.",
		ConstLabels: prometheus.Labels{"version": v.Version, "commit": v.Commit, "goversion": runtime.Version()},
	})
	build.Set(1)
	sink := hmetrics.New(seriesKept)
	r.MustRegister(build, sink)
	return r, sink.Install()
}
