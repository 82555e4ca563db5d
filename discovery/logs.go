package discovery

import (
	"bytes"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// logFilter sits between memberlist's log and ours. Anybody on the network can make
// memberlist log a line for every packet, so such lines are counted and only some are
// logged. The filter also counts and limits the lines of transport.refuse, which are about
// malformed messages, and those with a wrong key or label.
type logFilter struct {
	out   io.Writer
	mu    sync.Mutex
	kinds []*noisyLine
	now   func() time.Time
}

type noisyLine struct {
	mark    []byte
	counter prometheus.Counter // may be nil
	last    time.Time
	dropped int
}

// noisyEvery is the least time between two log lines of the same kind.
const noisyEvery = 10 * time.Second

func newLogFilter(out io.Writer, m *metrics) *logFilter {
	kind := func(mark, reason string) *noisyLine {
		return &noisyLine{mark: []byte(mark), counter: m.refused[reason]}
	}
	return &logFilter{out: out, now: time.Now, kinds: []*noisyLine{
		kind("no installed keys could decrypt", refusedKey),
		kind("remote state is not encrypted", refusedKey),
		kind("remote state is encrypted and encryption is not", refusedKey),
		kind("with unacceptable label", refusedLabel),
		kind(errMalformed.Error(), refusedMalformed),
		kind("Failed to decode", refusedMalformed),
		kind("failed to receive", refusedMalformed),
		kind("Failed to receive", refusedMalformed),
		kind("Failed to read remote state", refusedMalformed),
		kind("not supported", refusedMalformed),
		kind("invalid msgType", refusedMalformed),
		kind("missing message type", refusedMalformed),
		kind("truncated messages", refusedMalformed),
		kind("Failed to decompress", refusedMalformed),
		kind("Got invalid checksum", refusedMalformed),
		// These lines are the result of refusals that admit.go already counts.
		kind("ignoring alive message for", ""),
		kind("Failed push/pull merge", ""),
		kind("Refuting a", ""),
		kind("[ERR] memberlist: ", ""),
		kind("[WARN] memberlist: ", ""),
	}}
}

// Write filters one log line.
func (f *logFilter) Write(p []byte) (int, error) {
	pass, dropped := f.pass(p)
	if !pass {
		return len(p), nil
	}
	if dropped > 0 {
		line := fmt.Appendf(bytes.TrimRight(bytes.Clone(p), "\n"), " (and %d more of this kind before)\n", dropped)
		_, err := f.out.Write(line)
		return len(p), err
	}
	return f.out.Write(p)
}

// pass reports whether to log the line, and how many lines of its kind were dropped
// before it.
func (f *logFilter) pass(line []byte) (ok bool, dropped int) {
	if bytes.Contains(line, []byte("public address without encryption")) {
		return false, 0 // a false warning: memberlist does not know that the transport encrypts
	}
	for _, k := range f.kinds {
		if !bytes.Contains(line, k.mark) {
			continue
		}
		if k.counter != nil {
			k.counter.Inc()
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		now := f.now()
		if now.Sub(k.last) < noisyEvery {
			k.dropped++
			return false, 0
		}
		dropped, k.last, k.dropped = k.dropped, now, 0
		return true, dropped
	}
	return true, 0
}
