package backup

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/diarchy/diarchy/framework/service"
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
	untried  int

	unloadable   []service.UnloadableBackup // empty unless this node takes the backups
	pruneFailing atomic.Int64               // 0 likewise
}

var (
	takenMetric = prometheus.NewDesc("diarchy_backup_last_success_timestamp_seconds", "When the newest complete backup was taken, as far as this node knows.", nil, nil)
	sizeMetric  = prometheus.NewDesc("diarchy_backup_last_success_size_bytes", "Size of the newest complete backup that this node knows.", nil, nil)
	tookMetric  = prometheus.NewDesc("diarchy_backup_last_success_duration_seconds", "How long this node's last complete backup took.", nil, nil)
	failMetric  = prometheus.NewDesc("diarchy_backup_failures_total", "Scheduled backups of this node that failed or lack a group.", nil, nil)
	pruneMetric = prometheus.NewDesc("diarchy_backup_prune_failures_total", "Scheduled backups of this node after which old backups could not be deleted.", nil, nil)

	pruneFailingMetric = prometheus.NewDesc("diarchy_backup_prune_failing",
		"Scheduled backups in a row after which deleting old ones has failed. 0 unless this node takes the backups.", nil, nil)
	untriedMetric = prometheus.NewDesc("diarchy_backup_untried_total",
		"Scheduled backups of this node with a group that no node has tried to load.", nil, nil)
	unloadableMetric = prometheus.NewDesc("diarchy_backup_unloadable",
		"1 for a group whose scheduled backup could not be loaded, until a later one is.", []string{"group"}, nil)
)

// Describe implements prometheus.Collector.
func (m *Metrics) Describe(c chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{takenMetric, sizeMetric, tookMetric, failMetric, pruneMetric, untriedMetric, unloadableMetric} {
		c <- d
	}
	c <- pruneFailingMetric
}

// Collect implements prometheus.Collector.
func (m *Metrics) Collect(c chan<- prometheus.Metric) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c <- prometheus.MustNewConstMetric(failMetric, prometheus.CounterValue, float64(m.failures))
	c <- prometheus.MustNewConstMetric(pruneMetric, prometheus.CounterValue, float64(m.unpruned))
	c <- prometheus.MustNewConstMetric(pruneFailingMetric, prometheus.GaugeValue, float64(m.pruneFailing.Load()))
	c <- prometheus.MustNewConstMetric(untriedMetric, prometheus.CounterValue, float64(m.untried))
	for _, u := range m.unloadable {
		c <- prometheus.MustNewConstMetric(unloadableMetric, prometheus.GaugeValue, 1, u.Group)
	}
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

func (m *Metrics) notTried() {
	m.mu.Lock()
	m.untried++
	m.mu.Unlock()
}

func (m *Metrics) setUnloadable(groups []service.UnloadableBackup) {
	m.mu.Lock()
	m.unloadable = groups
	m.mu.Unlock()
}
