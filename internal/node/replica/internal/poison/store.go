package poison

import (
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/storage"
)

// A Store keeps at most storedMax commands. Only the newest may take it beyond storedBytesMax.
const (
	storedMax      = 16
	storedBytesMax = 16 << 20
)

const indexFile = "index.json"

// A Store keeps the newest commands that a group has skipped by itself, for the machine's author. Each is a file
// that is named by its number, and the file indexFile describes them. It is not safe for concurrent use.
type Store struct {
	fs    storage.FS
	dir   string
	index []service.SkippedCommand // oldest first
}

// OpenStore reads a directory, which need not exist. After an error the store works, and is empty.
func OpenStore(fsys storage.FS, dir string) (*Store, error) {
	s := &Store{fs: fsys, dir: dir}
	err := storage.ReadJSON(fsys, filepath.Join(dir, indexFile), &s.index)
	if err != nil {
		s.index = nil
	}
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return s, err
}

// Newest returns a description of the newest command, or nil.
func (s *Store) Newest() *service.SkippedCommand {
	if len(s.index) == 0 {
		return nil
	}
	c := s.index[len(s.index)-1]
	if c.File != "" {
		c.File = filepath.Join(s.dir, c.File)
	}
	return &c
}

// Add stores a command and drops the oldest ones. It ignores one that is not new, as in a replay. After an error,
// Newest still describes the command.
func (s *Store) Add(c service.SkippedCommand, data []byte) error {
	if last := s.Newest(); last != nil && c.Number <= last.Number {
		return nil
	}
	c.Bytes, c.File = int64(len(data)), strconv.FormatUint(c.Number, 10)
	err := storage.MkdirAll(s.fs, s.dir, 0o700)
	if err == nil {
		err = storage.WriteFile(s.fs, filepath.Join(s.dir, c.File), data)
	}
	if err != nil {
		c.File = ""
	}
	s.index = append(s.index, c)
	for len(s.index) > storedMax || len(s.index) > 1 && s.bytes() > storedBytesMax {
		s.index = s.index[1:]
	}
	return errors.Join(err, storage.WriteJSON(s.fs, filepath.Join(s.dir, indexFile), s.index), s.prune())
}

// Purge durably removes the commands up to a number.
func (s *Store) Purge(through uint64) error {
	s.index = slices.DeleteFunc(s.index, func(c service.SkippedCommand) bool { return c.Number <= through })
	if _, err := s.fs.Stat(s.dir); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return errors.Join(storage.WriteJSON(s.fs, filepath.Join(s.dir, indexFile), s.index), s.prune(), s.fs.SyncDir(s.dir))
}

func (s *Store) bytes() (sum int64) {
	for i := range s.index {
		sum += s.index[i].Bytes
	}
	return sum
}

// prune removes the files that the index does not name, also those that a power cut has left.
func (s *Store) prune() error {
	files, err := s.fs.List(s.dir)
	for _, f := range files {
		if f.Name() != indexFile && !slices.ContainsFunc(s.index, func(c service.SkippedCommand) bool { return c.File == f.Name() }) {
			err = errors.Join(err, s.fs.Remove(filepath.Join(s.dir, f.Name())))
		}
	}
	return err
}
