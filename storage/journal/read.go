package journal

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/diarchy/diarchy/internal/protocol/vsrwire"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// Limits of a disk read that gets several records at once: its size, and the gap between two
// of the records.
const (
	readSpanMax = 1 << 20
	readGapMax  = 64 << 10
)

// place is the location of a record.
type place struct {
	seq uint64
	rec
	g *segment
}

// Body returns the body of an entry, which may still be queued for writing. If the
// entry is damaged, the journal remembers the damage.
func (j *Journal) Body(op vsr.Op, sum vsr.Checksum) ([]byte, error) {
	one := []vsr.Entry{{Header: vsr.Header{Op: op, Checksum: sum, Size: 1}}}
	if _, err := j.Fill(one); err != nil {
		return nil, err
	}
	return one[0].Body, nil
}

// Fill reads missing bodies, in order, and returns the number of complete entries at
// the front. Entries without a body need Op, Checksum and a Size above 0; Fill replaces
// them with the whole entry. The error says why the next entry cannot be read:
// [ErrDamaged] (the journal remembers the damage), [ErrGone] or [ErrClosed].
func (j *Journal) Fill(es []vsr.Entry) (n int, err error) {
	for n < len(es) {
		if es[n].Body != nil || es[n].Size == 0 {
			n++
			continue
		}
		filled, err := j.FillRun(es[n:])
		n += filled
		if err != nil {
			return n, err
		}
	}
	return n, nil
}

// FillRun is one step of [Journal.Fill]. It reads the first entry, which must lack its
// body. With the same disk read, it also gets the entries after it that are close by on disk.
// It fills at least one entry, or returns an error.
func (j *Journal) FillRun(es []vsr.Entry) (n int, err error) {
	for n == 0 {
		if n, err = j.fillRun(es); err != nil {
			return n, fmt.Errorf("journal: read op %d: %w", es[n].Op, err)
		}
	}
	return n, nil
}

// fillRun returns 0 and no error if it has found a damaged record, and the entry has another record.
func (j *Journal) fillRun(es []vsr.Entry) (n int, err error) {
	j.mu.Lock()
	if j.closed {
		j.mu.Unlock()
		return 0, ErrClosed
	}
	if e, ok := j.queuedEntry(es[0].Op, es[0].Checksum); ok {
		j.mu.Unlock()
		es[0] = e
		return 1, nil
	}
	run, err := j.locateRun(es)
	j.mu.Unlock()
	if err != nil {
		return 0, err
	}
	buf, run, err := j.readRun(run)
	if err != nil {
		return 0, j.noteDamage(&run[0], err)
	}
	// Callers that keep bodies count only their lengths. Under light load, most of buf is padding.
	isSparse := len(buf) > 2*recordBytes(run)
	for i := range run {
		p := &run[i]
		e, ok := j.verifyRecord(p, buf[p.pos-run[0].pos:])
		switch {
		case ok:
			if es[i] = e; isSparse {
				es[i].Body = append([]byte{}, e.Body...)
			}
		case i > 0:
			return i, nil // the next call starts at this entry and handles the damage
		default:
			return 0, j.noteDamage(p, nil)
		}
	}
	return len(run), nil
}

func recordBytes(run []place) (n int) {
	for i := range run {
		n += frameHead + int(run[i].size)
	}
	return n
}

// readRun reads a run of records with one disk read. If that fails, it reads only the
// first record.
func (j *Journal) readRun(run []place) ([]byte, []place, error) {
	first, last := &run[0], &run[len(run)-1]
	buf := make([]byte, last.end()-first.pos)
	err := first.g.readAt(buf, first.pos)
	if err != nil && len(run) > 1 {
		return j.readRun(run[:1])
	}
	return buf, run, err
}

// queuedEntry returns an entry that is not yet durable. j.mu is held.
func (j *Journal) queuedEntry(op vsr.Op, sum vsr.Checksum) (vsr.Entry, bool) {
	for _, ws := range [][]vsr.Write{j.queue, j.writing[len(j.writing)-j.inFlight:]} {
		for i := len(ws) - 1; i >= 0; i-- {
			if w := &ws[i]; w.Kind == vsr.WriteEntry && w.Entry.Op == op && w.Entry.Checksum == sum {
				return vsr.Entry{Header: w.Entry.Header, Body: notNil(w.Entry.Body)}, true
			}
		}
	}
	return vsr.Entry{}, false
}

func notNil(b []byte) []byte {
	if b == nil {
		return []byte{}
	}
	return b
}

// locateRun finds the records of the first entry, and of the following ones that are close
// enough for a single disk read. j.mu is held.
func (j *Journal) locateRun(es []vsr.Entry) ([]place, error) {
	first, err := j.locate(es[0].Op, es[0].Checksum)
	if err != nil {
		return nil, err
	}
	run := []place{first}
	end := first.end()
	for i := 1; i < len(es) && es[i].Body == nil && es[i].Size > 0; i++ {
		p, err := j.locate(es[i].Op, es[i].Checksum)
		if err != nil || p.g != first.g || p.pos < end || p.pos-end > readGapMax || p.end()-first.pos > readSpanMax {
			break
		}
		run, end = append(run, p), p.end()
	}
	return run, nil
}

// locate finds the readable record of an entry. j.mu is held.
func (j *Journal) locate(op vsr.Op, sum vsr.Checksum) (place, error) {
	seq, ok, damaged := j.index.find(op, sum)
	switch {
	case ok:
		r := *j.index.at(seq)
		return place{seq, r, j.segmentOf(r.pos)}, nil
	case damaged:
		return place{}, ErrDamaged
	}
	return place{}, ErrGone
}

// segmentOf returns the segment that contains a position. j.mu is held.
func (j *Journal) segmentOf(pos uint64) *segment {
	i, begins := slices.BinarySearchFunc(j.segs, pos, func(g *segment, pos uint64) int { return cmp.Compare(g.base, pos) })
	if !begins {
		i = max(i-1, 0)
	}
	return j.segs[i]
}

func (j *Journal) verifyRecord(p *place, b []byte) (vsr.Entry, bool) {
	pre, ok := decodePrefix(b, p.pos, j.seed)
	if !ok || pre.before.seq != p.seq || pre.length != vsrwire.HeaderSize+p.size {
		return vsr.Entry{}, false
	}
	h, err := vsrwire.DecodeHeader(b[prefixSize:])
	if err != nil || h.Checksum != p.sum || h.Sum(j.headSeed) != h.Checksum || h.Size != p.size {
		return vsr.Entry{}, false
	}
	end := frameHead + int(h.Size)
	body := b[frameHead:end:end]
	return vsr.Entry{Header: h, Body: body}, vsr.BodySum(body) == h.BodyChecksum
}

// noteDamage remembers that a record is damaged, unless it was trimmed meanwhile. It
// returns nil if another record of the same entry is readable.
func (j *Journal) noteDamage(p *place, err error) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	switch {
	case j.closed:
		return ErrClosed
	case p.g.trimmed.Load() || !j.index.contains(p.seq):
		return ErrGone
	}
	if j.index.damaged[p.seq] == nil {
		j.index.damaged[p.seq] = &damagedRecord{}
		j.c.Logger.Warn("journal: a record is damaged", "dir", j.c.Dir, "op", p.op, "position", p.pos, "err", err)
	}
	if _, ok, _ := j.index.find(p.op, p.sum); ok {
		return nil
	}
	return ErrDamaged
}
