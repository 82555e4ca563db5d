package journal

import (
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/storage/sharedlog"
)

// While many journals of a node are active, they make small writes durable in the node's shared log, and defer the
// writes to their segments (deferred.go). A journal first attaches: it stores its writer's id in the boot file. As long
// as the id is there, the segments may lack durable writes, and an opening must get these from the shared log
// (backlog.go). docs/internals/adr/0009-shared-log.md has the reasons.

const (
	// detachAfter is the time without a write after which a journal detaches. A journal whose writes are further apart
	// does not attach, because that would cost more syncs than it saves.
	detachAfter = 10 * time.Minute
	// idleAfterInCompany is the least value of Config.IdleAfter while other journals of the node are active. A mark and
	// a witness cost two syncs, and a group with a few writes a second would pay them for each.
	idleAfterInCompany = time.Second
	// deferredBytesMax bounds the memory for deferred writes, and the time that a checkpoint stops this journal.
	deferredBytesMax = 1 << 20
)

// sharing is a journal's use of the shared log. Journal.writeLock guards the fields that are not atomic.
type sharing struct {
	j      *Journal
	writer *sharedlog.Writer // nil: there is no shared log
	due    <-chan struct{}   // a checkpoint waits for this journal
	unused *time.Timer       // runs while the journal is attached

	isAttached atomic.Bool // the boot file may have the writer's id
	hasCompany atomic.Bool // other journals were active at the last write
	isDirty    bool        // the shared log may have writes that the segment lacks
	lastWrite  time.Time   // of entries
}

func (s *sharing) start(j *Journal) {
	s.j, s.unused = j, time.NewTimer(math.MaxInt64)
	if j.c.SharedLog != nil && !j.c.Memory {
		s.writer = j.c.SharedLog.NewWriter()
		s.due = s.writer.Due()
	}
}

// store makes a batch durable, and returns the position of the next one.
func (s *sharing) store(b *batch) (next uint64, err error) {
	if s.writer != nil && len(b.recs) > 0 {
		if isDurable, err := s.append(b); isDurable || err != nil {
			return b.next, err
		}
	}
	next = b.finish()
	return next, s.writeSegment(b.bufs, b.pos)
}

// append tries to make a batch durable in the shared log.
func (s *sharing) append(b *batch) (isDurable bool, err error) {
	id, isAlone := s.writer.BeginWrite()
	s.hasCompany.Store(!isAlone)
	previous := s.lastWrite
	s.lastWrite = time.Now()
	g, n := s.j.cur, int(b.next-b.pos)
	if id == (sharedlog.ID{}) || n > sharedlog.WriteBytesMax || g.deferred.len()+n > deferredBytesMax {
		return false, nil
	}
	if !s.isAttached.Load() {
		if s.lastWrite.Sub(previous) > detachAfter {
			return false, nil
		}
		s.isAttached.Store(true)
		s.unused.Reset(detachAfter)
		if err := s.j.saveBoot(func(b *boot) { b.attached = id }); err != nil {
			return false, fmt.Errorf("attach to the shared log: %w", err)
		}
	}
	b.flushArena()
	s.isDirty = true
	if !s.writer.Append(b.pos, b.bufs) {
		return false, nil
	}
	g.deferred.add(b.pos, b.bufs)
	return true, nil
}

// writeSegment writes and syncs the deferred writes and then the given bytes, which end at the end of a block.
func (s *sharing) writeSegment(bufs [][]byte, pos uint64) error {
	g := s.j.cur
	if err := g.write(bufs, pos); err != nil {
		return err
	}
	if err := s.j.sync(g.f); err != nil {
		return err
	}
	if s.isDirty {
		s.isDirty = false
		g.deferred.clear()
		s.writer.Flushed()
	}
	return nil
}

// flushDeferred writes the deferred writes to their segment. The writer calls it before it leaves the segment, and
// before all that may keep it from a checkpoint for long.
func (s *sharing) flushDeferred() error {
	j := s.j
	if !s.isDirty {
		return nil
	}
	if j.hasFailed() {
		return ErrClosed // the writer must stay in this segment, where close looks for the deferred writes
	}
	next := roundUp(j.at, block)
	if err := s.writeSegment([][]byte{zeros[:next-j.at]}, j.at); err != nil {
		return fmt.Errorf("write entries that are durable in the shared log: %w", err)
	}
	j.at = next
	j.left.Store(int64(j.cur.end() - j.at))
	return nil
}

// checkpoint is the journal's part in a checkpoint of the shared log. The mark takes the deferred writes along.
func (s *sharing) checkpoint() error {
	if !s.isDirty {
		return nil
	}
	return s.j.writeMark()
}

// idleAfter returns the time from the last write until the journal marks the end of its log.
func (s *sharing) idleAfter() time.Duration {
	if s.hasCompany.Load() {
		return max(s.j.c.IdleAfter, idleAfterInCompany)
	}
	return s.j.c.IdleAfter
}

// detachIfUnused is called when the timer "unused" fires. A loss of the shared log then no longer affects this journal.
func (s *sharing) detachIfUnused() error {
	if left := detachAfter - time.Since(s.lastWrite); left > 0 && !s.writer.IsLogGone() {
		s.unused.Reset(left)
		return nil
	}
	return s.detach()
}

func (s *sharing) detach() error {
	if !s.isAttached.Load() || s.j.hasFailed() {
		return nil
	}
	if err := s.flushDeferred(); err != nil {
		return err
	}
	if err := s.j.saveBoot(func(b *boot) { b.attached = sharedlog.ID{} }); err != nil {
		return fmt.Errorf("detach from the shared log: %w", err)
	}
	s.isAttached.Store(false)
	return nil
}

// close is called when no other goroutine writes. A journal that cannot detach leaves its deferred writes with the shared log.
func (s *sharing) close() error {
	s.unused.Stop()
	if s.writer == nil {
		return nil
	}
	err := s.detach()
	if s.isAttached.Load() {
		s.writer.Abandon(s.j.cur.deferred.writes())
	} else {
		s.writer.Close()
	}
	return err
}
