package replica

import (
	"github.com/diarchy/diarchy/framework/service"
	"github.com/prometheus/client_golang/prometheus"
)

// consumerMetrics has a series for each consumer. Only the leader reports them, because a follower may be far behind.
type consumerMetrics struct{ g *Group }

func consumerDesc(name, help string) *prometheus.Desc {
	return prometheus.NewDesc(name, help, []string{"consumer"}, nil)
}

var consumerGauges = map[*prometheus.Desc]func(*service.ConsumerStatus) float64{
	consumerDesc("diarchy_consumer_backlog_events", "Events that the consumer has not acknowledged."): func(c *service.ConsumerStatus) float64 {
		return float64(c.Events)
	},
	consumerDesc("diarchy_consumer_backlog_bytes", "Size of the events that the consumer has not acknowledged."): func(c *service.ConsumerStatus) float64 {
		return float64(c.Bytes)
	},
	consumerDesc("diarchy_consumer_backlog_age_seconds", "Age of the oldest event that the consumer has not acknowledged."): func(c *service.ConsumerStatus) float64 {
		return c.Age.Seconds()
	},
	consumerDesc("diarchy_consumer_rewound", "1 while a restore, revert or recovery has stopped the consumer."): func(c *service.ConsumerStatus) float64 {
		return oneIf(c.Rewound)
	},
}

var backlogUsed = prometheus.NewDesc("diarchy_backlog_used_ratio", "How much of limits.backlog_bytes the consumers use. At 1, commands are rejected.", nil, nil)

// Describe implements prometheus.Collector.
func (m consumerMetrics) Describe(out chan<- *prometheus.Desc) {
	out <- backlogUsed
	for desc := range consumerGauges {
		out <- desc
	}
}

// Collect implements prometheus.Collector.
func (m consumerMetrics) Collect(out chan<- prometheus.Metric) {
	_, l := m.g.leaderLoop.current()
	if l == nil {
		return
	}
	bytes := 0
	for _, c := range m.g.Consumers().status(l) {
		bytes += c.Bytes
		for desc, read := range consumerGauges {
			out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, read(&c), c.Name)
		}
	}
	out <- prometheus.MustNewConstMetric(backlogUsed, prometheus.GaugeValue, float64(bytes)/float64(l.limits.Load().BacklogMax()))
}
