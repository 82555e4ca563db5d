package replica

import (
	"errors"
	"fmt"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/admission"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/prometheus/client_golang/prometheus"
)

// groupMetrics are the counters and histograms that a replica updates when an event happens.
// Its other metrics (see statusMetrics) are read from its status when the metrics are
// collected.
type groupMetrics struct {
	latency   latencyHistogram
	outcomes  map[engine.Happened]prometheus.Counter
	snapshots prometheus.Counter
	hung      prometheus.Counter
	died      prometheus.Counter
	full      prometheus.Counter
	overQuota prometheus.Counter
	skipped   prometheus.Counter
	syncs     prometheus.Histogram
	// Linearizable reads that this replica has begun as a follower.
	readsServed, readsPassedOn prometheus.Counter
	all                        []prometheus.Collector
}

const proposalsHelp = "Commands proposed here, by outcome."

func newGroupMetrics() *groupMetrics {
	count := func(name, help string, labels prometheus.Labels) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Namespace: "diarchy", Name: name, Help: help, ConstLabels: labels})
	}
	proposals := func(outcome string) prometheus.Counter {
		return count("proposals_total", proposalsHelp, prometheus.Labels{"outcome": outcome})
	}
	losses := func(reason string) prometheus.Counter {
		return count("machine_lost_total", "Machines lost: hung (no answer in time) or died (any other reason).", prometheus.Labels{"reason": reason})
	}
	followerReads := func(outcome string) prometheus.Counter {
		return count("follower_reads_total", "Linearizable reads begun here as a follower: served, or left to the leader after all.", prometheus.Labels{"outcome": outcome})
	}
	m := &groupMetrics{
		readsServed: followerReads("served"), readsPassedOn: followerReads("left_to_leader"),

		latency:   latencyHistogram{desc: prometheus.NewDesc("diarchy_commit_latency_seconds", "Time from a command's proposal on this replica to its result.", nil, nil)},
		outcomes:  map[engine.Happened]prometheus.Counter{engine.No: proposals("did_not_happen"), engine.Maybe: proposals("may_have_happened"), engine.Yes: proposals("result_gone")},
		snapshots: count("snapshots_total", "Snapshots this replica has taken.", nil),
		hung:      losses("hung"),
		died:      losses("died"),
		full:      count("proposals_refused_total", "Commands refused because a queue was full, or too long for their deadline.", nil),
		overQuota: count("quota_refusals_total", "Commands proposed here that the machine refused because of the group's quota.", nil),
		skipped:   count("commands_skipped_total", "Commands proposed here that threw, and that the group has skipped by itself.", nil),
		syncs: prometheus.NewHistogram(prometheus.HistogramOpts{
			Namespace: "diarchy", Name: "log_sync_duration_seconds",
			Help:    "Time that a write of log entries takes until they are durable.",
			Buckets: prometheus.ExponentialBuckets(100e-6, 2, 16),
		}),
	}
	done := prometheus.NewCounterFunc(prometheus.CounterOpts{
		Namespace: "diarchy", Name: "proposals_total", Help: proposalsHelp, ConstLabels: prometheus.Labels{"outcome": "done"},
	}, func() float64 { return float64(m.latency.total()) })
	m.all = []prometheus.Collector{&m.latency, done, m.snapshots, m.hung, m.died, m.full, m.overQuota, m.skipped, m.syncs,
		m.readsServed, m.readsPassedOn, m.outcomes[engine.No], m.outcomes[engine.Maybe], m.outcomes[engine.Yes]}
	return m
}

// addValve adds the metrics of admission control for one kind of request.
func (m *groupMetrics) addValve(kind string, v *admission.Valve) {
	labels := prometheus.Labels{"kind": kind}
	m.all = append(m.all,
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Namespace: "diarchy", Name: "admission_waiting", Help: "Requests that wait until the state machine has time for them.", ConstLabels: labels,
		}, func() float64 { return float64(v.Status().Waiting) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Namespace: "diarchy", Name: "admission_rejected_total", Help: "Requests rejected because the state machine could not have executed them in time.", ConstLabels: labels,
		}, func() float64 { return float64(v.Status().Rejected) }))
}

// lost counts a machine that was lost or could not be started.
func (m *groupMetrics) lost(err error) {
	if errors.Is(err, fsm.ErrHung) {
		m.hung.Inc()
		return
	}
	m.died.Inc()
}

// CountFailure counts a command whose answer is an error. The applier counts the other commands, in "latency".
func (m *groupMetrics) CountFailure(err error) { m.outcomes[engine.HappenedOf(err)].Inc() }

// statusMetrics are read from the replica's status when the metrics are collected.
type statusMetrics struct {
	g      *Group
	gauges []statusGauge
}

type statusGauge struct {
	desc *prometheus.Desc
	read func(*service.ReplicaStatus) float64
}

func newStatusMetrics(g *Group) *statusMetrics {
	m := &statusMetrics{g: g}
	gauge := func(name, help string, read func(*service.ReplicaStatus) float64) {
		m.gauges = append(m.gauges, statusGauge{prometheus.NewDesc("diarchy_"+name, help, nil, nil), read})
	}
	gauge("applied_number", "Number of the newest command executed here.", func(s *service.ReplicaStatus) float64 { return float64(s.Number) })
	gauge("apply_backlog_entries", "Committed positions not executed yet.", func(s *service.ReplicaStatus) float64 { return float64(s.Machine.Backlog) })
	gauge("is_leader", "1 on the leader.", func(s *service.ReplicaStatus) float64 { return oneIf(s.Role == engine.RoleLeader.String()) })
	gauge("machine_running", "1 while the machine executes commands.", func(s *service.ReplicaStatus) float64 {
		return oneIf(s.Machine.State == life.Running.String())
	})
	gauge("machine_halted", "1 while the machine is halted before a command that crashes it.", func(s *service.ReplicaStatus) float64 {
		return oneIf(s.Machine.State == life.Halted.String())
	})
	gauge("quarantined", "1 while this replica is quarantined: its results, state or file are faulty.", func(s *service.ReplicaStatus) float64 {
		return oneIf(s.Digests != nil && s.Digests.Quarantined(s.Node))
	})
	gauge("replicas_disputed", "Replicas whose machines differ, while none has a majority.", func(s *service.ReplicaStatus) float64 { return float64(s.Digests.Disputed()) })
	addStateGauges(gauge)
	gauge("machine_busy_seconds", "Duration of the current call into the machine.", func(*service.ReplicaStatus) float64 { return g.a.handle.BusyFor().Seconds() })
	gauge("snapshots_failing", "1 while the machine cannot write its state.", func(s *service.ReplicaStatus) float64 { return oneIf(s.Machine.SnapshotFailure != nil) })
	gauge("timers_failing", "Timers whose last attempt has failed.", func(s *service.ReplicaStatus) float64 {
		return float64(s.Machine.Timers.Failing)
	})
	gauge("timers_lag_seconds", "For how long the earliest timer has been overdue.", func(s *service.ReplicaStatus) float64 {
		return s.Machine.Timers.Lag.Seconds()
	})
	gauge("entries_since_snapshot", "Entries of the log that no snapshot covers.", func(s *service.ReplicaStatus) float64 { return float64(s.Between(s.Snapshot, s.Last)) })
	gauge("state_bytes", "Size of the state, as the machine counts it; 0 if it does not.", func(s *service.ReplicaStatus) float64 { return float64(s.Usage.Size) })
	gauge("idempotency_keys", "Idempotency keys that the group holds.", func(s *service.ReplicaStatus) float64 { return float64(s.Usage.Keys) })
	gauge("idempotency_keys_used_ratio", "The most that a caller has used of its share of the keys. At 1, its new keys are rejected.", func(s *service.ReplicaStatus) float64 { return float64(s.Usage.KeysPercent) / 100 })
	gauge("quota_bytes", "The group's limit on diarchy_state_bytes; 0 for none.", func(s *service.ReplicaStatus) float64 { return float64(s.Usage.Quota) })
	gauge("group_no_room", "1 on a leader that takes only commands that free memory or disk.", func(*service.ReplicaStatus) float64 { return oneIf(g.leaderLoop.noRoom() != "") })
	gauge("overloaded", "1 while this replica keeps rejecting or delaying requests because its state machine is too slow.", func(s *service.ReplicaStatus) float64 {
		return oneIf(s.Overload != service.Overload{})
	})
	gauge("proposals_waiting", "Commands proposed here that have no result yet.", func(*service.ReplicaStatus) float64 { return float64(g.a.pending.Len()) })
	return m
}

// Describe implements prometheus.Collector.
func (m *statusMetrics) Describe(out chan<- *prometheus.Desc) {
	for _, x := range m.gauges {
		out <- x.desc
	}
}

// Collect implements prometheus.Collector.
func (m *statusMetrics) Collect(out chan<- prometheus.Metric) {
	s := m.g.Status()
	for _, x := range m.gauges {
		out <- prometheus.MustNewConstMetric(x.desc, prometheus.GaugeValue, x.read(&s))
	}
}

func oneIf(condition bool) float64 {
	if condition {
		return 1
	}
	return 0
}

// registerMetrics registers the metrics and returns the function that unregisters
// them.
func (g *Group) registerMetrics() (func(), error) {
	if g.cfg.Metrics == nil {
		return func() {}, nil
	}
	g.a.metrics.all = append(g.a.metrics.all, newStatusMetrics(g), consumerMetrics{g})
	g.a.metrics.addValve("command", &g.a.valves.commands.Valve)
	g.a.metrics.addValve("query", &g.a.valves.queries.Valve)
	r := g.cfg.Metrics
	var errs []error
	for _, c := range g.a.metrics.all {
		errs = append(errs, r.Register(c))
	}
	undo := func() {
		for _, c := range g.a.metrics.all {
			r.Unregister(c)
		}
	}
	if err := errors.Join(errs...); err != nil {
		undo()
		return nil, fmt.Errorf("metrics: %w", err)
	}
	return undo, nil
}

// addStateGauges adds the metrics of the checks.
func addStateGauges(gauge func(name, help string, read func(*service.ReplicaStatus) float64)) {
	ofVerdict := func(name, help string, read func(*service.StateVerdict, service.StateStanding) float64) {
		gauge(name, help, func(s *service.ReplicaStatus) float64 {
			if s.Digests == nil {
				return 0
			}
			return read(&s.Digests.States, s.Digests.States.Standing(s.Node))
		})
	}
	seconds := func(t time.Time) float64 { return float64(max(t.Unix(), 0)) }
	ofVerdict("states_agreed_timestamp_seconds", "When the replicas' whole states last agreed; 0 if they were never compared.",
		func(v *service.StateVerdict, _ service.StateStanding) float64 { return seconds(v.Agreed.Time) })
	ofVerdict("state_checks_missed", "Checks of the states in a row that were not completed.",
		func(v *service.StateVerdict, _ service.StateStanding) float64 { return float64(v.Misses) })
	ofVerdict("state_differs", "1 while this replica's whole state is known to differ from others'.",
		func(_ *service.StateVerdict, own service.StateStanding) float64 { return oneIf(own.Differs) })
	ofVerdict("state_file_damaged", "1 while the machine's file has not passed its last check.",
		func(_ *service.StateVerdict, own service.StateStanding) float64 { return oneIf(own.Damaged) })
	ofVerdict("state_mended_timestamp_seconds", "When this replica was last rebuilt after a check had quarantined it; 0 for never.",
		func(_ *service.StateVerdict, own service.StateStanding) float64 { return seconds(own.MendedAt) })
}
