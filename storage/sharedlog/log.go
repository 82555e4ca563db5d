package sharedlog

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"runtime"
	"sync"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/internal/faultfs"
)

// Config configures a node's log.
type Config struct {
	FS storage.Files
	// Faults injects faults into FS, as journal.WithFaults does. It may be nil.
	Faults interface {
		Store() error
		Sync() error
	}
	// Dir is the node's directory. No other process may use it.
	Dir string
	// Apply stores a backlog in the files of every journal that the backlog knows. After an error it is called again.
	Apply func(*Backlog) error
	// Allowed reports whether a session may begin. It may wait for the disk. nil allows it.
	Allowed func() bool
	// Free returns the free space of the disk, if it is known. It may be nil.
	Free func() (bytes uint64, known bool)
	// FileBytes is the size of the log, unless the disk has little room; 0: 32 MiB, which is also the limit.
	FileBytes int64
	// ActiveMin is the number of journals that must write within one second for the log to be used; 0: 4. Fewer
	// journals are faster with their own syncs, which a disk serves side by side.
	ActiveMin int
	Logger    *slog.Logger
}

const (
	fileBytesMax  = 32 << 20
	frameBytesMax = 1 << 20
	activeMin     = 4
	noPosition    = math.MaxUint64
)

// Log is a node's shared log. It is safe for concurrent use. Three goroutines work in the background. They write the
// frames (this file), keep the head (session.go), and run checkpoints (checkpoint.go).
//
// Invariants:
//   - start <= durable <= end <= start + size. At most one frame is between durable and end.
//   - The head file's start is not below the field start, and not above any position in dirty and abandoned.
//   - After a failure, no frame is written until the start is at the end. So the frames from the start on have no gap.
//   - No session begins while there is an inherited backlog.
//   - While there is an erasure, start = end, and the log takes no writes.
type Log struct {
	cfg    Config
	opened time.Time

	frameWake      chan struct{} // the next frame has a write
	headWake       chan struct{} // the head may be outdated, or a session is needed
	checkpointWake chan struct{} // there is something for the next checkpoint
	checkpointNow  chan struct{} // the next checkpoint must not wait
	headNow        chan struct{} // the next write of the head must not wait
	quit           chan struct{}
	background     sync.WaitGroup

	files files

	mu                  sync.Mutex // guards the fields below; never held while the disk is used
	session, size       uint64     // 0 until the session begins
	start, durable, end uint64
	checkpointedAt      uint64 // the end when the last checkpoint began
	next                *frame
	failure             error // why the log takes no writes
	isGone              bool  // see CheckFiles; the failure is permanent
	isClosed            bool
	erasers             int      // the calls of Erase in progress
	erasure             *erasure // what they have asked of writeFrames, until it is done

	activity    activity
	lastWriter  uint64
	openWriters int
	dirty       map[*Writer]uint64 // the position before the oldest write that the writer has not flushed
	abandoned   map[uint64]abandoned
	dropped     []uint64 // for the head; only appended to
	inherited   *Backlog // of an earlier session, until it is applied
	applyErr    error
	leftoverErr error // why Open could not remove frames without a head
	stats       Stats
}

// A frame collects the writes for one sync.
type frame struct {
	bytes     []byte
	writes    int
	isDurable bool
	done      chan struct{} // closed when isDurable is set
}

func newFrame(buf []byte) *frame {
	return &frame{bytes: append(buf[:0], make([]byte, frameHeadSize)...), done: make(chan struct{})}
}

// abandoned is what a failed journal has left.
type abandoned struct {
	writes []Write
	oldest uint64 // as in Log.dirty, or noPosition
}

// New returns a log that does not use the disk yet. Call Open before any journal opens.
func New(c Config) *Log {
	c.FileBytes, c.ActiveMin = min(cmp.Or(c.FileBytes, fileBytesMax), fileBytesMax), cmp.Or(c.ActiveMin, activeMin)
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	if c.Faults != nil {
		c.FS = faultfs.Wrap(c.FS, c.Faults)
	}
	signal := func() chan struct{} { return make(chan struct{}, 1) }
	return &Log{
		cfg: c, files: files{fs: c.FS, dir: c.Dir}, opened: time.Now(), quit: make(chan struct{}),
		frameWake: signal(), headWake: signal(), checkpointWake: signal(), checkpointNow: signal(), headNow: signal(),
		next: newFrame(nil), dirty: map[*Writer]uint64{}, abandoned: map[uint64]abandoned{},
	}
}

// Open applies the backlog of an earlier session. If Config.Apply fails, the log keeps the backlog and takes no writes
// until a later call succeeds. Open fails only if it cannot read the log.
func (l *Log) Open() error {
	inherited, err := Read(l.cfg.FS, l.cfg.Dir)
	if err != nil {
		return err
	}
	if damage := inherited.Damage(); damage != nil {
		l.cfg.Logger.Error("the shared log is damaged; the replicas that have used it will not vote until they have been repaired from other nodes", "err", damage)
	}
	var leftoverErr error
	if inherited == nil {
		leftoverErr = l.files.removeLeftover()
	}
	l.mu.Lock()
	l.inherited, l.leftoverErr = inherited, leftoverErr
	l.mu.Unlock()
	if !l.applyBacklog() {
		notify.Poke(l.checkpointWake)
	}
	l.background.Go(l.writeFrames)
	l.background.Go(l.keepHead)
	l.background.Go(l.runCheckpoints)
	return nil
}

// hasRoom reports whether the next frame may grow to n bytes. l.mu is held.
func (l *Log) hasRoom(n int) bool {
	if l.session == 0 || l.failure != nil || l.isClosed || l.erasers > 0 || l.erasure != nil || n > frameBytesMax {
		return false
	}
	space := frameSpace(n)
	return placeFrame(l.end, space, l.size)+space <= l.start+l.size
}

// writeFrames writes one frame at a time. Meanwhile the next one collects writes.
func (l *Log) writeFrames() {
	var spare []byte
	for {
		isOpen := l.await(l.frameWake)
		runtime.Gosched() // on a busy node, the journals that can run add their writes first
		l.mu.Lock()
		f, previousEnd, size, session := l.next, l.end, l.size, l.session
		if f.writes == 0 {
			l.mu.Unlock()
			l.eraseIfAsked()
			if !isOpen {
				return
			}
			continue
		}
		l.next = newFrame(spare)
		pos, hasFailed := placeFrame(previousEnd, frameSpace(len(f.bytes)), size), l.failure != nil
		if !hasFailed {
			l.end = pos + frameSpace(len(f.bytes))
		}
		l.mu.Unlock()
		if !hasFailed {
			f.bytes = sealFrame(f.bytes, session, pos, previousEnd)
			f.isDurable = l.finishFrame(f, l.files.writeFrame(f.bytes, pos, size))
		}
		spare = f.bytes
		close(f.done)
	}
}

// finishFrame takes the result of a frame's write, and reports whether the frame is durable.
func (l *Log) finishFrame(f *frame, err error) bool {
	if err != nil {
		l.fail(fmt.Errorf("write to the shared log: %w", err))
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.durable = l.end
	l.stats.Syncs++
	l.stats.Writes += uint64(f.writes)
	notify.Poke(l.headWake)
	notify.Poke(l.checkpointWake)
	if l.end-l.checkpointedAt > l.size/2 {
		notify.Poke(l.checkpointNow)
	}
	return true
}

// fail makes the log refuse writes, until a checkpoint has emptied it and the head could be written.
func (l *Log) fail(err error) {
	l.mu.Lock()
	isFirst := l.failure == nil
	l.failure = err
	l.mu.Unlock()
	if isFirst {
		l.cfg.Logger.Warn("the shared log is out of use; each replica syncs its own log until it works again", "err", err)
	}
	notify.Poke(l.checkpointWake)
	notify.Poke(l.checkpointNow)
	notify.Poke(l.headWake)
}

// await returns false if the log closes.
func (l *Log) await(wake <-chan struct{}) bool {
	select {
	case <-wake:
		return true
	case <-l.quit:
		return false
	}
}

// pause waits for some time, or until it is told to hurry. It returns false if the log closes.
func (l *Log) pause(d time.Duration, hurry <-chan struct{}) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-hurry:
	case <-l.quit:
		return false
	}
	return true
}

// Stats are counters since Open, and the log's present state.
type Stats struct {
	Writes      uint64 // writes of journals that the log has made durable
	Syncs       uint64 // the syncs for these
	Checkpoints uint64
	// Err is nil, or says why the log takes no writes or cannot be cut. Journals then sync their own files.
	Err error
}

// Stats returns the log's counters.
func (l *Log) Stats() Stats {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.stats
	s.Err = cmp.Or(l.applyErr, l.failure)
	return s
}

// Close ends the session. Call it once, after the journals are closed. It removes the log's files if every journal has
// all its writes. It waits for a disk that hangs, and until it returns, no other Log changes the files.
func (l *Log) Close() (err error) {
	l.mu.Lock()
	l.isClosed = true
	hasSession := l.session != 0
	l.mu.Unlock()
	close(l.quit)
	l.background.Wait()
	if hasSession && l.applyBacklog() && l.isEmpty() && l.files.hasOwnHead() {
		err = l.files.remove()
	}
	return errors.Join(err, l.files.close(), l.files.unlock())
}

// isEmpty reports whether no journal needs the log.
func (l *Log) isEmpty() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.openWriters == 0 && len(l.abandoned) == 0
}
