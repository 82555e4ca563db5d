// Package cadence decides when a replica's next snapshot is due.
//
// A snapshot costs as much as the state is large, so a fixed interval would make each command dearer as the state
// grows. By default the interval therefore grows too: the next snapshot waits until the log has outgrown the last
// one, and until the machine has had four times as long for commands as the last one has cost it. The price is a
// longer replay. An interval that the operator has set is kept, whatever it costs.
//
// A log can cost far more than its data: slow commands take long to replay, and lone ones take whole blocks of the
// disk. Then a snapshot is due early (early.go), and older ones stay, so that the history is no shorter than it must be (retain.go).
//
// The package only computes. Which replica then captures the state is decided in package health.
package cadence

import (
	"math/rand/v2"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// By default, only an early snapshot is due before the log has grown by so many entries, or by so many bytes.
const (
	Entries = 100_000
	Bytes   = 64 << 20
)

// A Snapshot is what the schedule needs to know of a replica's newest one.
type Snapshot struct {
	At    engine.Position
	Bytes int64 // before compression
	// Cost is how long the machine has worked for it. The machine rests until RestUntil.
	Cost      time.Duration
	RestUntil time.Time
}

// Rest returns the pause after a snapshot, which keeps snapshots within a fifth of the machine's time. It is
// partly random, so that the followers of a group drift apart, and one of them is fit to lead.
func Rest(cost time.Duration) time.Duration { return 4*cost + rand.N(max(cost, 0)+1) }

// A Schedule counts the log since the last snapshot. It is not safe for concurrent use.
type Schedule struct {
	// SetEntries and SetBytes are the operator's values, 0 for the default.
	SetEntries, SetBytes int64

	from           engine.Position // the counts begin after this position
	entries, bytes int64
	urgentAt       engine.Position // a snapshot of this position is wanted soon; 0 for none
	costs          logCosts
}

// Add counts an entry.
func (s *Schedule) Add(bytes int) {
	s.entries++
	s.bytes += int64(bytes)
}

// AddBytes counts other data that is kept until the next snapshot.
func (s *Schedule) AddBytes(bytes int) { s.bytes += int64(bytes) }

// Urge makes a snapshot due until one includes a position.
func (s *Schedule) Urge(at engine.Position) { s.urgentAt = max(s.urgentAt, at) }

// Restart begins to count after a position.
func (s *Schedule) Restart(at engine.Position) {
	*s = Schedule{SetEntries: s.SetEntries, SetBytes: s.SetBytes, from: at}
}

// From returns the position after which the schedule counts.
func (s *Schedule) From() engine.Position { return s.from }

// Cover takes the entries out that a snapshot includes. The counts reach up to the position "now". They do not
// tell how large each entry was, so the entries are taken to be alike.
func (s *Schedule) Cover(snapshot, now engine.Position) {
	if snapshot <= s.from || snapshot > now {
		return
	}
	left := float64(now-snapshot) / float64(now-s.from)
	s.from, s.entries, s.bytes = snapshot, int64(left*float64(s.entries)), int64(left*float64(s.bytes))
	s.costs = logCosts{work: time.Duration(left * float64(s.costs.work))}
	if s.urgentAt <= snapshot {
		s.urgentAt = 0
	}
}

// IsDue reports whether to take a snapshot. With "fixed", the default interval does not grow: a log in memory must stay short.
func (s *Schedule) IsDue(last *Snapshot, fixed bool, now func() time.Time) bool {
	switch {
	case s.urgentAt != 0, s.SetEntries != 0 && s.entries >= s.SetEntries, s.SetBytes != 0 && s.bytes >= s.SetBytes:
		return true
	case s.SetEntries == 0 && s.entries >= Entries, s.SetBytes == 0 && s.bytes >= Bytes:
		return fixed || s.bytes >= last.Bytes && !now().Before(last.RestUntil)
	}
	return false
}

// Oldest returns the oldest position at which another replica's snapshot is worth storing.
func (s *Schedule) Oldest(now engine.Position) engine.Position {
	return min(now, max(s.from+(now-s.from+1)/2, s.urgentAt))
}

// Limit returns the size of the log at which a snapshot that is due now can wait no longer.
func (s *Schedule) Limit() int64 { return 4 * max(s.bytes, Bytes) }

// Exceeds reports whether the log has reached a Limit.
func (s *Schedule) Exceeds(limit int64) bool { return s.bytes >= limit }
