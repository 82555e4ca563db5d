package server

import (
	"errors"
	"fmt"
	"os"
	"strconv"
)

// rotatingFile is a file of lines, with a bounded number of older ones.
type rotatingFile struct {
	path  string
	files int
	max   int64
	file  *os.File // nil while it is not open
	size  int64
	dirty bool // it was written since the last sync
}

func (f *rotatingFile) name(i int) string {
	if i == 0 {
		return f.path
	}
	return f.path + "." + strconv.Itoa(i)
}

func (f *rotatingFile) open() error {
	file, err := os.OpenFile(f.path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return fmt.Errorf("open the audit log: %w", err)
	}
	info, err := file.Stat()
	if err != nil {
		return errors.Join(err, file.Close())
	}
	f.file, f.size = file, info.Size()
	return nil
}

func (f *rotatingFile) write(line []byte) (err error) {
	if f.file == nil {
		err = f.open()
	}
	if err == nil && f.size > 0 && f.size+int64(len(line)) > f.max {
		err = f.rotate()
	}
	if err != nil {
		return err
	}
	n, err := f.file.Write(line)
	f.size, f.dirty = f.size+int64(n), true
	return err
}

func (f *rotatingFile) sync() error {
	if !f.dirty {
		return nil
	}
	f.dirty = false
	return f.file.Sync()
}

func (f *rotatingFile) close() {
	if f.file != nil {
		_ = f.file.Close()
		f.file = nil
	}
}

// rotate renames audit.log to audit.log.1, audit.log.1 to audit.log.2, and so on. The
// oldest file is overwritten.
func (f *rotatingFile) rotate() error {
	synced := f.sync()
	f.close() // before the renames, because Windows refuses them for open files
	var renamed error
	for i := f.files - 1; i > 0 && renamed == nil; i-- {
		if err := os.Rename(f.name(i-1), f.name(i)); !errors.Is(err, os.ErrNotExist) {
			renamed = err
		}
	}
	return errors.Join(synced, renamed, f.open())
}
