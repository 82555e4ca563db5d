package hmetrics

import (
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
	"github.com/hashicorp/go-metrics"
	gometricsprom "github.com/hashicorp/go-metrics/prometheus"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// Monitoring that was made for PrometheusSink must keep working. So both sinks must show the same
// for the same values, and also remove the same series.
func TestSameAsPrometheusSink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const kept = time.Minute
		mine, theirs := prometheus.NewRegistry(), prometheus.NewRegistry()
		sink := New(kept)
		mine.MustRegister(sink)
		original, err := gometricsprom.NewPrometheusSinkFrom(gometricsprom.PrometheusOpts{Expiration: kept, Registerer: theirs})
		if err != nil {
			t.Fatal(err)
		}
		compare := func(series int) {
			t.Helper()
			got, want := text(t, mine), text(t, theirs)
			if got != want {
				t.Errorf("got:\n%s\nwant:\n%s", got, want)
			}
			if n := strings.Count(want, "# TYPE"); n != series {
				t.Errorf("%d metrics, want %d:\n%s", n, series, want)
			}
		}
		peer := []metrics.Label{{Name: "peer_id", Value: "n-2"}}
		two := []metrics.Label{{Name: "a", Value: "1"}, {Name: "b", Value: "2"}}
		for i := range 5 {
			for _, s := range []metrics.MetricSink{sink, original} {
				s.IncrCounter([]string{"raft", "apply"}, 1)
				s.IncrCounterWithLabels([]string{"raft", "replication", "appendEntries", "logs"}, 3, peer)
				s.SetGauge([]string{"raft", "commitNumLogs"}, float32(i))
				s.SetGaugeWithLabels([]string{"node", "instances"}, 7, two)
				s.AddSample([]string{"raft", "rpc", "appendEntries"}, float32(i)+0.5)
				s.AddSampleWithLabels([]string{"raft", "replication", "appendEntries", "rpc"}, 1, peer)
				s.AddSample([]string{"a", "name", "with-five", "long.er", "words"}, 1)
				s.AddSample([]string{"a", "name", "with-five", "long.er", "names"}, 2)
				s.EmitKey([]string{"ignored"}, 1)
			}
			time.Sleep(sampleEvery)
		}
		compare(8)
		time.Sleep(kept - time.Second)
		sink.IncrCounter([]string{"raft", "apply"}, 1)
		original.IncrCounter([]string{"raft", "apply"}, 1)
		compare(8)
		time.Sleep(2 * time.Second)
		compare(1)
	})
}

// Under load, the number and the sum of the values stay exact, and the quantiles come close.
func TestManyValues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, sink := prometheus.NewRegistry(), New(time.Minute)
		r.MustRegister(sink)
		const n = 32_000
		for i := range n {
			sink.AddSample([]string{"raft", "commitTime"}, float32(i%100))
		}
		all, err := r.Gather()
		if err != nil {
			t.Fatal(err)
		}
		s := all[0].GetMetric()[0].GetSummary()
		if s.GetSampleCount() != n || s.GetSampleSum() != n*49.5 {
			t.Errorf("%d values, sum %v", s.GetSampleCount(), s.GetSampleSum())
		}
		for _, q := range s.GetQuantile() {
			if math.Abs(q.GetValue()-100*q.GetQuantile()) > 20 {
				t.Errorf("quantile %v is %v", q.GetQuantile(), q.GetValue())
			}
		}
	})
}

// No value is lost if goroutines record values while others create series or collect them.
func TestConcurrentValues(t *testing.T) {
	r, sink := prometheus.NewRegistry(), New(time.Minute)
	r.MustRegister(sink)
	const each = 500
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			for i := range each {
				name := []string{"raft", string(rune('a' + i%20))}
				sink.IncrCounter(name, 1)
				sink.AddSample(append(name, "time"), 1)
			}
		})
		wg.Go(func() { text(t, r) })
	}
	wg.Wait()
	all, err := r.Gather()
	if err != nil {
		t.Fatal(err)
	}
	var counters, samples float64
	for _, f := range all {
		counters += f.GetMetric()[0].GetCounter().GetValue()
		samples += f.GetMetric()[0].GetSummary().GetSampleSum()
	}
	if counters != 4*each || samples != 4*each {
		t.Errorf("%v and %v values, want %d", counters, samples, 4*each)
	}
}

// text returns what a registry shows to Prometheus.
func text(t *testing.T, r *prometheus.Registry) string {
	t.Helper()
	w := httptest.NewRecorder()
	promhttp.HandlerFor(r, promhttp.HandlerOpts{}).ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))
	if w.Code != http.StatusOK {
		t.Errorf("%d: %s", w.Code, w.Body)
	}
	return w.Body.String()
}

// BenchmarkSink records a value of the most frequent kind.
func BenchmarkSink(b *testing.B) {
	original, err := gometricsprom.NewPrometheusSinkFrom(gometricsprom.PrometheusOpts{Registerer: prometheus.NewRegistry()})
	if err != nil {
		b.Fatal(err)
	}
	for name, s := range map[string]metrics.MetricSink{"hmetrics": New(time.Minute), "PrometheusSink": original} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				s.AddSample([]string{"raft", "rpc", "appendEntries", "storeLogs"}, 1)
			}
		})
	}
}
