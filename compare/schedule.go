package compare

import (
	"hash/fnv"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/finetimer"
)

// Bounds of one sleep of a schedule. At high rates, a timer for every operation would take
// the processors from the engines. A long sleep would delay the end of the load.
const sleepMin, sleepMax = 50 * time.Microsecond, 100 * time.Millisecond

// schedule says when the operations of an open loop start. The first one starts at once.
type schedule struct {
	rate   float64
	random *rand.Rand // nil for steady arrivals

	mu      sync.Mutex // held by the one worker that waits for the next start
	started int64
	nextS   float64 // the next start, from the beginning of the load
}

// newSchedule returns the same schedule for the same arguments, so that all engines get the
// same arrivals.
func newSchedule(rate float64, arrivals, seed string) *schedule {
	s := &schedule{rate: rate}
	if arrivals == Random {
		h := fnv.New64a()
		_, _ = h.Write([]byte(seed))
		s.random = rand.New(rand.NewPCG(h.Sum64(), 0))
	}
	return s
}

// await waits for the next start and returns its scheduled time, which may have passed
// long ago. It returns false if the load has stopped.
func (s *schedule) await(began time.Time, stopped func() bool) (time.Time, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for !stopped() {
		waitS := s.nextS - time.Since(began).Seconds()
		if waitS <= 0 {
			return began.Add(s.advance()), true
		}
		finetimer.Sleep(max(sleepMin, micros(1e6*min(waitS, sleepMax.Seconds()))))
	}
	return time.Time{}, false
}

// advance counts the next operation as started, and returns its time.
func (s *schedule) advance() time.Duration {
	due, gap := s.nextS, 1.0
	if s.random != nil {
		gap = s.random.ExpFloat64()
	}
	s.started, s.nextS = s.started+1, s.nextS+gap/s.rate
	return micros(due * 1e6)
}

// reached returns the share of the offered load that an engine has managed, from 0 to 1. The
// load was offered for the given length. The last of the "done" answers came at "last", which
// may be later by the leeway without counting as a backlog. It does not matter how many
// operations chance has put into the round.
func (s *schedule) reached(done int64, length, last, leeway time.Duration) float64 {
	if s.started == 0 {
		return 0
	}
	return float64(done) / float64(s.started) * min(s.nextS, length.Seconds()) / max(length, last-leeway).Seconds()
}
