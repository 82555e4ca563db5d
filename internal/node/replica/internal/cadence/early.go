package cadence

import (
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// A state of up to DiskBytes gets a snapshot when its log takes so much disk space, or ReplayTime to execute. For a
// larger state both grow in proportion.
const (
	DiskBytes  = 16 << 20
	ReplayTime = 10 * time.Second
)

const (
	// A log that takes DiskBytes within busyWithin is busy, and only its padding counts. Otherwise it would get several
	// snapshots a second, and a follower could not be away for a moment.
	busyWithin = 30 * time.Second
	// headerBytes is more than an engine adds to each entry. The rest is padding.
	headerBytes = 256
	// The disk space is measured again after so many entries.
	measureEvery = 16
)

// logCosts are those of the log since the last snapshot.
type logCosts struct {
	work     time.Duration
	disk     int64
	measured int64     // the number of entries at the last measurement
	since    time.Time // of the first one
}

// IsDefault reports whether the operator has left the interval to the schedule.
func (s *Schedule) IsDefault() bool { return s.SetEntries == 0 && s.SetBytes == 0 }

// AddWork counts time that a replay would take again.
func (s *Schedule) AddWork(d time.Duration) { s.costs.work += d }

// Measure counts the disk space of the log up to a position. The function is that of engine.LogSizer.
func (s *Schedule) Measure(at engine.Position, logBytes func(after, through engine.Position) int64, now func() time.Time) {
	c := &s.costs
	if s.entries < c.measured+measureEvery {
		return
	}
	if c.disk, c.measured = logBytes(s.from, at), s.entries; c.since.IsZero() {
		c.since = now()
	}
}

// IsDueEarly reports whether the log costs enough for a snapshot, whatever IsDue says. It gets the size that the
// machine counts, or 0: a state can have grown a hundredfold since the last snapshot.
func (s *Schedule) IsDueEarly(last *Snapshot, size int64, now func() time.Time) bool {
	c, limit := &s.costs, max(DiskBytes, last.Bytes, size)
	slow := c.work.Seconds()/ReplayTime.Seconds() >= float64(limit)/DiskBytes
	padding := c.disk - s.bytes - s.entries*headerBytes
	bulky := padding >= limit || c.disk >= limit && now().Sub(c.since) >= busyWithin
	return s.IsDefault() && (slow || bulky) && !now().Before(last.RestUntil)
}
