package compare

import (
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/lab/topology"
)

// latencyMaxUS is the highest latency that a histogram records. Higher latencies are recorded
// as latencyMaxUS.
const latencyMaxUS = 60_000_000

// tally counts the answers that some of the clients received.
type tally struct {
	mu      sync.Mutex
	latency *hdrhistogram.Histogram // microseconds
	// writes and reads have the latencies of the workload alone.
	writes, reads *hdrhistogram.Histogram
	ticks         []Tick
	errors        map[string]int64
	refused       int64
	retries       int64
	last          time.Duration // time of the latest answer
}

func newTally() *tally {
	return &tally{latency: newHistogram(), writes: newHistogram(), reads: newHistogram(), errors: map[string]int64{}}
}

func newHistogram() *hdrhistogram.Histogram { return hdrhistogram.New(1, latencyMaxUS, 3) }

// isAnswer reports whether an operation was answered. A machine's refusal is an answer: the
// engine replicated and executed the command like any other. So is a call that was given up.
func isAnswer(err error) bool {
	return err == nil || errors.Is(err, client.ErrRefused) || errors.Is(err, client.ErrGivenUp)
}

// add counts an operation that ended at the given time after the load's start.
func (y *tally) add(at, took time.Duration, retries int, err error) {
	us := min(took.Microseconds(), latencyMaxUS)
	n := int(at.Seconds() / tickS)
	y.mu.Lock()
	defer y.mu.Unlock()
	for len(y.ticks) <= n {
		y.ticks = append(y.ticks, Tick{})
	}
	y.last = max(y.last, at)
	k := &y.ticks[n]
	k.MaxUS = max(k.MaxUS, float64(us))
	y.retries += int64(retries)
	if !isAnswer(err) {
		k.Failed++
		y.errors[kindOf(err)]++
		return
	}
	if err != nil {
		y.refused++
	}
	k.Done++
	_ = y.latency.RecordValue(us) // cannot fail: us is in range
}

// addByKind records the latency of an answered write or read.
func (y *tally) addByKind(write bool, took time.Duration) {
	h := y.reads
	if write {
		h = y.writes
	}
	y.mu.Lock()
	defer y.mu.Unlock()
	_ = h.RecordValue(min(took.Microseconds(), latencyMaxUS)) // cannot fail: it is in range
}

// window has the latencies of the workload's operations that were due within a time.
type window struct {
	from   time.Time
	length time.Duration
	next   *window // another window of the same traffic

	mu         sync.Mutex
	histograms map[source]*hdrhistogram.Histogram
}

// source is the writes or the reads of a site. Without a layout, the site is "".
type source struct {
	site    string
	isWrite bool
}

func (w *window) add(s source, due time.Time, took time.Duration) {
	if after := due.Sub(w.from); after < 0 || after >= w.length {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.histograms[s] == nil {
		w.histograms[s] = newHistogram()
	}
	_ = w.histograms[s].RecordValue(min(took.Microseconds(), latencyMaxUS)) // cannot fail: it is in range
}

// latencies returns an element for each of the sites.
func (w *window) latencies(sites []topology.Clients) (out []SiteLatency) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, c := range sites {
		writes, reads := w.histograms[source{c.Site, true}], w.histograms[source{c.Site, false}]
		out = append(out, SiteLatency{Site: c.Site, Share: c.Share, Writes: figuresOf(writes), Reads: figuresOf(reads)})
	}
	return out
}

// totals sums up the answers of all clients.
type totals struct {
	took    time.Duration
	done    int64
	refused int64 // number of answered operations that the machine refused
	retries int64
	errors  map[string]int64
	reached float64 // see Round.Reached

	latency, writes, reads *hdrhistogram.Histogram
	// ticks follow each other without gaps. AtS counts from the load's start.
	ticks []Tick
}

func (t *traffic) sum(took time.Duration) totals {
	h := totals{took: took, errors: map[string]int64{}, latency: newHistogram(), ticks: make([]Tick, int(took.Seconds()/tickS)+1)}
	h.writes, h.reads = newHistogram(), newHistogram()
	for i := range h.ticks {
		h.ticks[i].AtS = float64(i) * tickS
	}
	for _, y := range t.tallies {
		y.mu.Lock()
		h.latency.Merge(y.latency)
		h.writes.Merge(y.writes)
		h.reads.Merge(y.reads)
		h.retries += y.retries
		h.refused += y.refused
		for kind, n := range y.errors {
			h.errors[kind] += n
		}
		for i, k := range y.ticks[:min(len(y.ticks), len(h.ticks))] {
			into := &h.ticks[i]
			into.Done, into.Failed, into.MaxUS = into.Done+k.Done, into.Failed+k.Failed, max(into.MaxUS, k.MaxUS)
		}
		y.mu.Unlock()
	}
	h.done = h.latency.TotalCount()
	return h
}

// round converts the totals into a Round.
func (h *totals) round() Round {
	r := Round{TookS: h.took.Seconds(), Done: h.done, Refused: h.refused, Retries: h.retries, Latency: latencyOf(h.latency)}
	if len(h.errors) > 0 {
		r.Errors = maps.Clone(h.errors)
	}
	r.PerSecond, r.Reached = float64(h.done)/r.TookS, h.reached
	r.Writes, r.Reads = figuresOf(h.writes), figuresOf(h.reads)
	return r
}

// figuresOf returns latencies without their histogram, or nil if there are none.
func figuresOf(h *hdrhistogram.Histogram) *Latency {
	if h == nil || h.TotalCount() == 0 {
		return nil
	}
	l := latencyOf(h)
	l.Histogram = ""
	return &l
}

func latencyOf(h *hdrhistogram.Histogram) Latency {
	at := func(p float64) float64 { return float64(h.ValueAtQuantile(p)) }
	l := Latency{MeanUS: h.Mean(), P50us: at(50), P90us: at(90), P99us: at(99), P999us: at(99.9), MaxUS: float64(h.Max())}
	if encoded, err := h.Encode(hdrhistogram.V2CompressedEncodingCookieBase); err == nil {
		l.Histogram = string(encoded)
	}
	return l
}
