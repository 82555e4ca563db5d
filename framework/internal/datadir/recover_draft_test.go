package datadir

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/diarchy/diarchy/storage"
)

// badBlockDisk fails each read that touches one block, without returning any bytes.
type badBlockDisk struct {
	data []byte
	bad  int64
	err  error
}

func (d badBlockDisk) ReadAt(b []byte, at int64) (int, error) {
	if at < d.bad+diskBlockBytes && at+int64(len(b)) > d.bad {
		return 0, d.err
	}
	return copy(b, d.data[at:]), nil
}

func TestRecoveryCopiesAroundAnUnreadableBlock(t *testing.T) {
	disk := badBlockDisk{bytes.Repeat([]byte("x"), 9*diskBlockBytes+5), 2 * diskBlockBytes, syscall.EIO}
	want := bytes.Clone(disk.data)
	clear(want[disk.bad:][:diskBlockBytes])
	var got bytes.Buffer
	c := &copier{buf: make([]byte, 4*diskBlockBytes)}
	err := c.copyBytes(context.Background(), &got, disk, int64(len(want)))
	if err != nil || c.unreadable != diskBlockBytes || !bytes.Equal(got.Bytes(), want) {
		t.Errorf("%d bytes copied, %d unreadable, %v", got.Len(), c.unreadable, err)
	}
	disk.err = syscall.ENOMEM
	if err := c.copyBytes(context.Background(), &got, disk, int64(len(want))); !errors.Is(err, disk.err) {
		t.Errorf("an error that is no damage: %v", err)
	}
}

// A reservingFile counts the bytes that are written to it. It reserves space unless it has an error.
type reservingFile struct {
	storage.File
	err     error
	written int
}

func (f *reservingFile) Reserve(n int64) error {
	if f.err != nil {
		return f.err
	}
	return f.Truncate(n)
}

func (f *reservingFile) WriteAt(b []byte, at int64) (int, error) {
	f.written += len(b)
	return f.File.WriteAt(b, at)
}

func TestRecoveryWritesNoZerosToReservedSpace(t *testing.T) {
	want := make([]byte, 5*diskBlockBytes+7)
	want[diskBlockBytes], want[4*diskBlockBytes-1] = 1, 2
	for refusal, written := range map[error]int{nil: 2 * diskBlockBytes, errors.ErrUnsupported: len(want)} {
		dst, err := storage.Create(storage.OS, filepath.Join(t.TempDir(), "copy"))
		if err != nil {
			t.Fatal(err)
		}
		file := &reservingFile{File: dst.File, err: refusal}
		dst.File = file
		c, size := &copier{buf: make([]byte, diskBlockBytes)}, int64(len(want))
		if err := errors.Join(c.copyBytes(t.Context(), writerFor(dst, size), bytes.NewReader(want), size), dst.Close()); err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile(dst.Name()); err != nil || !bytes.Equal(got, want) || file.written != written {
			t.Errorf("with %v, %d bytes were written for a copy of %d that must be equal: %v", refusal, file.written, len(got), err)
		}
	}
}
