package vsrengine

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// snapshotRetry is the pause before the protocol core is asked again for a snapshot. The
// core allows a snapshot when this replica's own log is durable up to the snapshot's
// position. The entries may be committed earlier, because the acknowledgements of other
// replicas can be enough for a commit.
const snapshotRetry = 10 * time.Millisecond

// Snapshot implements engine.Engine.
func (e *replica) Snapshot(ctx context.Context, at engine.Position, payload io.WriterTo) error {
	for {
		s, done, err := e.snapshotAt(at)
		switch {
		case err != nil || done:
			return err
		case s.Header.Op != 0:
			return e.storeSnapshot(ctx, s, payload)
		}
		if err := e.sleep(ctx, snapshotRetry); err != nil {
			return fmt.Errorf("snapshot at position %d: wait for the log up to it to be durable here: %w", at, err)
		}
	}
}

// snapshotAt asks the core for the metadata of a snapshot at a position. The result
// "done" is true if no snapshot is needed, because there is one of this or a later
// position. If the core cannot give the metadata yet, all results are zero, and the
// caller must try again.
func (e *replica) snapshotAt(at engine.Position) (s vsr.Snapshot, done bool, err error) {
	err = e.runInLoop(func() error {
		if newest := e.snapshots.Load(); at == 0 || newest != nil && engine.Position(newest.Next-1) >= at {
			done = true
			return nil
		}
		ops, whole := e.applied.opsAt(vsr.Position(at))
		switch {
		case !whole:
			return engine.ErrInvalid.Because("snapshot at position %d: no batch ends there", at)
		case e.core.Status().Members.Op > ops[0]:
			return engine.ErrConflict.Because("snapshot at position %d: the membership has changed since; take one of a later state", at)
		}
		for _, op := range ops {
			if got, ok := e.core.SnapshotAt(op); ok {
				s = got
				return nil
			}
		}
		return nil
	})
	return s, done, err
}

// storeSnapshot writes the payload, and tells the core when the snapshot is durable.
func (e *replica) storeSnapshot(ctx context.Context, s vsr.Snapshot, payload io.WriterTo) error {
	w, err := e.journal.NewSnapshot(s)
	if err != nil {
		return fmt.Errorf("snapshot: %w", err)
	}
	if _, err := payload.WriteTo(abortableWriter{e, ctx, w}); err != nil {
		w.Abort()
		return fmt.Errorf("snapshot: write: %w", err)
	}
	whole, err := w.Commit()
	if err != nil {
		return fmt.Errorf("snapshot: make durable: %w", err)
	}
	short := e.conf.ShortOfDisk != nil && e.conf.ShortOfDisk()
	retained := e.retainedBeside(whole)
	return e.runInLoop(func() error {
		if short {
			e.core.DropIdlePins()
		}
		e.core.SnapshottedRetaining(whole, retained)
		if e.core.Status().Snapshot == whole.Header.Op {
			e.keptSnapshots = append(e.keptSnapshots, whole)
			e.snapshots.Store(&whole)
		}
		return nil
	})
}

// abortableWriter fails when its context ends or the engine stops.
type abortableWriter struct {
	e   *replica
	ctx context.Context
	w   io.Writer
}

func (c abortableWriter) Write(b []byte) (int, error) {
	if err := c.ctx.Err(); err != nil {
		return 0, err
	}
	if err := c.e.CheckRunning(); err != nil {
		return 0, err
	}
	return c.w.Write(b)
}

// hasRoomFor decides whether the core may see the offer of a snapshot, and sets the field "refused".
func (e *replica) hasRoomFor(s *vsr.Snapshot) bool {
	if e.conf.SnapshotFits == nil || s == nil || e.full { // the core drops these
		return true
	}
	was := e.refused
	fits := s.Next <= e.appliedThrough+1 || e.conf.SnapshotFits(e.conf.Self, int64(min(s.Size, math.MaxInt64))-e.journal.Staged())
	if e.refused = 0; !fits {
		e.refused = s.Next - 1
	}
	if e.refused != was {
		e.refreshStatus()
	}
	return fits
}

// trimSnapshots forgets the snapshots that the core no longer keeps.
func (e *replica) trimSnapshots(w *vsr.Write) {
	e.keptSnapshots = slices.DeleteFunc(e.keptSnapshots, func(s vsr.Snapshot) bool { return w.Trims(s.Header.Op) })
}

// onSnapshotLost handles a snapshot that cannot be read any more. Until there is a
// newer snapshot, the previous one and the log after it replace the damaged one.
func (e *replica) onSnapshotLost(op vsr.Op) {
	e.log.Warn("a snapshot is damaged; the previous one is used instead, if there is one", "op", op)
	e.core.SnapshotLost(op)
	e.keptSnapshots = slices.DeleteFunc(e.keptSnapshots, func(s vsr.Snapshot) bool { return s.Header.Op == op })
	if n := len(e.keptSnapshots); n > 0 {
		newest := e.keptSnapshots[n-1]
		e.snapshots.Store(&newest)
	} else {
		e.snapshots.Store(nil)
	}
}

// restoreIndex is called with the snapshots found at start. If the log still has all
// entries between an older snapshot and the newest one, restoreIndex makes them
// available to the method Entries. Then the older snapshot can replace the newest one if
// the newest one turns out to be damaged.
func (e *replica) restoreIndex(found []vsr.Snapshot) {
	newest := &found[len(found)-1]
	for _, s := range slices.Concat([]vsr.Snapshot{newGroup}, found[:len(found)-1]) {
		var between []vsr.Entry
		for op := s.Header.Op + 1; op <= newest.Header.Op; op++ {
			h, ok := e.core.Held(op)
			if n := len(between); !ok || n > 0 && h.Parent != between[n-1].Checksum {
				break
			}
			between = append(between, vsr.Entry{Header: h})
		}
		if n := len(between); n > 0 && between[n-1].Op == newest.Header.Op && between[n-1].Checksum == newest.Header.Checksum {
			e.applied.restart(s.Header.Op, s.Next)
			e.applied.add(between)
			return
		}
	}
	e.applied.restart(newest.Header.Op, newest.Next)
}

// OpenSnapshot implements engine.Engine. If the newest snapshot cannot be read, the
// core is told, and the previous one is opened.
func (e *replica) OpenSnapshot() (engine.Position, io.ReadCloser, error) {
	if err := e.CheckRunning(); err != nil {
		return 0, nil, err
	}
	for {
		newest := e.snapshots.Load()
		if newest == nil || newest.Next == 1 {
			return 0, nil, engine.ErrNoSnapshot
		}
		op := newest.Header.Op
		s, r, err := e.journal.OpenSnapshot(op)
		switch {
		case err == nil:
			return engine.Position(s.Next - 1), &snapshotReader{ReadCloser: r, e: e, op: op}, nil
		case errors.Is(err, journal.ErrDamaged), errors.Is(err, fs.ErrNotExist) && e.snapshots.Load() == newest:
			if err := e.runInLoop(func() error { e.onSnapshotLost(op); return nil }); err != nil {
				return 0, nil, err
			}
		case e.snapshots.Load() == newest: // otherwise a newer snapshot has replaced this one, and the next iteration opens the newer one
			return 0, nil, fmt.Errorf("open snapshot at position %d: %w", newest.Next-1, err)
		}
	}
}

// OpenOldestSnapshot implements engine.SnapshotKeeper. It leaves damage to those who need the snapshot.
func (e *replica) OpenOldestSnapshot() (engine.Position, io.ReadCloser, error) {
	var oldest vsr.Snapshot
	if err := e.runInLoop(func() error {
		if len(e.keptSnapshots) == 0 || e.keptSnapshots[0].Next == 1 {
			return engine.ErrNoSnapshot
		}
		oldest = e.keptSnapshots[0]
		return nil
	}); err != nil {
		return 0, nil, err
	}
	_, r, err := e.journal.OpenSnapshot(oldest.Header.Op)
	return engine.Position(oldest.Next - 1), r, err
}

// OlderSnapshotBytes implements engine.SnapshotDropper.
func (e *replica) OlderSnapshotBytes() int64 {
	var bytes int64
	if e.runInLoop(func() error {
		for i := 0; i+1 < len(e.keptSnapshots); i++ {
			bytes += int64(e.keptSnapshots[i].Size)
		}
		return nil
	}) != nil {
		return 0
	}
	return bytes
}

// DropOlderSnapshots implements engine.SnapshotDropper. It keeps them if the newest turns out to be damaged.
func (e *replica) DropOlderSnapshots() error {
	_, newest, err := e.OpenSnapshot()
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, newest)
	if err := errors.Join(err, newest.Close()); err != nil {
		return err
	}
	return e.runInLoop(func() error { e.core.DropOlderSnapshots(); return nil })
}

// snapshotReader tells the core if the snapshot turns out to be damaged while it is
// read.
type snapshotReader struct {
	io.ReadCloser
	e  *replica
	op vsr.Op
}

func (r *snapshotReader) Read(b []byte) (int, error) {
	n, err := r.ReadCloser.Read(b)
	if err != nil && errors.Is(err, journal.ErrDamaged) {
		r.e.enqueue(func() { r.e.onSnapshotLost(r.op) })
	}
	return n, err
}

// Entries implements engine.Engine. It returns only entries that the host has already got
// through Announce.
func (e *replica) Entries(from engine.Position, maxBytes int) ([]engine.Entry, engine.Position, error) {
	if err := e.CheckRunning(); err != nil {
		return nil, 0, err
	}
	return e.applied.entries(from, maxBytes)
}

// readBodies reads missing bodies from the journal. It tells the core of the first
// entry that is damaged.
func (e *replica) readBodies(run []vsr.Entry) (int, error) {
	from := firstInJournal(run)
	if from == len(run) {
		return from, nil
	}
	n, err := e.journal.Fill(run[from:])
	if n += from; errors.Is(err, journal.ErrDamaged) {
		x := run[n].Header
		e.enqueue(func() { e.onDamage(x.Op, x.Checksum) })
	}
	return n, err
}

// firstInJournal is the index of the first entry whose body must be read from the
// journal; len(entries) if there is none.
func firstInJournal(entries []vsr.Entry) int {
	for i := range entries {
		if entries[i].InJournal() {
			return i
		}
	}
	return len(entries)
}

// loadFromDisk reads the parts of a message that are on disk, before the message is sent. If an
// entry cannot be read, the message keeps only the entries before it. If nothing is left to
// send, loadFromDisk returns false, and the message must be dropped. The core learns of any
// damage, and repeats what the receiver still needs.
func (e *replica) loadFromDisk(m *vsr.Message) bool {
	if m.Kind == vsr.Chunk {
		return e.loadChunk(m)
	}
	if firstInJournal(m.Entries) == len(m.Entries) {
		return true
	}
	entries := slices.Clone(m.Entries) // the core owns m.Entries
	n, _ := e.readBodies(entries)      // readBodies reports damage to the core
	m.Entries = entries[:n]
	return n > 0
}

func (e *replica) loadChunk(m *vsr.Message) bool {
	data, err := e.journal.ReadChunk(m.Snapshot, m.Seq, int(e.chunkSize(m.Seq)))
	if err != nil {
		if op := m.Snapshot.Header.Op; errors.Is(err, journal.ErrDamaged) {
			e.enqueue(func() { e.onSnapshotLost(op) })
		}
		return false
	}
	m.Data = data
	return true
}

// sleep waits for d. It returns early, with an error, if ctx or the engine ends.
func (e *replica) sleep(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-e.Stopping():
		return e.WhyStopped()
	}
}

// runInLoop makes the loop run f, and returns the result of f.
func (e *replica) runInLoop(f func() error) error {
	if err := e.CheckRunning(); err != nil {
		return err
	}
	result := make(chan error, 1)
	if !e.enqueue(func() { result <- f() }) {
		return e.WhyStopped()
	}
	select {
	case err := <-result:
		return err
	case <-e.Done():
		select {
		case err := <-result:
			return err
		default:
			return e.WhyStopped()
		}
	}
}
