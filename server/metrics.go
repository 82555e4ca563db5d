package server

import (
	"github.com/diarchy/diarchy/server/internal/budget"
	"github.com/prometheus/client_golang/prometheus"
)

// metrics are the server's own metrics. They also work if Config.Metrics is nil.
type metrics struct {
	requests *prometheus.CounterVec
	refused  prometheus.Counter
	refusals *prometheus.CounterVec
	calls    *prometheus.CounterVec
	streams  prometheus.Gauge
	cut      prometheus.Counter
	panics   prometheus.Counter
	waits    prometheus.Counter
}

func newMetrics(r prometheus.Registerer, p pools) (*metrics, error) {
	m := &metrics{
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "diarchy_client_requests_total", Help: "Requests at the client port by route and HTTP status.",
		}, []string{"route", "status"}),
		refused: counter("diarchy_client_connections_refused_total", "Connections closed because the limit of open connections was reached."),
		refusals: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "diarchy_client_refusals_total", Help: "Requests, commands, queries and connections that were turned away for a right or a limit, by reason.",
		}, []string{"reason"}),
		calls: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "diarchy_client_stream_calls_total", Help: "Calls on the data path by kind.",
		}, []string{"kind"}),
		streams: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "diarchy_client_streams", Help: "Open data path streams.",
		}),
		cut:    counter("diarchy_client_slow_total", "Clients disconnected because they did not read their answers."),
		waits:  counter("diarchy_client_budget_waits_total", "Times that a request had to wait for room in the budget of memory."),
		panics: counter("diarchy_client_panics_total", "Requests that failed with a panic in the server."),
	}
	if r == nil {
		return m, nil
	}
	all := []prometheus.Collector{m.requests, m.refused, m.refusals, m.calls, m.streams, m.cut, m.panics, m.waits}
	for name, pool := range map[string]*budget.Pool{"open": p.open, "waiting": p.waiting, "upkeep": p.upkeep, "requests": p.requests, "answers": p.answers, "spare": p.spare} {
		all = append(all, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "diarchy_client_budget_used_ratio", Help: "How much of each part of the budget of memory is in use.", ConstLabels: prometheus.Labels{"part": name},
		}, pool.Used))
	}
	for _, c := range all {
		if err := r.Register(c); err != nil {
			return nil, err
		}
	}
	return m, nil
}

func counter(name, help string) prometheus.Counter {
	return prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
}
