package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/ncruces/go-sqlite3"

	"github.com/diarchy/diarchy/fsm/sqlite/internal/conn"
)

const (
	walPages    = 8000  // 32 MB; a longer WAL is checkpointed
	boundPages  = 12000 // 48 MB; beside a longer WAL, the writer waits for the checkpoint
	pageBytes   = 4096
	keptBytes   = 48 << 20 // of its file, since writing over it is cheaper than growing it
	shrinkBytes = 64 << 20 // at a time, since a commit truncates the file, and gigabytes would take long
	restPages   = 500      // what may be left to the writer
	roundsMax   = 8        // if writes are faster than the disk, the writer has to wait at some point
	readerWait  = 100 * time.Millisecond
	restartWait = 20 * time.Millisecond // how long the writer waits for queries that still use the WAL
)

// checkpoints keep the WAL short, out of the commands' way. SQLite would checkpoint in a commit, which takes
// seconds after a long read. Here a goroutine copies and syncs until little is left. The writer does that rest
// between two batches, because the WAL starts anew only if a write finds all of it copied.
//
// A writer that outruns the goroutine, as in a replay, would fill the disk. So it waits once the WAL has passed a bound.
// It never waits for a reader: one that holds up the checkpoint raises the bound, until the WAL starts anew.
//
// The WAL may start anew while the goroutine's checkpoint begins. That needs SQLite 3.51.3 or later, which is part of
// the program: earlier versions then lose commits ("the WAL-reset bug" in its wal.html).
type checkpoints struct {
	dir     *conn.Dir
	file    string
	writer  *conn.Conn
	durable bool

	wanted   chan struct{}
	heldUp   chan struct{} // by a reader
	caughtUp chan error
	cancel   context.CancelFunc
	stopped  chan struct{}

	// These are the writer's.
	pages, pagesMax int
	bound           int // in pages
	catchingUp      bool
	paused          bool
}

func startCheckpoints(dir *conn.Dir, file string, writer *conn.Conn, durable bool) (*checkpoints, error) {
	c := &checkpoints{
		dir: dir, file: file, writer: writer, durable: durable, pagesMax: walPages, bound: boundPages,
		wanted: make(chan struct{}, 1), heldUp: make(chan struct{}, 1), caughtUp: make(chan error, 1), stopped: make(chan struct{}),
	}
	if wal, err := os.Stat(dir.Path(file + "-wal")); err == nil { // a migration may have left a long one
		c.raiseBound(int(wal.Size() / pageBytes))
	}
	err := writer.Do(func(raw *sqlite3.Conn) error {
		raw.WALHook(func(_ *sqlite3.Conn, _ string, pages int) error { // in place of SQLite's own checkpoints
			c.pages = pages
			return nil
		})
		return nil
	})
	if err != nil {
		return nil, err
	}
	var ctx context.Context
	ctx, c.cancel = context.WithCancel(context.Background())
	go func() {
		defer close(c.stopped)
		for {
			select {
			case <-c.wanted:
				c.caughtUp <- c.catchUp(ctx)
			case <-ctx.Done():
				return
			}
		}
	}()
	return c, nil
}

func (c *checkpoints) stop() {
	c.cancel()
	<-c.stopped
}

// pause is stop for a writer that goes on. It does not wait for a copy that is under way, which is safe beside any writer.
func (c *checkpoints) pause() {
	c.paused = true
	c.cancel()
}

func (c *checkpoints) afterCommit() error {
	if c.paused {
		return nil
	}
	if !c.catchingUp && c.pages > c.pagesMax {
		c.catchingUp = true
		c.wanted <- struct{}{}
	}
	for c.catchingUp && (c.pages > c.bound || len(c.heldUp)+len(c.caughtUp) > 0) {
		select {
		case <-c.heldUp:
			c.raiseBound(c.pages)
		case err := <-c.caughtUp:
			c.catchingUp = false
			if err != nil {
				return err
			}
			return c.restart()
		case <-c.stopped:
			return nil
		}
	}
	return nil
}

// raiseBound lets a WAL of so many pages grow by half, so that commands go on while it is copied.
func (c *checkpoints) raiseBound(pages int) { c.bound = max(c.bound, pages+pages/2) }

// restart copies the rest, so that the next batch writes at the WAL's beginning.
func (c *checkpoints) restart() error {
	wal, err := os.Stat(c.dir.Path(c.file + "-wal"))
	if err != nil {
		return err
	}
	select {
	case <-c.heldUp: // that reader has ended
	default:
	}
	c.bound = boundPages
	limit := max(keptBytes, wal.Size()-shrinkBytes)
	if c.pagesMax = walPages; limit > keptBytes {
		c.pagesMax = 0 // the file shrinks only when the WAL starts anew
	}
	return c.writer.Do(func(raw *sqlite3.Conn) error {
		if err := cmp.Or(raw.Exec(fmt.Sprint("pragma journal_size_limit = ", limit)), raw.BusyTimeout(restartWait)); err != nil {
			return err
		}
		_, _, err := raw.WALCheckpoint("main", sqlite3.CHECKPOINT_RESTART)
		if errors.Is(err, sqlite3.BUSY) { // a long read has begun: do not wait for it in each batch
			c.pagesMax, err = c.pages+2*restPages, nil
			c.raiseBound(c.pages)
		}
		return cmp.Or(err, raw.BusyTimeout(conn.BusyWait))
	})
}

func (c *checkpoints) catchUp(ctx context.Context) error {
	own, err := c.dir.Open(c.file, conn.Options{})
	if err != nil {
		return err
	}
	defer own.Close()
	if err := cmp.Or(own.Interrupt(ctx), own.Script(synchronous(c.durable))); err != nil {
		return err
	}
	for rounds, before := 0, 0; rounds < roundsMax; {
		pages, copied, err := c.copy(own)
		switch {
		case err != nil:
			return err
		case copied-before > restPages:
			rounds++
		case copied >= 0 && pages-copied <= restPages:
			return nil
		default: // a reader needs the old pages
			select {
			case c.heldUp <- struct{}{}:
			default:
			}
			select {
			case <-time.After(readerWait):
			case <-ctx.Done():
			}
		}
		before = max(before, copied)
	}
	return nil
}

// copy returns how many pages the WAL has, and how many of them are copied; -1 if it met a lock.
func (c *checkpoints) copy(own *conn.Conn) (pages, copied int, err error) {
	err = own.Do(func(raw *sqlite3.Conn) (err error) {
		if pages, copied, err = raw.WALCheckpoint("main", sqlite3.CHECKPOINT_PASSIVE); errors.Is(err, sqlite3.BUSY) {
			copied, err = -1, nil
		}
		return err
	})
	if err == nil && c.durable {
		err = syncFile(c.dir.Path(c.file)) // SQLite leaves that to the checkpoint that reaches the end
	}
	return pages, copied, err
}
