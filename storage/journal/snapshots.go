package journal

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// SnapshotWriter writes the payload of a new snapshot.
type SnapshotWriter struct {
	j     *Journal
	s     vsr.Snapshot
	w     *snapWriter
	dirty uint64
	err   error
	over  bool
}

// NewSnapshot begins a snapshot with this metadata, except Size and Sum, which are
// computed from the payload. The snapshot exists only after Commit has returned nil.
func (j *Journal) NewSnapshot(s vsr.Snapshot) (*SnapshotWriter, error) {
	j.mu.Lock()
	usable := !j.closing && j.failure == nil
	j.snapshotsBegun++
	n := j.snapshotsBegun
	j.mu.Unlock()
	if !usable {
		return nil, fmt.Errorf("journal: begin a snapshot: %w", ErrClosed)
	}
	w, err := j.c.newSnapWriter(filepath.Join(j.c.Dir, snapDir, fmt.Sprintf("taken-%d%s", n, tmpSuffix)))
	if err != nil {
		j.makeRoomIfFull(err)
		return nil, fmt.Errorf("journal: begin a snapshot: %w", err)
	}
	return &SnapshotWriter{j: j, s: s, w: w}, nil
}

// Write implements io.Writer. Large payloads are synced in steps, so that neither
// Commit nor a sync of the log has to wait for the whole payload.
func (w *SnapshotWriter) Write(b []byte) (int, error) {
	if w.err == nil && w.j.hasFailed() {
		w.err = ErrClosed
	}
	if w.err == nil {
		w.err = w.w.write(b)
		w.dirty += uint64(len(b))
	}
	if w.err == nil && w.dirty >= syncEvery {
		w.dirty = 0
		w.err = w.w.f.Sync()
	}
	if w.err != nil {
		w.j.makeRoomIfFull(w.err)
		return 0, fmt.Errorf("journal: write a snapshot: %w", w.err)
	}
	return len(b), nil
}

// Commit makes the snapshot durable, reads it back once to verify it, and installs it.
// It returns the complete metadata. If it returns an error, there is no snapshot, unless
// there already was one at this op.
func (w *SnapshotWriter) Commit() (vsr.Snapshot, error) {
	if w.over {
		return vsr.Snapshot{}, fmt.Errorf("journal: commit a snapshot: %w", ErrClosed)
	}
	err := w.err
	if err == nil && w.j.hasFailed() {
		err = ErrClosed
	}
	if err == nil {
		w.s.Size, w.s.Sum = w.w.size, w.w.sum()
		err = w.w.seal(&w.s, w.j.headSeed)
	}
	if err == nil {
		w.w.f.Uncache(0, int64(w.s.Size))
		err = w.j.installSnapshot(w.w, &w.s, true)
	}
	if err != nil {
		w.Abort()
		w.j.makeRoomIfFull(err)
		return vsr.Snapshot{}, fmt.Errorf("journal: commit a snapshot: %w", err)
	}
	w.over = true
	return w.s, nil
}

// Abort discards the snapshot. After Commit it does nothing.
func (w *SnapshotWriter) Abort() {
	if !w.over {
		w.over = true
		_ = w.w.discard()
	}
}

// installSnapshot renames a sealed file to its final name and adds it to the snapshots.
func (j *Journal) installSnapshot(w *snapWriter, s *vsr.Snapshot, readBack bool) (err error) {
	made, err := j.c.openStored(w.name, s.Header.Op, j.headSeed)
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, made.f.Close())
		}
	}()
	if readBack {
		if err := made.verify(j.throttledRead()); err != nil {
			return fmt.Errorf("read it back: %w", err)
		}
	}
	j.snapMu.Lock()
	defer j.snapMu.Unlock()
	name := snapshotName(j.c.Dir, s.Header.Op)
	if err := j.c.FS.Rename(w.name, name); err != nil {
		return err
	}
	w.name, made.name = name, name
	sameOp := func(o *snapshotFile) bool { return o.op == s.Header.Op }
	j.mu.Lock()
	w.hasReplaced = slices.ContainsFunc(j.snaps, sameOp)
	j.mu.Unlock()
	if err := j.c.FS.SyncDir(filepath.Dir(name)); err != nil {
		return err
	}
	_ = w.f.Close()
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.closed {
		return ErrClosed
	}
	j.dropSnapshots(sameOp)
	j.snaps = append(j.snaps, made)
	slices.SortFunc(j.snaps, func(a, b *snapshotFile) int { return cmp.Compare(a.op, b.op) })
	j.dropUnreadable(s.Header.Op)
	notify.Poke(j.janitorWake)
	return nil
}

// throttledRead returns a function to call after each piece of a long read. That
// function sleeps as needed to limit the rate, because the log uses the same disk.
func (j *Journal) throttledRead() func(read int) error {
	begin, all := time.Now(), 0
	return func(read int) error {
		all += read
		ahead := time.Duration(float64(all)/readBackBytes*float64(time.Second)) - time.Since(begin)
		if ahead < time.Millisecond {
			return nil
		}
		select {
		case <-time.After(ahead):
			return nil
		case <-j.quit:
			return ErrClosed
		}
	}
}

// readBackBytes is the rate at which a new snapshot is read back, in bytes per second.
const readBackBytes = 256 << 20

// dropSnapshots forgets the matching snapshots. The janitor, a background goroutine of the
// journal, closes and removes their files. The caller holds j.mu.
func (j *Journal) dropSnapshots(matches func(*snapshotFile) bool) {
	j.snaps = slices.DeleteFunc(j.snaps, func(s *snapshotFile) bool {
		if !matches(s) {
			return false
		}
		s.removed = true
		j.obsolete = append(j.obsolete, obsoleteFile{s.name, s.f})
		return true
	})
}

// dropUnreadable forgets the unreadable snapshots up to an op, because a newer snapshot
// replaces them. j.mu is held.
func (j *Journal) dropUnreadable(op vsr.Op) {
	j.lostFiles = slices.DeleteFunc(j.lostFiles, func(name string) bool {
		at, _ := numberOf(filepath.Base(name), snapSuffix)
		if vsr.Op(at) > op {
			return false
		}
		j.obsolete = append(j.obsolete, obsoleteFile{name: name})
		return true
	})
}

// trimSnapshots forgets the snapshots that a vsr.WriteTrim names.
func (j *Journal) trimSnapshots(w *vsr.Write) {
	op := w.Snapshot.Header.Op
	j.mu.Lock()
	defer j.mu.Unlock()
	j.dropSnapshots(func(s *snapshotFile) bool { return w.Trims(s.op) })
	j.dropUnreadable(op - min(op, 1))
}

// removeObsolete removes the files of forgotten snapshots.
func (j *Journal) removeObsolete() {
	j.snapMu.Lock()
	defer j.snapMu.Unlock()
	j.mu.Lock()
	list := j.obsolete
	j.obsolete = nil
	kept := make(map[string]bool, len(j.snaps))
	for _, s := range j.snaps {
		kept[s.name] = true
	}
	j.mu.Unlock()
	for _, d := range list {
		d.close()
		if kept[d.name] {
			continue // a new snapshot has this name now
		}
		if err := j.c.removeAll([]string{d.name}); err != nil { // removeAll ignores missing files: a file may be in the list twice
			j.c.Logger.Warn("journal: an old snapshot cannot be removed", "file", d.name, "err", err)
		}
	}
}

// snapshot returns the snapshot at op, if it is readable.
func (j *Journal) snapshot(op vsr.Op) (*snapshotFile, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.closed {
		return nil, ErrClosed
	}
	for _, s := range j.snaps {
		switch {
		case s.op != op:
		case s.lost:
			return nil, ErrDamaged
		default:
			return s, nil
		}
	}
	return nil, ErrGone
}

// snapshotFailed finds out why a snapshot could not be read, and remembers damage.
func (j *Journal) snapshotFailed(s *snapshotFile, err error) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	switch {
	case j.closed:
		return ErrClosed
	case s.removed:
		return ErrGone
	}
	s.lost = s.lost || errors.Is(err, ErrDamaged)
	return err
}

// OpenSnapshot opens the snapshot at an op. The reader verifies each piece before it
// returns any of its bytes.
func (j *Journal) OpenSnapshot(op vsr.Op) (vsr.Snapshot, io.ReadCloser, error) {
	s, err := j.snapshot(op)
	if err != nil {
		return vsr.Snapshot{}, nil, fmt.Errorf("journal: open the snapshot at op %d: %w", op, err)
	}
	f, err := j.c.FS.OpenFile(s.name, os.O_RDONLY)
	if err != nil {
		return vsr.Snapshot{}, nil, fmt.Errorf("journal: open the snapshot at op %d: %w", op, j.snapshotFailed(s, err))
	}
	return s.meta, &snapReader{j: j, s: s, f: f, buf: make([]byte, pieceBytes)}, nil
}

type snapReader struct {
	j    *Journal
	s    *snapshotFile
	f    File
	next uint64 // next piece to read
	buf  []byte
	rest []byte
}

func (r *snapReader) Read(b []byte) (int, error) {
	if len(r.rest) == 0 {
		if r.next == pieces(r.s.meta.Size) {
			return 0, io.EOF
		}
		piece, err := r.s.piece(r.f, r.next, r.buf)
		if err != nil {
			return 0, fmt.Errorf("journal: read the snapshot at op %d: %w", r.s.op, r.j.snapshotFailed(r.s, err))
		}
		r.rest = piece
		r.next++
	}
	n := copy(b, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}

func (r *snapReader) Close() error { return r.f.Close() }

// ReadChunk reads and verifies up to n bytes of a snapshot's payload.
func (j *Journal) ReadChunk(want *vsr.Snapshot, off uint64, n int) ([]byte, error) {
	s, err := j.snapshot(want.Header.Op)
	if err == nil && (s.meta.Sum != want.Sum || off >= s.meta.Size || n <= 0) {
		err = ErrGone
	}
	if err != nil {
		return nil, fmt.Errorf("journal: read from the snapshot at op %d: %w", want.Header.Op, err)
	}
	end := min(off+uint64(n), s.meta.Size)
	first, last := off/pieceBytes, (end-1)/pieceBytes
	buf := make([]byte, (last-first+1)*pieceBytes)
	for i := first; i <= last; i++ {
		if _, err := s.piece(s.f, i, buf[(i-first)*pieceBytes:]); err != nil {
			return nil, fmt.Errorf("journal: read from the snapshot at op %d: %w", want.Header.Op, j.snapshotFailed(s, err))
		}
	}
	from := first * pieceBytes
	return buf[off-from : end-from : end-from], nil
}

// openSnapshots opens all snapshots. The newest one is read completely, unless it is
// too large. Other damage is found later, because each read verifies its pieces.
func (c *Config) openSnapshots(seed uint64) (snaps []*snapshotFile, lost []string, err error) {
	names, err := c.FS.ReadDir(filepath.Join(c.Dir, snapDir))
	if err != nil {
		return nil, nil, fmt.Errorf("list the snapshots: %w", err)
	}
	for _, n := range names { // first, so that an error leaves no file open
		if strings.HasSuffix(n, tmpSuffix) {
			if err := c.FS.Remove(filepath.Join(c.Dir, snapDir, n)); err != nil {
				return nil, nil, fmt.Errorf("remove an unfinished snapshot: %w", err)
			}
		}
	}
	for _, n := range names {
		name := filepath.Join(c.Dir, snapDir, n)
		op, ok := numberOf(n, snapSuffix)
		if !ok {
			continue
		}
		s, err := c.openStored(name, vsr.Op(op), seed)
		if err != nil {
			c.Logger.Warn("journal: a snapshot is damaged", "file", name, "err", err)
			lost = append(lost, name)
			continue
		}
		snaps = append(snaps, s)
	}
	if n := len(snaps); n > 0 && snaps[n-1].meta.Size <= verifyMax {
		if err := snaps[n-1].verify(nil); err != nil {
			c.Logger.Warn("journal: a snapshot is damaged", "file", snaps[n-1].name, "err", err)
			lost = append(lost, snaps[n-1].name)
			_ = snaps[n-1].f.Close()
			snaps = snaps[:n-1]
		}
	}
	return snaps, lost, nil
}

// verifyMax is the size up to which the newest snapshot is read completely at start.
const verifyMax = 64 << 20
