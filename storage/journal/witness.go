package journal

import (
	"fmt"
	"time"
)

// witness writes marks outside the log's files, in the boot file. They show that records are missing if a file was
// removed, cut short, zeroed or replaced by an older copy. Journal.writeLock guards it.
//
// A witness follows each mark of an idle log, the first write in each segment, and about one write a second of a busy
// log. Writes that are durable in the shared log need none, because that log has them until its checkpoint writes a mark.
type witness struct {
	count       uint64        // of witnesses written by this opening
	nextSeq     uint64        // the boot file proves the records before this number
	unwitnessed int           // writes since the last witness
	since       time.Duration // when the first of them was durable, since Journal.start
}

const (
	// witnessAt is the offset of the witness in each half of the boot file. The halves are written in turn.
	witnessAt = bootSlot - block
	// witnessAfter is how long the writes of a busy log go without a witness.
	witnessAfter = time.Second
	// witnessWritesMin bounds the share of the witness in the syncs of a slow disk, or of a group with few writes.
	witnessWritesMin = 16
)

// afterWrite is called when entries have become durable in the current segment.
func (w *witness) afterWrite(j *Journal) error {
	now := time.Since(j.start)
	if w.unwitnessed == 0 {
		w.since = now
	}
	w.unwitnessed++
	isFirstInSegment := w.nextSeq <= j.cur.firstSeq
	isOverdue := w.unwitnessed >= witnessWritesMin && now-w.since >= witnessAfter
	if !isFirstInSegment && !isOverdue {
		return nil
	}
	return w.write(j)
}

// write records where the log ends.
func (w *witness) write(j *Journal) error {
	w.count++
	w.nextSeq, w.unwitnessed = j.tail.seq, 0
	m := j.nextMark()
	m.pos = w.count%2*bootSlot + witnessAt
	_, err := j.bootTwin.Raw.WriteAt(appendMark(nil, &m, j.seed), int64(m.pos))
	if err == nil {
		err = j.sync(j.bootTwin.Raw)
	}
	if err != nil {
		return fmt.Errorf("save the end of the log: %w", err)
	}
	return nil
}

// readWitness returns the newer witness, or the zero mark.
func readWitness(f File, seed uint64) (m mark) {
	b := make([]byte, markSize)
	for i := range uint64(2) {
		at := i*bootSlot + witnessAt
		if _, err := f.ReadAt(b, int64(at)); err != nil {
			continue
		}
		if w, ok := decodeMark(b, at, seed); ok && w.synced > m.synced {
			m = w
		}
	}
	return m
}
