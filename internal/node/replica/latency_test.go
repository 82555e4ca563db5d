package replica

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

func TestLatencyHistogram(t *testing.T) {
	h := &latencyHistogram{desc: prometheus.NewDesc("x", "", nil, nil)}
	if h.read() != nil {
		t.Error("an empty histogram has content")
	}
	first, last := LatencyBound(0), LatencyBound(latencyBounds-1)
	for _, d := range []time.Duration{-1, 0, first, first + 1, 2 * first, 2*first + 1, last, last + 1, 1000 * last} {
		h.observe(d)
	}
	l := h.read()
	for i, want := range map[int]uint64{0: 3, 1: 2, 2: 1, latencyBounds - 1: 1, latencyBounds: 2} {
		if l.Counts[i] != want {
			t.Errorf("bucket %d has %d durations, expected %d", i, l.Counts[i], want)
		}
	}
	out := make(chan prometheus.Metric, 1)
	h.Collect(out)
	var m dto.Metric
	if err := (<-out).Write(&m); err != nil || m.Histogram.GetSampleCount() != 9 || len(m.Histogram.Bucket) != latencyBounds || m.Histogram.Bucket[1].GetCumulativeCount() != 5 {
		t.Errorf("%v, %v", &m, err)
	}
}
