package vsrengine

import (
	"math"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// In memory mode, the packets are the largest cost of a small batch. A commit needs only the fastest
// majority. So if batches follow each other closely, the other members get several of them in one frame.
// For the protocol, these members only have a slower network.
//
// The last batch of such a frame has not waited. So a member that has become faster answers it first,
// and then gets the next batches at once. If a member of the majority fails, the batches in flight wait for
// the timer.
//
// On disk, all members get each batch at once. The time of an fsync varies so much that any of them may
// be the first to answer.

const (
	// soonInterval is the time in which batches that can wait share one frame.
	soonInterval = 200 * time.Microsecond
	// soonBytesMax is the size of the largest batch that can wait. A larger one costs much more than its packets.
	soonBytesMax = 4 << 10
)

// canWait reports whether a message may be sent with sendSoon.
func (e *replica) canWait(m *vsr.Message) bool {
	return e.set.memory && e.core.CanWait(m) && m.Entries[0].Size <= soonBytesMax
}

// soon is the state of a lane's method sendSoon. It is safe for concurrent use.
type soon struct {
	next  atomic.Int64 // when the current interval ends, in nanoseconds since hub.begun
	timer *time.Timer  // sends the queue if no further message comes
}

func (s *soon) init(send func()) {
	s.timer = time.AfterFunc(math.MaxInt64, send)
	s.timer.Stop()
}

// sendSoon makes the lane's goroutine send the queue. The first call in each soonInterval does so at once.
// The others leave it to the next interval's first call, or to a timer if no call comes for soonInterval.
// Any other message takes the waiting ones along, so their order does not change.
func (l *lane) sendSoon() {
	s, now := &l.soon, time.Since(l.h.begun)
	if int64(now) < s.next.Load() {
		s.timer.Reset(soonInterval)
		return
	}
	s.next.Store(int64(now + soonInterval))
	s.timer.Stop() // before notify, because another group may just have started the timer for its message
	l.notify()
}
