package journal

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/sharedlog"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// Config holds the identity of a journal's owner, its limits, and its callbacks.
//
// Each callback is called by one goroutine of the journal at a time. A callback must
// not block or call the journal. The exception is Durable, which may call all methods
// but Close. No callback runs before Open returns, or after Close has returned nil.
type Config struct {
	Dir string
	FS  FS // nil: the real file system

	// Format stores these values in the directory. Open refuses a directory that was
	// formatted with other values.
	Cluster, Group [16]byte
	Replica        vsr.ID
	Node           string
	Memory         bool // entries are not stored on disk
	Plain          bool // the owner stores its own bytes in place of the view record (see FormatPlain); log files may be smaller than a batch
	PipelineMax    int
	BatchBytesMax  int

	// SmallBatch keeps the log small until a batch has more than this number of bytes. Only then
	// does the journal reserve room for the largest batches. The owner must call Admits before
	// it accepts a batch. 0: the room is always reserved.
	SmallBatch int
	// ReservedBatches is for how many batches the journal reserves room. 0: PipelineMax. If it is less,
	// the owner must call Admits too.
	ReservedBatches int

	SegmentBytes int64         // size limit of a log file; 0: 64 MiB. The limit is raised if the largest batch needs more
	SegmentFirst int64         // size of the first log file; the files get larger as the log grows; 0: SegmentBytes
	ScrubBytes   int64         // bytes per second that the scrubber reads in the background, to find damaged data; 0: 2 MiB, negative: no scrubbing
	IdleAfter    time.Duration // time from the last write until a mark is written at the end of the log; 0: 50 ms. At least 1 s while other journals of SharedLog are active
	CloseWait    time.Duration // how long Close waits for storage that hangs; 0: 10 s
	Logger       *slog.Logger
	Short        func() bool // true while the disk is short: no old files are kept for reuse then; may be nil
	// MayGrow is asked before the log takes new disk space, with the size of its files and of the next one.
	// While it says no, the disk counts as full. It may call Stats, and may be nil.
	MayGrow func(size, more int64) bool
	// SharedLog lets the journal share its syncs with the node's other journals. It may be nil. After a crash, the
	// log's owner must call [ApplyBacklog] for Dir.
	SharedLog *sharedlog.Log

	Durable      func(vsr.Ticket)           // this write and all before it are durable
	SealFailed   func(vsr.Ticket)           // the received snapshot is incomplete or damaged; called before Durable
	Damaged      func(vsr.Op, vsr.Checksum) // the scrubber found a damaged entry; see Journal.Told
	SnapshotLost func(vsr.Op)               // the scrubber found a damaged snapshot
	Full         func(bool)                 // true: the disk has no room for the log to grow; false: it has room again
	Reserved     func()                     // there may be room now for a batch that was refused; see Journal.Admits
	Synced       func(time.Duration)        // a write of entries is durable, and took this long
	Failed       func(error)                // called once: a write or sync failed, and nothing more is written
}

const (
	segmentBytes = 64 << 20
	scrubBytes   = 2 << 20
	idleAfter    = 50 * time.Millisecond
	closeWait    = 10 * time.Second
)

func (c *Config) setDefaults() {
	c.FS = cmp.Or[FS](c.FS, storage.OS)
	if disk, ok := c.FS.(interface{ SimulatedLogFileBytes() int64 }); ok { // clustersim makes new files frequent
		c.SegmentFirst = cmp.Or(disk.SimulatedLogFileBytes(), c.SegmentFirst)
	}
	c.SegmentBytes = cmp.Or(c.SegmentBytes, segmentBytes)
	c.SegmentFirst = cmp.Or(c.SegmentFirst, c.SegmentBytes)
	c.ScrubBytes = cmp.Or(c.ScrubBytes, scrubBytes)
	c.IdleAfter = cmp.Or(c.IdleAfter, idleAfter)
	c.CloseWait = cmp.Or(c.CloseWait, closeWait)
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	orNoop(&c.Durable)
	orNoop(&c.SealFailed)
	orNoop(&c.SnapshotLost)
	orNoop(&c.Full)
	orNoop(&c.Synced)
	if c.Reserved == nil {
		c.Reserved = func() {}
	}
	orNoop(&c.Failed)
	if c.Damaged == nil {
		c.Damaged = func(vsr.Op, vsr.Checksum) {}
	}
}

func orNoop[T any](f *func(T)) {
	if *f == nil {
		*f = func(T) {}
	}
}

func (c *Config) check() error {
	switch {
	case c.Dir == "":
		return errors.New("journal: configuration: Dir is empty")
	case c.Replica == 0:
		return errors.New("journal: configuration: Replica is 0")
	case len(c.Node) > nodeMax:
		return fmt.Errorf("journal: configuration: Node is longer than %d bytes", nodeMax)
	case c.PipelineMax <= 0 || c.PipelineMax > pipelineMax:
		return fmt.Errorf("journal: configuration: PipelineMax %d is not between 1 and %d", c.PipelineMax, pipelineMax)
	case c.BatchBytesMax <= 0 || c.BatchBytesMax > batchBytesMax:
		return fmt.Errorf("journal: configuration: BatchBytesMax %d is not between 1 and %d", c.BatchBytesMax, batchBytesMax)
	case c.SegmentBytes < 0 || c.SegmentBytes > segmentBytesMax:
		return fmt.Errorf("journal: configuration: SegmentBytes %d is not between 0 and %d", c.SegmentBytes, int64(segmentBytesMax))
	}
	return nil
}

const (
	batchBytesMax   = 256 << 20
	segmentBytesMax = 4 << 30
)

func (c *Config) lock() (io.Closer, error) {
	held, err := c.FS.Lock(filepath.Join(c.Dir, lockName), fmt.Sprintf("node %s (process %d)", c.Node, os.Getpid()))
	if err != nil && !errors.Is(err, ErrLocked) {
		err = fmt.Errorf("lock the directory: %w", err)
	}
	return held, err
}
