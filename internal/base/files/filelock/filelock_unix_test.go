//go:build unix

package filelock

import (
	"path/filepath"
	"syscall"
	"testing"
)

// Between fork and exec, a child process has all files of its parent open. Close must
// release the lock nevertheless.
func TestForkedChildDoesNotKeepTheLock(t *testing.T) {
	path := filepath.Join(t.TempDir(), "lock")
	first, err := Take(path, "the first")
	if err != nil {
		t.Fatal(err)
	}
	childs, err := syscall.Dup(int(first.f.Fd()))
	if err != nil {
		t.Fatal(err)
	}
	defer syscall.Close(childs)
	if err := first.Close(); err != nil {
		t.Fatal(err)
	}
	second, err := Take(path, "the second")
	if err != nil {
		t.Fatal(err)
	}
	if err := second.Close(); err != nil {
		t.Error(err)
	}
}
