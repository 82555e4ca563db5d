package programs

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/storage"
)

// A Store has a node's bundles, one file for each group and build. Each group has its own names, so that nobody
// gets another group's program by knowing its name. It is safe for concurrent use.
//
// Invariants:
//   - a file has its name only if the signers allowed its key when it came, and it was whole and durable;
//   - no text of a sender is part of a path: see fileName;
//   - each group has at most one unfinished file;
//   - a file is never written once it has a name, because other names may be links to it: see [Store.Share].
type Store struct {
	fs      storage.FS
	dir     string
	signers func() (Signers, error)
	disk    func() service.Room

	mu      sync.Mutex               // held while a file gets or loses its name
	writing map[string]chan struct{} // by groupPrefix; closed when the writer has ended
	unused  map[string]time.Time     // since when Sweep has found a file not to be needed
}

// NewStore returns the store in a directory, which it creates when it needs it. It calls "signers" for each
// new bundle, and "disk" while it writes one.
func NewStore(fsys storage.FS, dir string, signers func() (Signers, error), disk func() service.Room) *Store {
	return &Store{fs: fsys, dir: dir, signers: signers, disk: disk, writing: map[string]chan struct{}{}, unused: map[string]time.Time{}}
}

// A Ref names a group's build. For [Store.Sweep], an empty Machine stands for all of the group's.
type Ref struct{ Group, Machine string }

func groupPrefix(group string) string { return fmt.Sprintf("%.12x-", sha256.Sum256([]byte(group))) }

func fileName(r Ref) string {
	return fmt.Sprintf("%s%.16x", groupPrefix(r.Group), sha256.Sum256([]byte(r.Machine)))
}

const (
	// unfinished follows groupPrefix in the name of the file that is being written.
	unfinished = "unfinished"
	// The store has twice the room of the catalogue, for builds that it has dropped or never got.
	groupFilesMax = 2 * service.GroupProgramsMax
	storeFilesMax = 2 * service.ProgramsMax
)

// Put checks a bundle's key, and only then reads its files. It replaces a copy that the store has. After an
// error, the store has what it had.
func (s *Store) Put(ctx context.Context, group string, b Bundle) error {
	return s.put(ctx, group, b, false)
}

func (s *Store) put(ctx context.Context, group string, b Bundle, mayLink bool) error {
	signers, err := s.signers()
	if err != nil {
		return engine.ErrDenied.Because("the file of signers cannot be used: %s", err)
	}
	if err := signers.Check(b.Head); err != nil {
		return err
	}
	prefix, name := groupPrefix(group), fileName(Ref{group, b.Machine()})
	end, err := s.beginWriting(ctx, prefix)
	if err != nil {
		return err
	}
	defer end()
	temp := filepath.Join(s.dir, prefix+unfinished)
	if err := s.checkCount(prefix, name); err != nil {
		return err
	}
	if err := s.remove(temp); err != nil {
		return err
	}
	// A rename leaves both names if they are links to one file. If this fails too, Sweep removes it.
	defer func() { _ = s.remove(temp) }()
	if !mayLink || !s.linkTwin(temp, b.Head) {
		if err := s.write(ctx, temp, b); err != nil {
			return err
		}
	}
	s.mu.Lock()
	delete(s.unused, name)
	err = s.fs.Rename(temp, filepath.Join(s.dir, name))
	s.mu.Unlock()
	if err != nil {
		return err
	}
	return s.fs.SyncDir(s.dir)
}

// remove succeeds if there is no such file.
func (s *Store) remove(path string) error {
	if err := s.fs.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (s *Store) beginWriting(ctx context.Context, prefix string) (end func(), _ error) {
	for mine := make(chan struct{}); ; {
		s.mu.Lock()
		other := s.writing[prefix]
		if other == nil {
			s.writing[prefix] = mine
		}
		s.mu.Unlock()
		if other == nil {
			return func() {
				s.mu.Lock()
				defer s.mu.Unlock()
				delete(s.writing, prefix)
				close(mine)
			}, nil
		}
		select {
		case <-other:
		case <-ctx.Done():
			return nil, engine.ErrBusy.Because("another program of the group is still arriving")
		}
	}
}

func (s *Store) checkCount(prefix, name string) error {
	others, _ := s.fs.ReadDir(s.dir) // if it cannot be read, it cannot be written either
	others = slices.DeleteFunc(others, func(n string) bool { return n == name })
	if len(others) >= storeFilesMax || len(slices.DeleteFunc(others, func(n string) bool { return !strings.HasPrefix(n, prefix) })) >= groupFilesMax {
		return engine.ErrTooLarge.Because("the node has too many programs: try again when it has deleted those that never ran")
	}
	return nil
}

func (s *Store) fits(bytes int64) error {
	if disk := s.disk(); disk.Size != 0 && disk.Left() < bytes {
		return engine.ErrNoRoom.Because("%d more bytes of a program do not fit on the disk, which has %d beyond its reserve", bytes, max(0, disk.Left()))
	}
	return nil
}

func (s *Store) write(ctx context.Context, path string, b Bundle) error {
	runs, _, _ := b.FileFor(ThisSystem) // a process runs a copy of it
	if err := s.fits(b.Bytes() + runs.Bytes); err != nil {
		return err
	}
	if err := storage.MkdirAll(s.fs, s.dir, 0o700); err != nil {
		return err
	}
	f, err := s.fs.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL)
	if err != nil {
		return err
	}
	if _, err = b.WriteTo(&growingFile{ctx, s, io.NewOffsetWriter(f, 0)}); err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// A growingFile stops at the disk's reserve, which others may reach meanwhile, and cuts off a sender that trickles.
type growingFile struct {
	ctx   context.Context
	store *Store
	to    io.Writer
}

func (g *growingFile) Write(p []byte) (int, error) {
	if g.ctx.Err() != nil {
		return 0, engine.ErrDeadline.Because("the program has not arrived in time")
	}
	if err := g.store.fits(int64(len(p))); err != nil {
		return 0, err
	}
	return g.to.Write(p)
}

// With passes a bundle to a function. The error matches fs.ErrNotExist if the store lacks it. A bundle that
// turns out to be damaged is deleted, so that it is fetched again.
func (s *Store) With(r Ref, use func(Bundle) error) error {
	return s.read(filepath.Join(s.dir, fileName(r)), r.Machine, use)
}

func (s *Store) read(path, machine string, use func(Bundle) error) error {
	f, err := s.fs.OpenFile(path, os.O_RDONLY)
	if err != nil {
		return err
	}
	b, err := ReadMachine(io.NewSectionReader(f, 0, math.MaxInt64), machine)
	switch {
	case errors.Is(err, engine.ErrInvalid), errors.Is(err, engine.ErrTooLarge):
		err = fmt.Errorf("%s %w: %v", machine, ErrDamaged, err)
	case err == nil:
		err = use(b)
	}
	if _ = f.Close(); errors.Is(err, ErrDamaged) { // it was only read
		_ = s.fs.Remove(path) // or else the next reader does
	}
	return err
}

// Head returns the head of a bundle, as With does.
func (s *Store) Head(r Ref) (h Head, err error) {
	err = s.With(r, func(b Bundle) error { h = b.Head; return nil })
	return h, err
}

// Sweep deletes the bundles that no call has needed for a time, and what a crash has left unfinished. It asks
// "needed" only if it has files, and "confirm" before it deletes a bundle.
func (s *Store) Sweep(needed func() []Ref, after time.Duration, confirm func() bool) error {
	names, err := s.fs.ReadDir(s.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if len(names) == 0 {
		return err
	}
	keep := map[string]bool{}
	for _, r := range needed() {
		if r.Machine == "" {
			keep[groupPrefix(r.Group)] = true
		}
		keep[fileName(r)] = true
	}
	confirm = sync.OnceValue(confirm)
	for _, name := range names {
		group, rest, _ := strings.Cut(name, "-")
		prefix := group + "-"
		if rest == unfinished {
			err = errors.Join(err, s.removeIf(name, func() bool { return s.writing[prefix] == nil }))
		} else if s.noteUse(name, keep[name] || keep[prefix]) >= after && confirm() {
			err = errors.Join(err, s.removeIf(name, func() bool { return !s.unused[name].IsZero() })) // unless it has just come again
		}
	}
	return err
}

// noteUse returns for how long a file has not been needed, and less than 0 if it is.
func (s *Store) noteUse(name string, needed bool) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if needed {
		delete(s.unused, name)
		return -1
	}
	if s.unused[name].IsZero() {
		s.unused[name] = time.Now()
	}
	return time.Since(s.unused[name])
}

func (s *Store) removeIf(name string, still func() bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !still() {
		return nil
	}
	delete(s.unused, name)
	return s.remove(filepath.Join(s.dir, name))
}
