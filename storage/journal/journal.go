package journal

import (
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/storage/internal/twin"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// Journal is the open journal of one replica. Its methods are safe for concurrent use. Two
// goroutines work in the background. The writer writes the queue to the log. The janitor prepares
// new log files, called segments, and removes old ones.
//
// writeLock is held while the log is written. mu is held only briefly: never during a
// write, a read or a callback. bootLock guards the boot file. The comments say
// which fields each lock guards.
type Journal struct {
	c         Config
	seed      uint64 // for the journal's own checksums
	headSeed  uint64 // for the checksums of entry headers
	dirLock   io.Closer
	start     time.Time
	bootCount uint64

	writerWake  chan struct{} // wakes the writer: there are queued writes, or the journal closes
	janitorWake chan struct{} // wakes the janitor
	prepared    chan struct{} // tells the writer that a segment is ready
	quit        chan struct{} // closed at the end: the other goroutines stop
	written     chan struct{} // closed when the writer has ended
	filling     chan struct{} // holds one token while the janitor writes zeros to a prepared segment
	background  sync.WaitGroup

	bytes, oldest         atomic.Int64
	flushes, syncs, wrote atomic.Uint64
	full                  atomic.Bool
	impatient             atomic.Bool   // see StopWaitingForRoom
	roomWanted            atomic.Uint64 // bytes that the next segment must have room for
	grownSize             atomic.Uint64 // size of the next segment, if segments fill up fast
	largeWanted, large    atomic.Bool   // see Admits
	refused               atomic.Bool   // Admits has refused a batch since the last call of askAgain
	left                  atomic.Int64  // bytes left in the current segment

	pendingCut atomic.Pointer[pendingCut] // not nil until the first write, if the end of the log is lost

	writeLock      chan struct{} // holds one token; guards the fields up to segmentBegunAt
	cur            *segment      // the segment to which the next write goes
	at             uint64
	logEnd         uint64 // end of the last record
	marked         uint64 // when the journal is opened again, the files show that the log was durable up to here (see mark)
	tail           tail
	witness        witness
	batch          batch
	record         *twin.File
	recordBuf      []byte
	staging        staging
	sharing        sharing
	idle           *time.Timer
	idleSet        bool          // the timer "idle" is running
	lastWriteAt    time.Duration // since start
	flushesBefore  uint64        // the value of "flushes" when the current segment began
	segmentBegunAt time.Duration // since start

	bootLock  chan struct{} // holds one token
	bootState boot
	bootTwin  *twin.File
	bootBuf   []byte

	executedFile executedFile

	snapMu sync.Mutex // held while a snapshot's file is renamed or removed

	mu             sync.Mutex // guards the fields below
	queue          []vsr.Write
	queuedAt       time.Duration // time since start at which the oldest write in queue was added
	writing        []vsr.Write   // what the writer has taken from j.queue
	inFlight       int           // how many elements of j.writing are not durable yet; they are its last ones
	spare          []vsr.Write
	heals          [][]uint64 // for each vsr.WriteHeal that is not executed yet: the numbers of the damaged records that it will mark as healed
	index          *index
	segs           []*segment // the last one is being written
	ready          []*segment // prepared and still empty
	nextBase       uint64
	trimmed        []*segment
	oldFiles       []oldFile // for reuse, by ascending size
	snaps          []*snapshotFile
	lostFiles      []string       // files of snapshots that cannot be read
	obsolete       []obsoleteFile // files to remove
	snapshotsBegun int            // numbers the temporary files
	executed       vsr.Executed   // not written yet; zero if there is nothing to write
	executedDue    *time.Timer    // tells the janitor to write it
	closing        bool
	failure        error // non-nil: nothing more is written
	closed         bool
}

// Stats are counters since Open, and the present state of the log.
type Stats struct {
	Flushes         uint64 // writes to the log
	Syncs           uint64 // calls of Sync
	Bytes           uint64 // written to the log
	Records         int    // entries in the log
	Damaged         int    // how many of Records are unreadable and not repaired yet
	Segments, Ready int
	Full            bool
}

// Stats returns the journal's counters.
func (j *Journal) Stats() Stats {
	s := Stats{Flushes: j.flushes.Load(), Syncs: j.syncs.Load(), Bytes: j.wrote.Load(), Full: j.full.Load()}
	j.mu.Lock()
	defer j.mu.Unlock()
	s.Records, s.Segments, s.Ready = int(j.index.next-j.index.first), len(j.segs), len(j.ready)
	for _, b := range j.index.damaged {
		if !b.healed {
			s.Damaged++
		}
	}
	return s
}

// Span returns the disk space of the log from one op through another, with the padding between them. Ops that are not
// written yet take none. The result is 0 if the first op has been trimmed.
func (j *Journal) Span(from, through vsr.Op) int64 {
	j.mu.Lock()
	defer j.mu.Unlock()
	first, ok := j.index.newest(from)
	if !ok || from > through {
		return 0
	}
	for seq := first; ok; seq, ok = j.index.older(seq) { // a repair appends the entry again
		first = seq
	}
	last, ok := j.index.newest(through)
	if !ok {
		last = j.index.next - 1
	}
	return max(0, int64(j.index.at(last).end()-j.index.at(first).pos))
}

// Close writes what is queued, marks the end of the log, and releases the directory. If
// storage hangs for longer than Config.CloseWait, Close returns an error, and finishes
// in the background when storage answers.
func (j *Journal) Close() error {
	j.mu.Lock()
	again := j.closing
	j.closing = true
	j.mu.Unlock()
	if again {
		return nil
	}
	notify.Poke(j.writerWake)
	notify.Poke(j.prepared) // the writer may be waiting for a segment that never comes: wake it
	wait := time.NewTimer(j.c.CloseWait)
	defer wait.Stop()
	done := make(chan error, 1)
	go func() { done <- j.shutdown() }()
	select {
	case err := <-done:
		return err
	case <-wait.C:
		n, _ := j.Queued()
		return fmt.Errorf("journal: close %s: storage has not returned within %s; %d bytes may not be durable, and the directory stays locked until it does", j.c.Dir, j.c.CloseWait, n)
	}
}

// shutdown waits for all goroutines and closes all files.
func (j *Journal) shutdown() error {
	<-j.written
	j.register(false)
	close(j.quit)
	j.background.Wait()
	if !j.hasFailed() {
		j.removeObsolete() // the janitor may have ended before it saw them
	}
	j.writeExecuted()
	j.executedFile.close()
	detachErr := j.sharing.close()
	j.mu.Lock()
	j.closed = true // from here on no other goroutine touches the files
	n, failure := len(j.queue)+j.inFlight, j.failure
	j.mu.Unlock()
	var err error
	if n > 0 && failure == nil {
		err = fmt.Errorf("journal: close %s: the disk is full: %d writes are not durable", j.c.Dir, n)
	} else if n > 0 {
		err = fmt.Errorf("journal: close %s: %d writes are not durable: %w", j.c.Dir, n, failure)
	}
	closeAll(j.segs)
	closeAll(j.ready)
	closeAll(j.trimmed)
	for _, s := range j.snaps {
		_ = s.f.Close()
	}
	for _, d := range j.obsolete {
		d.close()
	}
	return errors.Join(err, detachErr, j.record.Close(), j.bootTwin.Close(), j.dirLock.Close())
}
