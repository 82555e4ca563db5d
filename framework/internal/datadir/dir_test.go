package datadir

import (
	"io/fs"
	"syscall"
	"testing"

	"github.com/diarchy/diarchy/storage/memfs"
)

func TestWhichWriteErrorsKeepANodeFromStarting(t *testing.T) {
	for _, x := range []struct {
		path   string
		err    error
		starts bool
	}{
		{"data", syscall.ENOSPC, true},
		{"data", syscall.EROFS, false},
		{"data/new", syscall.ENOSPC, false},
	} {
		disk := memfs.New()
		if err := disk.Mkdir("data", 0o700); err != nil {
			t.Fatal(err)
		}
		disk.Hook(func(op memfs.Op) error {
			if op.Kind == memfs.Read {
				return nil
			}
			return &fs.PathError{Op: "mkdir", Path: op.Name, Err: x.err}
		})
		if err := At(disk, x.path, nil).checkWritable(); (err == nil) != x.starts {
			t.Errorf("%s, %v: %v", x.path, x.err, err)
		}
	}
}
