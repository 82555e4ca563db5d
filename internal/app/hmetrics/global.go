package hmetrics

import (
	"errors"

	armon "github.com/armon/go-metrics"
	"github.com/hashicorp/go-metrics"
)

// Install makes s the sink of the whole process.
//
// There are two global sinks, because go-metrics has two module paths. raft v1.7 and memberlist v0.6 report to
// armon/go-metrics. Later versions, and these with the build tag hashicorpmetrics, report to hashicorp/go-metrics.
// The package go-metrics/compat would choose between them, but a program's module may select a version without it.
func (s *Sink) Install() error {
	c := metrics.DefaultConfig("")
	c.EnableHostname, c.EnableRuntimeMetrics = false, false
	_, err := metrics.NewGlobal(c, s)

	a := armon.DefaultConfig("")
	a.EnableHostname, a.EnableRuntimeMetrics = false, false
	_, armonErr := armon.NewGlobal(a, armonSink{s})
	return errors.Join(err, armonErr)
}

// armonSink is a Sink for armon/go-metrics, which has its own type for labels.
type armonSink struct{ *Sink }

func (s armonSink) SetGaugeWithLabels(words []string, v float32, labels []armon.Label) {
	s.record(kindGauge, words, v, fromArmon(labels))
}

func (s armonSink) IncrCounterWithLabels(words []string, v float32, labels []armon.Label) {
	s.record(kindCounter, words, v, fromArmon(labels))
}

func (s armonSink) AddSampleWithLabels(words []string, v float32, labels []armon.Label) {
	s.record(kindSummary, words, v, fromArmon(labels))
}

func fromArmon(labels []armon.Label) []metrics.Label {
	out := make([]metrics.Label, len(labels))
	for i, l := range labels {
		out[i] = metrics.Label(l)
	}
	return out
}
