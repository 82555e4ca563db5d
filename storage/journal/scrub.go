package journal

import (
	"slices"
	"time"
)

// The scrubber is a goroutine that slowly reads all data again and again, to find
// damage while other replicas still have good copies.

const (
	scrubStep  = 256 << 10        // bytes of one read
	scrubPause = 10 * time.Minute // pause between two rounds
)

func (j *Journal) scrub() {
	defer j.background.Done()
	t := time.NewTimer(scrubPause)
	defer t.Stop()
	for {
		select {
		case <-t.C:
		case <-j.quit:
			return
		}
		if !j.scrubLog(t) || !j.scrubSnapshots(t) {
			return
		}
		t.Reset(scrubPause)
	}
}

// throttle is called after n bytes were read. It waits, so that the rate stays below
// Config.ScrubBytes. It returns false if the journal closes.
func (j *Journal) throttle(t *time.Timer, n int) bool {
	t.Reset(time.Duration(float64(n) / float64(j.c.ScrubBytes) * float64(time.Second)))
	select {
	case <-t.C:
		return true
	case <-j.quit:
		return false
	}
}

// scrubLog reads every record that exists when it is called.
func (j *Journal) scrubLog(t *time.Timer) bool {
	j.mu.Lock()
	seq, end := j.index.first, j.index.next
	j.mu.Unlock()
	var buf []byte
	var run []place
	for seq < end {
		run = run[:0]
		j.mu.Lock()
		seq = max(seq, j.index.first)
		run, seq = j.nextRun(run, seq, end)
		j.mu.Unlock()
		if len(run) == 0 {
			continue
		}
		n := j.scrubRun(run, &buf)
		if !j.throttle(t, n) {
			return false
		}
	}
	return true
}

// nextRun returns records that are close together on the disk. It begins at the record with
// the number seq, and leaves out damaged records. It also returns the number at which the
// next run begins. The caller holds j.mu.
func (j *Journal) nextRun(run []place, seq, end uint64) ([]place, uint64) {
	for ; seq < min(end, j.index.next); seq++ {
		if j.index.damaged[seq] != nil {
			if len(run) > 0 {
				return run, seq
			}
			continue
		}
		r := *j.index.at(seq)
		p := place{seq, r, j.segmentOf(r.pos)}
		if len(run) > 0 && (p.g != run[0].g || p.end()-run[0].pos > scrubStep) {
			return run, seq
		}
		run = append(run, p)
	}
	return run, max(seq, end)
}

// scrubRun verifies records and reports damaged ones. It returns the number of bytes
// read.
func (j *Journal) scrubRun(run []place, buf *[]byte) int {
	first, last := &run[0], &run[len(run)-1]
	n := int(last.end() - first.pos)
	if cap(*buf) < n {
		*buf = make([]byte, n)
	}
	b := (*buf)[:n]
	off := int64(first.pos - first.g.base)
	if j.isFinished(first.g) {
		first.g.f.Uncache(off, int64(n)) // read from the disk, not from the system's cache
	}
	err := first.g.readAt(b, first.pos)
	for i := range run {
		p := &run[i]
		piece := b[p.pos-first.pos:]
		if err != nil {
			piece = piece[:p.end()-p.pos]
			if err := p.g.readAt(piece, p.pos); err != nil {
				j.reportDamage(p, err)
				continue
			}
		}
		if _, ok := j.verifyRecord(p, piece); !ok {
			j.reportDamage(p, nil)
		}
	}
	return n
}

// isFinished reports whether a segment gets no more writes.
func (j *Journal) isFinished(g *segment) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return g != j.segs[len(j.segs)-1]
}

// reportDamage reports a damaged record, unless it was trimmed or another record of the
// same entry is readable.
func (j *Journal) reportDamage(p *place, err error) {
	if j.noteDamage(p, err) == ErrDamaged {
		j.c.Damaged(p.op, p.sum)
	}
}

// scrubSnapshots reads every snapshot.
func (j *Journal) scrubSnapshots(t *time.Timer) bool {
	j.mu.Lock()
	snaps := slices.Clone(j.snaps)
	j.mu.Unlock()
	buf := make([]byte, pieceBytes)
	for _, s := range snaps {
		if ok, err := j.scrubSnapshot(t, s, buf); !ok {
			return false
		} else if err != nil {
			j.reportLostSnapshot(s, err)
		}
	}
	return true
}

func (j *Journal) scrubSnapshot(t *time.Timer, s *snapshotFile, buf []byte) (goOn bool, err error) {
	for i := range pieces(s.meta.Size) {
		j.mu.Lock()
		skip := s.removed || s.lost
		j.mu.Unlock()
		if skip {
			return true, nil
		}
		s.f.Uncache(int64(i*pieceBytes), pieceBytes)
		if _, err := s.piece(s.f, i, buf); err != nil {
			return true, err
		}
		if !j.throttle(t, pieceBytes) {
			return false, nil
		}
	}
	return true, nil
}

func (j *Journal) reportLostSnapshot(s *snapshotFile, err error) {
	j.mu.Lock()
	skip := s.removed || j.closed
	s.lost = true
	j.mu.Unlock()
	if !skip {
		j.c.Logger.Warn("journal: a snapshot is damaged", "file", s.name, "err", err)
		j.c.SnapshotLost(s.op)
	}
}
