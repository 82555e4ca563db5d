package sharedlog

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

const (
	// checkpointEvery is the pause between checkpoints, unless half of the log fills sooner.
	checkpointEvery = 30 * time.Second
	// flushPatience is how long a checkpoint waits for one journal before it also asks the next.
	flushPatience = time.Second
)

// runCheckpoints gets the log's writes into the journals' own files, so that the log can be cut.
func (l *Log) runCheckpoints() {
	for l.await(l.checkpointWake) && l.pause(checkpointEvery, l.checkpointNow) {
		if !l.flushWriters() {
			return
		}
		if !l.applyBacklog() {
			notify.Poke(l.checkpointWake)
		}
		notify.Poke(l.headWake)
		notify.Poke(l.headNow)
	}
}

// flushWriters asks the journals to flush. It asks one at a time, so that the frames never wait behind many syncs in
// the disk's queue. It returns false if the log closes.
func (l *Log) flushWriters() bool {
	l.mu.Lock()
	began := l.end
	l.checkpointedAt = began
	l.stats.Checkpoints++
	writers := slices.SortedFunc(maps.Keys(l.dirty), func(a, b *Writer) int {
		return cmp.Or(cmp.Compare(l.dirty[a], l.dirty[b]), cmp.Compare(a.number, b.number))
	})
	drain(l.checkpointNow)
	l.mu.Unlock()
	for _, w := range writers {
		l.mu.Lock()
		oldest, isDirty := l.dirty[w]
		drain(w.flushed)
		l.mu.Unlock()
		if !isDirty || oldest > began {
			continue // it has flushed by itself
		}
		notify.Poke(w.due)
		if !l.pause(flushPatience, w.flushed) {
			return false
		}
	}
	return true
}

func drain(signal <-chan struct{}) {
	select {
	case <-signal:
	default:
	}
}

// Backlog returns the writes of closed journals that are not applied yet, or nil. A journal applies its own when it opens.
func (l *Log) Backlog() *Backlog {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.abandoned) == 0 {
		return l.inherited
	}
	b := &Backlog{session: l.session, writes: map[uint64][]Write{}}
	for writer, a := range l.abandoned {
		b.writes[writer] = a.writes
	}
	return b
}

// Applied says that a journal has applied its writes from the Backlog, and has durably removed its ID.
func (l *Log) Applied(id ID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if id.Session != l.session {
		return
	}
	delete(l.abandoned, id.Writer)
	if len(l.abandoned) == 0 {
		l.applyErr = nil
	}
	notify.Poke(l.headWake)
}

// applyBacklog calls Config.Apply, and then forgets the backlog. It returns false if that must be repeated.
func (l *Log) applyBacklog() bool {
	b := l.Backlog()
	if b == nil {
		return true
	}
	err := l.cfg.Apply(b)
	if err == nil && b.isWhole {
		err = l.files.remove()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case err == nil && b.isWhole:
		l.inherited = nil
		l.cfg.Logger.Info("the shared log is applied to the replicas' own logs", "replicas", len(b.writes))
	case err == nil:
		l.drop(slices.Sorted(maps.Keys(b.writes)))
		if len(l.abandoned) > 0 && len(l.dropped) == droppedMax {
			l.applyErr = errors.New("apply the shared log: too many replicas have failed: restart the node")
			return true
		}
	case b.isWhole || len(l.abandoned) > 0:
		if l.applyErr == nil {
			l.cfg.Logger.Warn("the shared log has writes that cannot be stored in their replica's own log; it keeps them, and tries again", "err", err)
		}
		l.applyErr = fmt.Errorf("apply the shared log: %w", err)
		return false
	}
	l.applyErr = nil
	return true
}

// drop forgets abandoned writers, as many as the head can name. l.mu is held.
func (l *Log) drop(writers []uint64) {
	for _, writer := range writers {
		if _, has := l.abandoned[writer]; has && len(l.dropped) < droppedMax {
			l.dropped = append(l.dropped, writer)
			delete(l.abandoned, writer)
		}
	}
}
