package staging

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
	"github.com/diarchy/diarchy/storage"
)

// Store stores the payloads of restores, by their hash. The replica's temporary files are there too.
type Store struct {
	budget *Budget
	fs     storage.FS
	dir    string
	mu     sync.Mutex
	used   map[[32]byte]engine.Position // position of the newest restore entry with this payload
	tried  map[[32]byte]Trial           // the last trial of this payload
	// fresh says when this process has stored a payload, until a restore has used it.
	fresh map[[32]byte]time.Time
	// hasScannedLog is set once used also has the restores from before this process's first snapshot.
	hasScannedLog atomic.Bool
}

const (
	stagingTemp = "tmp-"
	// A kept state ends in the directory above the store's, and storage.FS renames only within one directory.
	keptTemp = stagingTemp + "kept-"
)

// New makes the directory, and removes the temporary files of an earlier process. The budget may be nil.
func New(fsys storage.FS, dir string, budget *Budget) (*Store, error) {
	s := &Store{budget: budget, fs: fsys, dir: dir, used: map[[32]byte]engine.Position{}, tried: map[[32]byte]Trial{}, fresh: map[[32]byte]time.Time{}}
	if err := storage.MkdirAll(s.fs, s.dir, 0o700); err != nil {
		return s, err
	}
	return s, cmp.Or(s.removeTemps(s.dir, stagingTemp), s.removeTemps(filepath.Dir(s.dir), keptTemp))
}

func (s *Store) removeTemps(dir, prefix string) error {
	files, err := s.fs.List(dir)
	for _, f := range files {
		if strings.HasPrefix(f.Name(), prefix) {
			_ = s.fs.Remove(filepath.Join(dir, f.Name())) // an earlier process was still writing it
		}
	}
	return err
}

func (s *Store) path(hash [32]byte) string {
	return filepath.Join(s.dir, hex.EncodeToString(hash[:]))
}

// Temp creates a temporary file.
func (s *Store) Temp(kind Kind) (*File, error) {
	dir, prefix := s.dir, stagingTemp
	switch kind {
	case Spooled: // the only kind that may stay while the group is idle
		prefix += "spool-"
	case KeptState:
		dir, prefix = filepath.Dir(s.dir), keptTemp
	}
	stream, err := storage.CreateTemp(s.fs, dir, prefix)
	if kind == Backup && storage.IsMissing(err) {
		stream, err = s.tempElsewhere()
	}
	if err != nil {
		return nil, err
	}
	return &File{budget: s.budget, kind: kind, fs: s.fs, stream: stream}, nil
}

// tempElsewhere is for the backup of a replica whose directory is gone, which may save the last copy of the state. It prefers
// the nearest directory that is left, because that is likely on the same disk. The file has no name, so nothing stays behind.
func (s *Store) tempElsewhere() (stream *storage.Stream, err error) {
	for dir := s.dir; dir != filepath.Dir(dir); {
		dir = filepath.Dir(dir)
		if stream, err = storage.CreateTemp(s.fs, dir, stagingTemp); !storage.IsMissing(err) {
			break
		}
	}
	if stream == nil {
		stream, err = storage.CreateTemp(s.fs, os.TempDir(), "diarchy-")
	}
	if err == nil {
		_ = s.fs.Remove(stream.Name()) // or else File.Remove does
	}
	return stream, err
}

// Open opens a payload without checking it.
func (s *Store) Open(hash [32]byte) (*storage.Stream, error) {
	return storage.Open(s.fs, s.path(hash))
}

// OpenWhole opens a payload after checking all its bytes. A damaged file is removed
// and reported as missing.
func (s *Store) OpenWhole(hash [32]byte) (*storage.Stream, error) {
	f, err := s.Open(hash)
	if err != nil {
		return nil, err
	}
	sum := sha256.New()
	if _, err = io.Copy(sum, f); err == nil {
		_, err = f.Seek(0, io.SeekStart)
	}
	switch {
	case err != nil:
	case [32]byte(sum.Sum(nil)) != hash:
		err = errors.Join(codec.Damaged("a staged payload"), fs.ErrNotExist, s.fs.Remove(f.Name()))
	default:
		return f, nil
	}
	return nil, errors.Join(err, f.Close())
}

// A Try tests a payload that is whole, and whose state has so many bytes without compression.
type Try func(payload io.Reader, stateBytes int64) error

type counter int64

func (c *counter) Write(b []byte) (int, error) {
	*c += counter(len(b))
	return len(b), nil
}

// PutBackup stores the payload of a backup, and returns its hash. For the function, see the method "put".
func (s *Store) PutBackup(ctx context.Context, kind Kind, r io.Reader, try Try) (info statefile.BackupInfo, hash [32]byte, err error) {
	hash, err = s.put(kind, func(w, state io.Writer) (h [32]byte, err error) {
		info, h, err = statefile.ReadBackup(r, statefile.Within(ctx, w), state)
		return h, err
	}, try)
	return info, hash, err
}

// put stores a payload durably. The first function writes the payload and returns its hash,
// which becomes the file's name. The second function tests the payload: if it returns an
// error, nothing is stored. It may be nil.
func (s *Store) put(kind Kind, fill func(payload, state io.Writer) ([32]byte, error), try Try) (hash [32]byte, err error) {
	f, err := s.Temp(kind)
	if err != nil {
		return hash, err
	}
	defer f.Remove()
	var state counter
	if hash, err = fill(f, &state); err != nil {
		return hash, f.Blame(err)
	}
	if err := f.Rewind(); err != nil {
		return hash, err
	}
	if try != nil {
		if err := try(f, int64(state)); err != nil {
			return hash, err
		}
	}
	s.mu.Lock()
	maps.DeleteFunc(s.fresh, func(_ [32]byte, at time.Time) bool { return time.Since(at) > freshFor })
	s.fresh[hash] = time.Now()
	s.mu.Unlock()
	return hash, f.KeepAs(s.path(hash))
}

// PutPayload stores a payload that the group has accepted, after checking it against its hash. For the function, see
// the method "put".
func (s *Store) PutPayload(ctx context.Context, r io.Reader, want [32]byte, try Try) error {
	_, err := s.put(Accepted, func(w, state io.Writer) (got [32]byte, err error) {
		sum := sha256.New()
		from := &source{r: r}
		if err := statefile.CheckPayload(io.TeeReader(from, io.MultiWriter(statefile.Within(ctx, w), sum)), state); err != nil {
			return got, cmp.Or(from.err, err)
		}
		if copy(got[:], sum.Sum(nil)); got != want {
			return got, codec.Damaged("the payload has another hash than the restore names")
		}
		return got, nil
	}, try)
	return err
}

// NoteUse records that the log has a restore of this payload at a position.
func (s *Store) NoteUse(hash [32]byte, at engine.Position) {
	s.mu.Lock()
	if at > s.used[hash] {
		s.used[hash] = at
		delete(s.fresh, hash)
	}
	s.mu.Unlock()
}

// A Trial is what came of testing a payload that was not refused.
type Trial struct {
	Machine  string // its statefile.ActiveMachine.Name
	Skipped  error  // why that machine has not loaded the payload; nil if it has
	ByLeader bool
	// StateBytes is the size of the state without compression. It is set only with ByLeader.
	StateBytes int64
}

// NoteTrial records the last trial of a payload.
func (s *Store) NoteTrial(hash [32]byte, t Trial) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tried[hash] = t
}

// LastTrial returns what NoteTrial has recorded since the store was opened.
func (s *Store) LastTrial(hash [32]byte) (t Trial, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t, ok = s.tried[hash]
	return t, ok
}

// Remove removes a payload, even if a restore uses it.
func (s *Store) Remove(hash [32]byte) { _ = s.fs.Remove(s.path(hash)) } // or else Prune does

// Discard removes a payload, unless a restore uses it.
func (s *Store) Discard(hash [32]byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, used := s.used[hash]; !used {
		s.Remove(hash)
	}
}

// freshFor is how long a purge leaves a payload to a restore that is not in the log yet.
const freshFor = time.Hour

// Purge durably removes all payloads. The replica must have executed no restore after its snapshot. A payload that a
// restore may be about to use stays, and is an error: the group would wait for it for ever.
func (s *Store) Purge() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	files, err := s.fs.List(s.dir)
	for _, f := range files {
		hash, isPayload := hashOf(f.Name())
		switch at, isFresh := s.fresh[hash]; {
		case !isPayload:
		case isFresh && time.Since(at) < freshFor:
			err = errors.Join(err, fmt.Errorf("a restore may be about to use %s: wait until it has ended, or for %s if it has failed",
				s.path(hash), (freshFor-time.Since(at)).Round(time.Minute)))
		default:
			err = errors.Join(err, s.fs.Remove(s.path(hash)))
		}
	}
	return errors.Join(err, s.fs.SyncDir(s.dir))
}

// IsTemp reports whether a name in the store's directory, or in the one above, is that of a temporary file.
func IsTemp(name string) bool { return strings.HasPrefix(name, stagingTemp) }

// hashOf takes the name of a file.
func hashOf(name string) (hash [32]byte, isPayload bool) {
	if len(name) != 2*len(hash) {
		return hash, false
	}
	_, err := hex.Decode(hash[:], []byte(name))
	return hash, err == nil
}

// stagedKept is how many payloads are kept even if this replica no longer needs them: a
// replica that was down may still fetch them from this replica.
const stagedKept = 2

// A LogScan passes the committed entries from a position on to a function, until that returns false.
type LogScan func(from engine.Position, visit func(*engine.Entry) bool) (next engine.Position, err error)

// Prune removes old payloads. It keeps the newest payloads (stagedKept), and the payload of each restore
// that a replica may still replay, or an export include. The log begins at "first". Without a scan, Prune knows only the
// restores that this process has executed.
func (s *Store) Prune(snapshot, first engine.Position, scan LogScan) {
	if scan != nil && !s.hasScannedLog.Load() && len(s.olderPayloads()) > 0 {
		s.noteUsesInLog(snapshot, first, scan)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, hash := range s.olderPayloads() {
		if s.used[hash] <= snapshot && s.used[hash] < first {
			s.Remove(hash)
			delete(s.used, hash)
			delete(s.tried, hash)
		}
	}
}

// noteUsesInLog finds the restores before the snapshot, which a replica does not replay when it starts.
// If the log cannot be read, neither can an export read it, so nothing more must be kept.
func (s *Store) noteUsesInLog(snapshot, first engine.Position, scan LogScan) {
	_, err := scan(max(first, 1), func(e *engine.Entry) bool {
		if hash, restores := codec.RestoredBy(e); restores {
			s.NoteUse(hash, e.Position)
		}
		return e.Position < snapshot
	})
	s.hasScannedLog.Store(err == nil)
}

// olderPayloads returns all payloads but the newest (stagedKept).
func (s *Store) olderPayloads() (hashes [][32]byte) {
	files, err := s.fs.List(s.dir)
	if err != nil {
		return nil // harmless: old payloads stay on disk until the next call
	}
	age := func(e fs.DirEntry) int64 {
		if i, err := e.Info(); err == nil {
			return i.ModTime().UnixNano()
		}
		return 0
	}
	slices.SortFunc(files, func(a, b fs.DirEntry) int { return cmp.Compare(age(b), age(a)) })
	for _, f := range files {
		if hash, isPayload := hashOf(f.Name()); isPayload {
			hashes = append(hashes, hash)
		}
	}
	return hashes[min(stagedKept, len(hashes)):]
}

// source keeps its first error, so that a broken connection is not reported as damaged input.
type source struct {
	r   io.Reader
	err error
}

func (s *source) Read(b []byte) (int, error) {
	n, err := s.r.Read(b)
	if err != io.EOF && err != io.ErrUnexpectedEOF { // input that ends early is damaged
		s.err = cmp.Or(s.err, err)
	}
	return n, err
}
