package sharedlog

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/internal/optional"
	"github.com/diarchy/diarchy/storage/internal/twin"
)

// files are the log's files. Only one goroutine at a time creates or removes them, and none does during a session.
type files struct {
	fs  storage.Files
	dir string
	// held is the lock. A node can close while its disk hangs, and another can open in the same process. The lock keeps
	// their logs from creating and removing the same files.
	held io.Closer

	head *twin.File // used by keepHead

	// Used by writeFrames.
	frames  storage.File
	written uint64 // the file's disk space has been written up to here
	bufs    [3][]byte
}

func (f *files) lock() (err error) {
	if f.held != nil {
		return nil
	}
	if err := f.fs.MkdirAll(logDir(f.dir)); err != nil {
		return err
	}
	held, err := f.fs.Lock(filepath.Join(logDir(f.dir), "lock"), fmt.Sprintf("process %d", os.Getpid()))
	if err == nil {
		f.held = held
	}
	return err
}

func (f *files) unlock() error {
	if f.held == nil {
		return nil
	}
	return f.held.Close()
}

// create returns when the files and their names are durable.
func (f *files) create(h head) error {
	if err := f.lock(); err != nil {
		return err
	}
	err := f.createFrames(h.size) // first, because a head without them means that they were lost
	if err == nil {
		err = f.createHead(h)
	}
	if err != nil {
		_ = f.remove()
	}
	return err
}

func (f *files) createFrames(size uint64) error {
	if a, ok := f.fs.(optional.CopyAvoider); ok {
		a.AvoidCopies(logDir(f.dir))
	}
	frames, err := f.fs.OpenFile(logPath(f.dir), os.O_RDWR|os.O_CREATE|os.O_TRUNC)
	if err != nil {
		return err
	}
	f.frames, f.written = frames, 0
	unwritten, err := optional.Reserve(frames, int64(size))
	if err != nil {
		return err
	}
	if !unwritten {
		f.written = size
	}
	optional.BypassCache(frames)
	return errors.Join(frames.Sync(), f.fs.SyncDir(logDir(f.dir)), f.fs.SyncDir(f.dir))
}

func (f *files) createHead(h head) (err error) {
	if f.head, err = twin.Create(f.fs, newHeadPath(f.dir), headLayout, h.encode()); err != nil {
		return err
	}
	if err := f.head.Raw.Sync(); err != nil {
		return err
	}
	if err := f.fs.Rename(newHeadPath(f.dir), headPath(f.dir)); err != nil {
		return err
	}
	return f.fs.SyncDir(f.dir)
}

var zeros [256 << 10]byte

// writeFrame makes both copies of a frame durable.
//
// The sync of disk space that was never written must also store the file's metadata, and takes longer. So a frame that
// reaches such space takes zeros along, and the next frames overwrite these.
func (f *files) writeFrame(frame []byte, pos, size uint64) error {
	f.bufs = [3][]byte{frame, frame}
	bufs := f.bufs[:2]
	if end := pos + 2*uint64(len(frame)); f.written < end && end < size {
		f.written = min(end+uint64(len(zeros)), size)
		bufs = append(bufs, zeros[:f.written-end])
	}
	if _, err := f.frames.WritevAt(bufs, int64(pos%size)); err != nil {
		return err
	}
	return f.frames.Sync()
}

func (f *files) close() (err error) {
	if f.frames != nil {
		err = f.frames.Close()
	}
	if f.head != nil {
		err = errors.Join(err, f.head.Close())
	}
	f.frames, f.head = nil, nil
	return err
}

// remove removes a log that no journal needs.
func (f *files) remove() error {
	if err := errors.Join(f.lock(), f.close()); err != nil {
		return err
	}
	if err := ignoreMissing(f.fs.Remove(headPath(f.dir))); err != nil {
		return err
	}
	if err := f.fs.SyncDir(f.dir); err != nil { // a head without its frames would be reported as damage
		return err
	}
	return errors.Join(ignoreMissing(f.fs.Remove(logPath(f.dir))), ignoreMissing(f.fs.Remove(newHeadPath(f.dir))))
}

// removeLeftover removes frames that have no head, as after a crash in the method remove.
func (f *files) removeLeftover() error {
	frames, err := f.fs.OpenFile(logPath(f.dir), os.O_RDONLY)
	if err != nil {
		return ignoreMissing(err)
	}
	return errors.Join(frames.Close(), f.remove())
}

// overwrite durably fills the beginning of the log's file with zeros.
func (f *files) overwrite(bytes uint64) error {
	for pos := uint64(0); pos < bytes; pos += uint64(len(zeros)) {
		f.bufs = [3][]byte{zeros[:min(bytes-pos, uint64(len(zeros)))]}
		if _, err := f.frames.WritevAt(f.bufs[:1], int64(pos)); err != nil {
			return err
		}
	}
	return f.frames.Sync()
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
