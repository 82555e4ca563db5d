package journal_test

import (
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/storage/memfs"
)

// counting is a disk that counts its open files.
type counting struct {
	*memfs.FS
	open atomic.Int64
}

type counted struct {
	storage.File
	of     *counting
	closed atomic.Bool
}

func (c *counting) OpenFile(name string, flag int) (storage.File, error) {
	f, err := c.FS.OpenFile(name, flag)
	if err != nil {
		return nil, err
	}
	c.open.Add(1)
	return &counted{File: f, of: c}, nil
}

func (f *counted) Close() error {
	if !f.closed.Swap(true) {
		f.of.open.Add(-1)
	}
	return f.File.Close()
}

// A node tries again and again to open a replica whose disk fails.
func TestFailedOpeningLeavesNoFileOpen(t *testing.T) {
	o, fs := formatted(t)
	o.open()
	o.takeSnapshot(5, payloadOf(10))
	o.close()
	if err := storage.WriteFile(fs, "r/snap/taken-1.tmp", nil); err != nil {
		t.Fatal(err)
	}
	for failing := range int64(100) {
		disk := &counting{FS: fs.Crash(rngOf(1))}
		var ops atomic.Int64
		disk.Hook(func(memfs.Op) error {
			if ops.Add(1) == failing {
				return syscall.EIO
			}
			return nil
		})
		j, _, err := journal.Open(o.onDisk(disk).conf)
		if err == nil {
			_ = j.Close()
		} else if n := disk.open.Load(); n != 0 {
			t.Errorf("%d files are open after: %v", n, err)
		}
	}
}
