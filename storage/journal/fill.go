package journal

import (
	"time"

	"github.com/diarchy/diarchy/storage/internal/optional"
)

// Writing to new disk space changes metadata of the file system. A sync must make this metadata
// durable too, so it takes longer. With one client or a few dozen, this costs up to a quarter of
// the throughput. So the janitor, a background goroutine of the journal, writes zeros to the
// prepared segments before the log reaches them.
//
// The zeros compete with the log's entries for the disk. Zeros written at the disk's full speed
// would make each sync of the log take several times as long. So the janitor writes zeros in small
// parts, with a pause before each part. The size of a part depends on how much the log grew during
// the pause. If the log grows very fast, the zeros would cost more than they save, and the janitor
// writes none.

const (
	fillLeast   = 128 << 10 // smallest part, in bytes
	fillFastest = 640 << 10 // no zeros are written if the log grew by more bytes during the pause
)

// Tests change these values, to fill small segments often.
var (
	fillEvery = 16 * time.Millisecond // pause between two parts
	fillFrom  = uint64(1 << 20)       // smaller segments are not filled, because most groups remain small
)

// filler writes zeros to the prepared segments. It belongs to the janitor.
type filler struct {
	timer   *time.Timer
	running bool   // the timer is set
	wrote   uint64 // value of Journal.wrote when the timer was set
}

// start makes the filler continue if a prepared segment needs zeros.
func (f *filler) start(j *Journal) {
	if !f.running && j.needsZeros() {
		f.running, f.wrote = true, j.wrote.Load()
		f.timer.Reset(fillEvery)
	}
}

// needsZeros is false for a journal whose writes do not wait for the syncs of its segments.
func (j *Journal) needsZeros() bool {
	if j.sharing.isAttached.Load() {
		return false
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.unfilled() != nil
}

// unfilled returns the first prepared segment that needs zeros. j.mu is held.
func (j *Journal) unfilled() *segment {
	for _, g := range j.ready {
		if g.unwritten > 0 {
			return g
		}
	}
	return nil
}

// next is called when the timer fires. It writes one part of the zeros, unless the log grows too
// fast.
func (f *filler) next(j *Journal) {
	f.running = false
	grown := j.wrote.Load() - f.wrote
	if grown <= fillFastest {
		j.writeZeros(max(fillLeast, roundUp(grown*3/2, block)))
	}
	f.start(j)
}

// writeZeros writes up to n bytes of zeros to a prepared segment.
func (j *Journal) writeZeros(n uint64) {
	j.mu.Lock()
	g := j.unfilled()
	if g == nil {
		j.mu.Unlock()
		return
	}
	j.filling <- struct{}{}
	j.mu.Unlock()
	defer func() { <-j.filling }()
	n = min(n, g.unwritten)
	if err := g.f.(optional.Reserver).WriteZeros(int64(g.size-g.unwritten), int64(n)); err != nil {
		n = g.unwritten // the zeros are not necessary: the log's own writes will show whether the disk works
	}
	g.unwritten -= n
}
