package storage

import (
	"errors"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
)

// Stream is an open file with a position, at which Read and Write continue. One goroutine
// at a time may call Read, Write and Seek.
type Stream struct {
	File
	name string
	off  int64
}

// Open opens a file for reading.
func Open(fsys FS, name string) (*Stream, error) { return openStream(fsys, name, os.O_RDONLY) }

// Create creates a file for writing and reading. The file must not exist.
func Create(fsys FS, name string) (*Stream, error) {
	return openStream(fsys, name, os.O_RDWR|os.O_CREATE|os.O_EXCL)
}

func openStream(fsys FS, name string, flag int) (*Stream, error) {
	f, err := fsys.OpenFile(name, flag)
	if err != nil {
		return nil, err
	}
	return &Stream{File: f, name: name}, nil
}

// Name returns the name by which the file was opened.
func (s *Stream) Name() string { return s.name }

// Read implements io.Reader.
func (s *Stream) Read(p []byte) (int, error) {
	n, err := s.ReadAt(p, s.off)
	if s.off += int64(n); n > 0 && errors.Is(err, io.EOF) {
		err = nil // like os.File, report the end with the next call
	}
	return n, err
}

// Write implements io.Writer.
func (s *Stream) Write(p []byte) (int, error) {
	n, err := s.WriteAt(p, s.off)
	s.off += int64(n)
	return n, err
}

// Seek implements io.Seeker.
func (s *Stream) Seek(off int64, whence int) (int64, error) {
	switch whence {
	case io.SeekCurrent:
		off += s.off
	case io.SeekEnd:
		size, err := s.Size()
		if err != nil {
			return 0, err
		}
		off += size
	}
	if off < 0 {
		return 0, &fs.PathError{Op: "seek", Path: s.name, Err: fs.ErrInvalid}
	}
	s.off = off
	return off, nil
}

// ReadFile returns the content of a file.
func ReadFile(fsys FS, name string) ([]byte, error) {
	s, err := Open(fsys, name)
	if err != nil {
		return nil, err
	}
	defer s.Close()
	return io.ReadAll(s)
}

// CreateTemp is [Create] for a new name in dir that begins with the prefix.
func CreateTemp(fsys FS, dir, prefix string) (s *Stream, err error) {
	_, err = withNewName(dir, prefix, func(name string) (err error) {
		s, err = Create(fsys, name)
		return err
	})
	return s, err
}

// MkdirTemp creates a directory in dir whose name begins with the prefix, and returns its
// path. Only the owner may use it. Its name is not yet durable.
func MkdirTemp(fsys FS, dir, prefix string) (string, error) {
	return withNewName(dir, prefix, func(name string) error { return fsys.Mkdir(name, 0o700) })
}

// withNewName calls create with random names until one of them did not exist.
func withNewName(dir, prefix string, create func(name string) error) (string, error) {
	for tries := 1; ; tries++ {
		name := filepath.Join(dir, prefix+strconv.FormatUint(uint64(rand.Uint32()), 10))
		switch err := create(name); {
		case err == nil:
			return name, nil
		case !errors.Is(err, fs.ErrExist) || tries == 100:
			return "", err
		}
	}
}
