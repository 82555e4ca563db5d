// Package hmetrics passes the metrics of the HashiCorp modules, which measure through go-metrics, to
// Prometheus.
//
// Its series are the same as those of go-metrics' own PrometheusSink, but recording a value costs
// much less. raft measures about twenty values for each command. With PrometheusSink, that took 5 % of
// the servers' CPU time for the puts of a single client.
package hmetrics

import (
	"fmt"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-metrics"
	"github.com/prometheus/client_golang/prometheus"
)

// Sink receives the values from go-metrics. It is also the Prometheus collector of the series.
type Sink struct {
	kept time.Duration
	mu   sync.Mutex // held to add and remove series
	// series is never changed, only replaced, so that record needs no lock.
	series atomic.Pointer[map[key]series]
}

var (
	_ metrics.MetricSink   = (*Sink)(nil)
	_ prometheus.Collector = (*Sink)(nil)
)

// New returns an empty Sink. It removes a series when no value has arrived for the given time.
func New(kept time.Duration) *Sink {
	s := &Sink{kept: kept}
	s.series.Store(&map[key]series{})
	return s
}

type kind uint8

const (
	kindCounter kind = iota
	kindGauge
	kindSummary
)

// key identifies a series by the words of its name, so that record need not build the name.
type key struct {
	kind  kind
	words [4]string
	label metrics.Label
}

func keyOf(k kind, words []string, labels []metrics.Label) key {
	out := key{kind: k}
	if n := copy(out.words[:], words); n < len(words) {
		out.words[n-1] = strings.Join(words[n-1:], "_")
	}
	switch len(labels) {
	case 0:
	case 1:
		out.label = labels[0]
	default:
		out.label.Name = fmt.Sprintf("%q", labels)
	}
	return out
}

func (s *Sink) record(k kind, words []string, value float32, labels []metrics.Label) {
	id := keyOf(k, words, labels)
	x, ok := (*s.series.Load())[id]
	if !ok {
		x = s.add(id, words, labels)
	}
	x.record(float64(value))
}

// add returns the series with the given key, and creates it if necessary.
func (s *Sink) add(id key, words []string, labels []metrics.Label) series {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := *s.series.Load()
	if x, ok := all[id]; ok {
		return x
	}
	all = maps.Clone(all)
	all[id] = newSeries(id.kind, words, labels)
	s.series.Store(&all)
	return all[id]
}

// Describe implements prometheus.Collector. It describes nothing, because the series are not known
// in advance.
func (s *Sink) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (s *Sink) Collect(c chan<- prometheus.Metric) {
	for _, x := range s.current(time.Now()) {
		x.Collect(c)
	}
}

// current removes the series without recent values, and returns the others.
func (s *Sink) current(now time.Time) map[key]series {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := maps.Clone(*s.series.Load())
	maps.DeleteFunc(all, func(_ key, x series) bool { return now.Sub(x.lastUse(now)) > s.kept })
	s.series.Store(&all)
	return all
}

// SetGauge implements metrics.MetricSink, as do the methods below.
func (s *Sink) SetGauge(words []string, v float32) { s.record(kindGauge, words, v, nil) }

func (s *Sink) SetGaugeWithLabels(words []string, v float32, labels []metrics.Label) {
	s.record(kindGauge, words, v, labels)
}

func (s *Sink) IncrCounter(words []string, v float32) { s.record(kindCounter, words, v, nil) }

func (s *Sink) IncrCounterWithLabels(words []string, v float32, labels []metrics.Label) {
	s.record(kindCounter, words, v, labels)
}

func (s *Sink) AddSample(words []string, v float32) { s.record(kindSummary, words, v, nil) }

func (s *Sink) AddSampleWithLabels(words []string, v float32, labels []metrics.Label) {
	s.record(kindSummary, words, v, labels)
}

// EmitKey does nothing, because Prometheus has no metrics of this kind.
func (s *Sink) EmitKey([]string, float32) {}
