package oldstore

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/diarchy/diarchy/internal/base/files/durable"
	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/hashicorp/raft"
)

// Log adds to raft-wal and raft-boltdb what they lack: a checksum for each entry, and a
// note of where the log ends.
//
// The checksum is stored in the entry's AppendedAt, as a time more than a thousand years from
// now. raft uses that field only to measure how old entries are. So releases without checksums
// can still read the entries. An entry with an ordinary time has no checksum.
//
// The note is a small file beside the store. It is written after each append, so it names only
// entries that were stored. If the log ends before the entry that the note names, that entry
// counts as lost. raft-wal alone cannot notice such a loss: it treats a damaged last entry like
// one that was never completely written.
//
// An ordinary append does not sync the note, so a power cut may bring back an older note. That
// does no harm, because the older note names an earlier entry of the log. But when the end of the
// log moves back, the note is synced (noteEnd). Otherwise a power cut could bring back a note that
// names an entry deleted on purpose, and that entry would count as lost.
type Log struct {
	logstore.Backend
	note noteStore

	mu  sync.Mutex // compaction runs at the same time as appends
	end entryID
	buf [noteBytes]byte
}

// entryID identifies an entry of the log.
type entryID struct{ term, index uint64 }

// noteStore is the part of *os.File that the note needs.
type noteStore interface {
	io.ReaderAt
	io.WriterAt
	io.Closer
	Sync() error
}

const (
	noteFile  = "log-end"
	noteBytes = 24

	// A checksum is stored as a time: its low 29 bits are the nanoseconds, and its other bits
	// are the seconds after summedFrom, which is in the year 3058.
	summedFrom = 1 << 35
	nanoBits   = 29
)

func sumAsTime(sum uint64) time.Time {
	return time.Unix(summedFrom|int64(sum>>nanoBits), int64(sum&(1<<nanoBits-1))).UTC()
}

func openSummed(dir string, open func() (logstore.Backend, error)) (l *Log, err error) {
	l = &Log{}
	err = logstore.CatchPanic(func() (err error) {
		l.Backend, err = open()
		return err
	})
	if err != nil {
		return nil, err
	}
	if err = l.begin(dir); err != nil {
		return nil, errors.Join(err, l.Backend.Close())
	}
	return l, nil
}

func (l *Log) begin(dir string) error {
	path := filepath.Join(dir, noteFile)
	// Read the note from the disk, not from the page cache: the cache may hold a note that the
	// previous process failed to sync.
	if err := forgetCached(path); err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return fmt.Errorf("open the note of the log's end: %w", err)
	}
	if err := durable.SyncDir(dir); err != nil { // for the names of the store and the note
		return errors.Join(err, f.Close())
	}
	l.note = f
	b := make([]byte, noteBytes)
	if _, _ = l.note.ReadAt(b, 0); binary.LittleEndian.Uint64(b[16:]) == xxhash.Sum64(b[:16]) {
		l.end = entryID{term: binary.LittleEndian.Uint64(b), index: binary.LittleEndian.Uint64(b[8:])}
	}
	return nil
}

// noteEnd writes the term and index of the log's last entry into the note. It syncs the note if
// the log's end has not moved forward: the entry that the old note names may no longer exist.
// The caller holds mu.
func (l *Log) noteEnd(end entryID) error {
	b := l.buf[:0]
	b = binary.LittleEndian.AppendUint64(b, end.term)
	b = binary.LittleEndian.AppendUint64(b, end.index)
	b = binary.LittleEndian.AppendUint64(b, xxhash.Sum64(b))
	if _, err := l.note.WriteAt(b, 0); err != nil {
		return fmt.Errorf("note the log's end: %w", err)
	}
	if end.index <= l.end.index {
		if err := l.note.Sync(); err != nil {
			return fmt.Errorf("sync the note of the log's end: %w", err)
		}
	}
	l.end = end
	return nil
}

// sumOf returns the checksum of the whole entry.
func sumOf(l *raft.Log) uint64 {
	var d xxhash.Digest
	d.Reset()
	var b [18]byte
	binary.LittleEndian.PutUint64(b[:], l.Index)
	binary.LittleEndian.PutUint64(b[8:], l.Term)
	b[16], b[17] = byte(l.Type), byte(len(l.Extensions))
	_, _ = d.Write(b[:])
	_, _ = d.Write(l.Extensions)
	_, _ = d.Write(l.Data)
	return d.Sum64()
}

// GetLog implements raft.LogStore. For a damaged entry it returns a *logstore.LostError.
func (l *Log) GetLog(index uint64, into *raft.Log) error {
	*into = raft.Log{} // raft-boltdb would decode into the old slices, which may be those of a cached entry
	err := logstore.CatchPanic(func() error { return l.Backend.GetLog(index, into) })
	if err != nil {
		first, _ := l.FirstIndex()
		last, _ := l.LastIndex()
		if errors.Is(err, raft.ErrLogNotFound) && (index < first || index > last) {
			return err
		}
		return fmt.Errorf("%w: %v", &logstore.LostError{Index: index}, err) // %v: callers must not see raft.ErrLogNotFound
	}
	at := into.AppendedAt
	into.AppendedAt = time.Time{}
	if into.Index != index || at.Unix() >= summedFrom && !at.Equal(sumAsTime(sumOf(into))) {
		return &logstore.LostError{Index: index}
	}
	return nil
}

// StoreLog implements raft.LogStore.
func (l *Log) StoreLog(log *raft.Log) error { return l.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore.
func (l *Log) StoreLogs(logs []*raft.Log) error {
	summed, all := make([]raft.Log, len(logs)), make([]*raft.Log, len(logs))
	for i, log := range logs {
		summed[i] = *log
		summed[i].AppendedAt = sumAsTime(sumOf(log))
		all[i] = &summed[i]
	}
	if err := logstore.CatchPanic(func() error { return l.Backend.StoreLogs(all) }); err != nil {
		return err
	}
	last := logs[len(logs)-1]
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.noteEnd(entryID{last.Term, last.Index})
}

// DeleteRange implements raft.LogStore.
func (l *Log) DeleteRange(low, high uint64) error {
	if err := l.clearNote(high); err != nil { // first, so that the note never names a deleted entry
		return err
	}
	return logstore.CatchPanic(func() error { return l.Backend.DeleteRange(low, high) })
}

// clearNote clears the note unless it names an entry after the given index.
func (l *Log) clearNote(high uint64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.end.index > high {
		return nil
	}
	return l.noteEnd(entryID{})
}

// Set implements raft.StableStore.
func (l *Log) Set(key, value []byte) error {
	return logstore.CatchPanic(func() error { return l.Backend.Set(key, value) })
}

// SetUint64 implements raft.StableStore.
func (l *Log) SetUint64(key []byte, value uint64) error {
	return logstore.CatchPanic(func() error { return l.Backend.SetUint64(key, value) })
}

// Close implements io.Closer.
func (l *Log) Close() error {
	return errors.Join(logstore.CatchPanic(l.Backend.Close), l.note.Close())
}

// Damage implements logstore.Repairer.
func (l *Log) Damage(above uint64) (d logstore.Damage, err error) {
	first, err := l.FirstIndex()
	last, err2 := l.LastIndex()
	if err = cmp.Or(err, err2); err != nil {
		return d, err
	}
	l.mu.Lock()
	d.EndTerm, d.EndIndex = l.end.term, l.end.index
	l.mu.Unlock()
	var log raft.Log
	for i := max(first, above+1); i <= last; i++ {
		err := l.GetLog(i, &log)
		switch {
		case logstore.IsLost(err):
			d.Lost = append(d.Lost, i)
		case err != nil:
			return d, fmt.Errorf("read entry %d: %w", i, err)
		}
	}
	return d, nil
}

// Repair implements logstore.Repairer.
func (l *Log) Repair([]*raft.Log) error { return logstore.ErrAppendOnly }

// Cut implements logstore.Repairer.
func (l *Log) Cut(index uint64) error {
	first, err := l.FirstIndex()
	last, err2 := l.LastIndex()
	if err = cmp.Or(err, err2); err != nil || last == 0 || index > last {
		return err
	}
	return l.DeleteRange(max(first, index), last)
}
