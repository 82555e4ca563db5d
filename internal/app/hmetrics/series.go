package hmetrics

import (
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-metrics"
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// series is a counter, a gauge or a summary.
type series interface {
	prometheus.Collector
	record(value float64)
	lastUse(now time.Time) time.Time
}

var notInNames = strings.NewReplacer(" ", "_", ".", "_", "=", "_", "-", "_", "/", "_")

func newSeries(k kind, words []string, labels []metrics.Label) series {
	name := notInNames.Replace(strings.Join(words, "_"))
	o := prometheus.Opts{Name: name, Help: name, ConstLabels: prometheus.Labels{}}
	for _, l := range labels {
		o.ConstLabels[l.Name] = l.Value
	}
	now := time.Now()
	switch k {
	case kindCounter:
		return &counter{Counter: prometheus.NewCounter(prometheus.CounterOpts(o)), usage: usage{last: now}}
	case kindGauge:
		return &gauge{Gauge: prometheus.NewGauge(prometheus.GaugeOpts(o)), usage: usage{last: now}}
	}
	return &summary{usage: usage{last: now}, Summary: prometheus.NewSummary(prometheus.SummaryOpts{
		Name: name, Help: name, ConstLabels: o.ConstLabels,
		MaxAge: 10 * time.Second, Objectives: map[float64]float64{0.5: 0.05, 0.9: 0.01, 0.99: 0.001},
	})}
}

// usage tells when a series last got a value. To read the clock for each value would be expensive,
// so lastUse reads it, and is called whenever Prometheus collects the series.
type usage struct {
	used atomic.Bool // a value has arrived since the last call of lastUse
	last time.Time   // guarded by Sink.mu
}

func (u *usage) note() {
	if !u.used.Load() { // a load is cheaper than a store if many goroutines record values
		u.used.Store(true)
	}
}

func (u *usage) lastUse(now time.Time) time.Time {
	if u.used.Swap(false) {
		u.last = now
	}
	return u.last
}

type counter struct {
	prometheus.Counter
	usage
}

func (c *counter) record(v float64) {
	c.note()
	c.Add(max(v, 0)) // Add panics if the value is negative
}

type gauge struct {
	prometheus.Gauge
	usage
}

func (g *gauge) record(v float64) {
	g.note()
	g.Set(v)
}

// If two values arrive within sampleEvery, the quantiles leave out the next values: on average,
// they include one in sampleShare.
const (
	sampleEvery = 10 * time.Millisecond
	sampleShare = 16
)

// summary has the exact number and sum of all values. The embedded Summary computes the quantiles.
// It gets only some of the values, because it is slow.
type summary struct {
	prometheus.Summary
	usage

	mu      sync.Mutex
	count   uint64
	sum     float64
	skip    int // how many values the quantiles leave out next
	sampled time.Time
}

func (s *summary) record(v float64) {
	s.note()
	if s.add(v) {
		s.Observe(v)
	}
}

// add counts a value. It reports whether the quantiles include the value.
func (s *summary) add(v float64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.count++
	s.sum += v
	if s.skip > 0 {
		s.skip--
		return false
	}
	now := time.Now()
	if now.Sub(s.sampled) < sampleEvery {
		s.skip = rand.IntN(2*sampleShare - 1) // random, because the values may follow a pattern
	}
	s.sampled = now
	return true
}

func (s *summary) Collect(c chan<- prometheus.Metric) { c <- s }

// Write implements prometheus.Metric.
func (s *summary) Write(out *dto.Metric) error {
	if err := s.Summary.Write(out); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	out.Summary.SampleCount, out.Summary.SampleSum = new(s.count), new(s.sum)
	return nil
}
