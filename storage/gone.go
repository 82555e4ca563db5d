package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"
)

// ErrGone says that a file in use no longer has its name. Writes to such a file succeed, but no later process finds them.
var ErrGone = errors.New("was deleted, replaced or unmounted while in use")

// Gone returns the error for a file or directory that no longer has its name. It matches [ErrGone].
func Gone(name string) error { return fmt.Errorf("%s %w", name, ErrGone) }

// CheckName returns an error that matches [ErrGone] if a name no longer leads to an open file or lock of [OS]. Of a closed
// one it checks only that the name exists. It syncs nothing. It returns nil if it cannot tell, as after a read error, or
// for another FS.
func CheckName(open any, name string) error {
	f, ok := open.(interface{ Stat() (fs.FileInfo, error) })
	if !ok {
		return nil
	}
	held, heldErr := f.Stat()
	if errors.Is(heldErr, errors.ErrUnsupported) {
		return nil
	}
	found, err := os.Stat(name)
	if IsMissing(err) || err == nil && heldErr == nil && !os.SameFile(held, found) {
		return Gone(name)
	}
	return nil
}

// IsMissing reports whether an error says that a path leads nowhere.
func IsMissing(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}
