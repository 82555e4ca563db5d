package replica

import (
	"math/bits"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/prometheus/client_golang/prometheus"
)

const latencyBounds = 18

// LatencyBound is the upper bound of bucket i of Latency.Counts.
func LatencyBound(i int) time.Duration { return 100 * time.Microsecond << i }

// latencyHistogram counts the durations of commands. Every command is added to it, so the method
// "observe" must be cheap. It needs only two atomic additions, much less than a
// prometheus.Histogram.
type latencyHistogram struct {
	desc   *prometheus.Desc
	counts [latencyBounds + 1]atomic.Uint64 // the last bucket has no upper bound
	sum    atomic.Int64
}

func (h *latencyHistogram) observe(d time.Duration) {
	d = max(d, 1)
	i := min(bits.Len64(uint64((d-1)/LatencyBound(0))), latencyBounds)
	h.counts[i].Add(1)
	h.sum.Add(int64(d))
}

func (h *latencyHistogram) total() (n uint64) {
	for i := range h.counts {
		n += h.counts[i].Load()
	}
	return n
}

// read returns the histogram's content; nil while it is empty.
func (h *latencyHistogram) read() *service.Latency {
	if h.total() == 0 {
		return nil
	}
	l := &service.Latency{Seconds: time.Duration(h.sum.Load()).Seconds()}
	for i := range h.counts {
		l.Counts = append(l.Counts, h.counts[i].Load())
	}
	return l
}

// Describe implements prometheus.Collector.
func (h *latencyHistogram) Describe(out chan<- *prometheus.Desc) { out <- h.desc }

// Collect implements prometheus.Collector.
func (h *latencyHistogram) Collect(out chan<- prometheus.Metric) {
	total, buckets := uint64(0), map[float64]uint64{}
	for i := range h.counts {
		total += h.counts[i].Load()
		if i < latencyBounds {
			buckets[LatencyBound(i).Seconds()] = total
		}
	}
	out <- prometheus.MustNewConstHistogram(h.desc, total, time.Duration(h.sum.Load()).Seconds(), buckets)
}
