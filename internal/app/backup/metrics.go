package backup

import (
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Metrics describes the scheduled backups for Prometheus. Each node reports the newest
// backup that it knows. Only the node that takes the backups (see Schedule) learns of new ones,
// so alerts must use the maximum of all nodes.
type Metrics struct {
	mu       sync.Mutex
	last     File // zero: not known
	took     time.Duration
	failures int
	unpruned int
}

var (
	takenMetric = prometheus.NewDesc("diarchy_backup_last_success_timestamp_seconds", "When the newest complete backup was taken, as far as this node knows.", nil, nil)
	sizeMetric  = prometheus.NewDesc("diarchy_backup_last_success_size_bytes", "Size of the newest complete backup that this node knows.", nil, nil)
	tookMetric  = prometheus.NewDesc("diarchy_backup_last_success_duration_seconds", "How long this node's last complete backup took.", nil, nil)
	failMetric  = prometheus.NewDesc("diarchy_backup_failures_total", "Scheduled backups of this node that failed or lack a group.", nil, nil)
	pruneMetric = prometheus.NewDesc("diarchy_backup_prune_failures_total", "Scheduled backups of this node after which old backups could not be deleted.", nil, nil)
)

// Describe implements prometheus.Collector.
func (m *Metrics) Describe(c chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{takenMetric, sizeMetric, tookMetric, failMetric, pruneMetric} {
		c <- d
	}
}

// Collect implements prometheus.Collector.
func (m *Metrics) Collect(c chan<- prometheus.Metric) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c <- prometheus.MustNewConstMetric(failMetric, prometheus.CounterValue, float64(m.failures))
	c <- prometheus.MustNewConstMetric(pruneMetric, prometheus.CounterValue, float64(m.unpruned))
	if !m.last.Taken.IsZero() { // a time of 0 would look like a very old backup
		c <- prometheus.MustNewConstMetric(takenMetric, prometheus.GaugeValue, float64(m.last.Taken.Unix()))
		c <- prometheus.MustNewConstMetric(sizeMetric, prometheus.GaugeValue, float64(m.last.Size))
	}
	if m.took > 0 {
		c <- prometheus.MustNewConstMetric(tookMetric, prometheus.GaugeValue, m.took.Seconds())
	}
}

func (m *Metrics) found(f File) {
	m.mu.Lock()
	m.last = f
	m.mu.Unlock()
}

func (m *Metrics) saved(f File, took time.Duration) {
	m.mu.Lock()
	m.last, m.took = f, took
	m.mu.Unlock()
}

func (m *Metrics) failed() {
	m.mu.Lock()
	m.failures++
	m.mu.Unlock()
}

func (m *Metrics) pruneFailed() {
	m.mu.Lock()
	m.unpruned++
	m.mu.Unlock()
}
