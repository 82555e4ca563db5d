package discovery

import (
	"fmt"

	"github.com/prometheus/client_golang/prometheus"
)

// Reasons for refusing gossip: label values of diarchy_gossip_refused_total.
const (
	refusedMalformed   = "malformed"   // metadata or a message that cannot be decoded
	refusedCluster     = "cluster"     // a node or message of another cluster
	refusedName        = "name"        // a second node with the same name
	refusedID          = "id"          // a second node with the same id
	refusedRelease     = "release"     // a node whose release is too old
	refusedKey         = "key"         // not encrypted with one of our keys
	refusedLabel       = "label"       // another label
	refusedConnections = "connections" // too many open connections
)

var refusedReasons = []string{refusedMalformed, refusedCluster, refusedName, refusedID, refusedRelease, refusedKey, refusedLabel, refusedConnections}

// metrics are the pool's own metrics. memberlist writes its metrics to go-metrics, which
// package member connects to Prometheus.
type metrics struct {
	members  *prometheus.GaugeVec
	joins    prometheus.Counter
	failures prometheus.Counter
	changes  *prometheus.CounterVec
	refused  map[string]prometheus.Counter

	registerer prometheus.Registerer
	registered []prometheus.Collector
}

func newMetrics(r prometheus.Registerer) (*metrics, error) {
	m := &metrics{
		members: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "diarchy_gossip_members", Help: "Members of the gossip pool as this node sees them, itself included."}, []string{"status"}),
		joins: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "diarchy_gossip_joins_total", Help: "Successful exchanges with a join address."}),
		failures: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "diarchy_gossip_join_failures_total", Help: "Failed attempts to use a join address or join source."}),
		changes: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "diarchy_gossip_member_changes_total", Help: "Changes of members' status, by new status."}, []string{"to"}),
		refused: map[string]prometheus.Counter{},
	}
	refused := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "diarchy_gossip_refused_total", Help: "Nodes, messages and connections refused by gossip, by reason."}, []string{"reason"})
	for _, reason := range refusedReasons {
		m.refused[reason] = refused.WithLabelValues(reason)
	}
	if r == nil {
		return m, nil
	}
	m.registerer = r
	for _, c := range []prometheus.Collector{m.members, m.joins, m.failures, m.changes, refused} {
		if err := r.Register(c); err != nil {
			m.unregister()
			return nil, fmt.Errorf("register gossip metrics (each pool needs its own registerer, or one wrapped with a distinct label): %w", err)
		}
		m.registered = append(m.registered, c)
	}
	return m, nil
}

// unregister frees the names, so that another pool can use the registerer.
func (m *metrics) unregister() {
	for _, c := range m.registered {
		m.registerer.Unregister(c)
	}
}
