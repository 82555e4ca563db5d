package journal

import (
	"errors"
	"fmt"
	"path/filepath"
	"sync/atomic"

	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// staging is a snapshot that is being received. Only the journal's writer goroutine changes it.
// No other replica relies on the chunks before the snapshot is complete. So if the disk is full,
// only the last step (vsr.WriteSeal) fails, and the replica continues.
type staging struct {
	w       *snapWriter
	failure error        // why the received bytes cannot become a snapshot
	dirty   uint64       // bytes since the last sync began
	syncing chan error   // result of a sync in the background; nil if there is none
	bytes   atomic.Int64 // in the file of w
}

// Staged returns the size of an unfinished snapshot that is or was being received. The next one takes its place.
func (j *Journal) Staged() int64 { return j.staging.bytes.Load() }

// chunk writes the next chunk. A chunk at offset 0 starts a new snapshot.
func (g *staging) chunk(j *Journal, w *vsr.Write) error {
	if w.Offset == 0 {
		g.discard(j)
		g.failure = nil
		var err error
		if g.w, err = j.c.newSnapWriter(filepath.Join(j.c.Dir, snapDir, "received"+tmpSuffix)); err != nil {
			return g.giveUp(j, fmt.Errorf("begin to receive a snapshot: %w", err))
		}
	}
	switch {
	case g.failure != nil:
		return nil
	case g.w == nil || g.w.size != w.Offset:
		return g.giveUp(j, errOrder)
	}
	if err := g.w.write(w.Data); err != nil {
		return g.giveUp(j, fmt.Errorf("write a received chunk: %w", err))
	}
	g.bytes.Add(int64(len(w.Data)))
	g.dirty += uint64(len(w.Data))
	return g.syncBehind(j)
}

var errOrder = errors.New("chunks are missing or out of order")

// giveUp records why this snapshot will fail. It returns nil if the cause is a full
// disk or a missing chunk, because the replica can continue after those. It returns all
// other errors.
func (g *staging) giveUp(j *Journal, err error) error {
	g.failure = err
	j.makeRoomIfFull(err)
	if errors.Is(err, errOrder) || storage.IsFull(err) {
		return nil
	}
	return err
}

// syncBehind syncs received bytes in the background. Otherwise the last step
// (vsr.WriteSeal), or a sync of the log, would have to wait until the whole snapshot is
// synced.
func (g *staging) syncBehind(j *Journal) error {
	if g.syncing != nil {
		select {
		case err := <-g.syncing:
			g.syncing = nil
			if err != nil {
				return g.giveUp(j, fmt.Errorf("sync a received snapshot: %w", err))
			}
		default:
			return nil
		}
	}
	if g.dirty >= syncEvery {
		g.dirty = 0
		done := make(chan error, 1)
		g.syncing = done
		f := g.w.f
		go func() { done <- f.Sync() }()
	}
	return nil
}

// seal turns the received bytes into a snapshot, if they are complete and intact.
func (g *staging) seal(j *Journal, w *vsr.Write) error {
	if w.Snapshot.Size == 0 {
		if err := g.chunk(j, &vsr.Write{}); err != nil { // an empty snapshot has no chunks, so its file must be created here
			return err
		}
	}
	err := g.install(j, w.Snapshot)
	if err == nil {
		return nil
	}
	j.c.Logger.Warn("journal: a received snapshot is discarded", "op", w.Snapshot.Header.Op, "err", err)
	g.discard(j)
	g.failure = err
	if !errors.Is(err, errOrder) && !errors.Is(err, ErrDamaged) && !storage.IsFull(err) {
		return fmt.Errorf("make a received snapshot durable: %w", err)
	}
	j.c.SealFailed(w.Ticket)
	return nil
}

func (g *staging) install(j *Journal, s *vsr.Snapshot) error {
	switch {
	case g.failure != nil:
		return fmt.Errorf("%w: %w", errOrder, g.failure)
	case g.w == nil:
		return errOrder
	case g.w.size != s.Size || g.w.sum() != s.Sum:
		return fmt.Errorf("received %d bytes with checksum %x, expected %d with %x: %w", g.w.size, uint64(g.w.sum()), s.Size, uint64(s.Sum), ErrDamaged)
	}
	if err := g.waitSync(); err != nil {
		return err
	}
	if err := g.w.seal(s, j.headSeed); err != nil {
		return err
	}
	if err := j.installSnapshot(g.w, s, false); err != nil {
		return err
	}
	g.w = nil
	g.bytes.Store(0)
	return nil
}

func (g *staging) waitSync() error {
	if g.syncing == nil {
		return nil
	}
	err := <-g.syncing
	g.syncing = nil
	return err
}

func (g *staging) discard(j *Journal) {
	_ = g.waitSync()
	if g.w != nil {
		if err := g.w.discard(); err != nil {
			j.c.Logger.Warn("journal: cannot remove an unfinished snapshot", "file", g.w.name, "err", err)
		}
		g.w = nil
	}
	g.dirty = 0
	g.bytes.Store(0)
}

// close closes the file and removes it. If the journal has failed, the file stays, because
// a failed journal must not change the disk any more. The next opening of the journal
// removes the file.
func (g *staging) close(j *Journal) {
	if !j.hasFailed() {
		g.discard(j)
		return
	}
	_ = g.waitSync()
	if g.w != nil {
		_ = g.w.f.Close()
	}
}
