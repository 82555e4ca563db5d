//go:build unix

package filelock

import (
	"errors"
	"os"
	"syscall"
)

// exclusive locks the file. If somebody else holds the lock, exclusive does not wait, but returns
// errHeld.
func exclusive(f *os.File) error {
	err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return errHeld
	}
	return err
}

func release(f *os.File) error { return syscall.Flock(int(f.Fd()), syscall.LOCK_UN) }
