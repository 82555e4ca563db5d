package journal

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
)

// A log has lost its end if it may have had durable records after those that an opening finds. The opening then adds one
// damaged record of unknown op, in place of any number of records, and the log continues in a new segment.
//
// The cause may pass: a disk can be read again, or an operator puts a file back. So the opening stores nothing but its
// number. The cut that makes the loss final waits for the owner's first write. An owner that has no other copy writes
// nothing, and the next opening decides anew.

// The reasons why the end of a log is unknown.
var (
	errEndUnreadable  = errors.New("the disk cannot read the blocks in which the log may continue")
	errEndCutShort    = errors.New("the last file of the log has been cut short")
	errEndMissing     = errors.New("the newest records are missing from the log's files")
	errEndNotShared   = errors.New("the newest records were in the node's shared log, which is lost or damaged")
	errEndFileMissing = errors.New("the node's shared log has records for a file of the log that is missing or cut short")
)

// whyEndIsLost returns nil if the log cannot have had durable records after the end that finish has found.
func (s *scan) whyEndIsLost(segs []*segment) error {
	// The next write begins at "from", or in the first block of a later segment. A part of it may have been found.
	from := roundUp(s.end, block)
	to := roundUp(max(s.end, s.reach), block) + block
	for _, g := range segs {
		hidesWrite := func(pos uint64) bool { return pos >= from && pos != g.base && (pos < to || pos == g.base+block) }
		if slices.ContainsFunc(g.unreadable, hidesWrite) {
			return errEndUnreadable
		}
		if g.lostBytes > 0 && g.end() < to && g.end()+g.lostBytes > from {
			return errEndCutShort
		}
	}
	// Only the boot file proves the last record. That proof may be a second old, and whatever has removed the record may
	// have removed later ones. An unplaced record is the lost end of an earlier opening.
	if n := len(s.damaged); n > 0 && s.tail.seq > s.nextSeen && !s.damaged[n-1].healed && s.damaged[n-1].op != 0 {
		return errEndMissing
	}
	return nil
}

// loseEnd adds the damaged record of unknown op. It takes the rest of the segment, where the disk may be broken.
func (s *scan) loseEnd(segs []*segment) {
	least := roundUp(s.end, block) + block
	end := least
	for _, g := range segs {
		if g.base < least {
			end = max(end, g.end()+g.lostBytes)
		}
	}
	s.attest(end, &tail{seq: s.tail.seq + 1})
}

// pendingCut is what an opening that has found a lost end leaves to the first write.
type pendingCut struct {
	unused []string // the files after the end that cannot continue the log
}

// apply makes the lost end durable, and starts the janitor. The caller holds j.writeLock.
func (p *pendingCut) apply(j *Journal) error {
	if err := j.saveBoot(func(*boot) {}); err != nil { // the state in memory has the cuts already
		return fmt.Errorf("save that the end of the log is lost: %w", err)
	}
	if err := prepareFirstWrite(j, p.unused); err != nil {
		return err
	}
	// An unreadable file that came back would make the next opening lose the end again.
	if err := j.c.FS.SyncDir(filepath.Join(j.c.Dir, logDir)); err != nil {
		return fmt.Errorf("remove the unused segments: %w", err)
	}
	j.pendingCut.Store(nil)
	j.background.Go(j.janitor)
	return nil
}
