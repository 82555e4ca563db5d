package raftengine

import (
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit"
	"github.com/prometheus/client_golang/prometheus"
)

func (e *replica) registerMetrics(c *engine.Config) (unregister func(), err error) {
	own := []prometheus.Collector{
		enginekit.Gauge("term", "The newest term this replica knows.", func() float64 { return float64(e.Status().Term) }),
		enginekit.Counter("snapshots_installed_total", "Snapshots of other replicas installed here.", nil, e.installs.Load),
		enginekit.Counter("restarts_total", "Restarts of raft after a snapshot replaced entries that it still remembered.", nil, e.restarts.Load),
		enginekit.Counter("silences_total", "Leaderships given up because entries reached no majority.", nil, e.reach.silences.Load),
		enginekit.Counter("storage_stalls_total", "Storage calls that did not return in time.", nil, e.store.watch.count),
	}
	if _, _, known := e.logWrites(); known {
		own = append(own,
			enginekit.Counter("log_syncs_total", "Fsyncs that made log entries durable.", nil, func() uint64 { _, n, _ := e.logWrites(); return n }),
			enginekit.Counter("log_written_bytes_total", "Bytes written to the log store.", nil, func() uint64 { n, _, _ := e.logWrites(); return n }))
	}
	if e.usesWAL() {
		for name := range e.wal.Values() {
			read := func() uint64 { return e.wal.Values()[name] }
			own = append(own, enginekit.Counter("wal_"+name+"_total", "A counter of the library raft-wal.", nil, read))
		}
	}
	return enginekit.RegisterMetrics(c, "raft", e.Status, own...)
}
