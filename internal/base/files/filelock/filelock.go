// Package filelock locks a file for one process at a time. The file's text names the
// process that holds the lock. The operating system releases the lock when the process
// closes the file, exits or crashes.
//
// The package does not wait for a lock and has no shared locks.
package filelock

import (
	"errors"
	"fmt"
	"os"
	"strings"
)

// HeldError means that the lock is held by another process, or by another Lock of this
// process.
type HeldError struct {
	Path   string
	Holder string // the text that the holder has passed to Take
}

func (e *HeldError) Error() string { return fmt.Sprintf("%s is held by %s", e.Path, e.Holder) }

// errHeld is the error of the function "exclusive" if the file is already locked.
var errHeld = errors.New("held")

// Lock is a lock held by this process.
type Lock struct{ f *os.File }

// Close releases the lock. It unlocks the file explicitly, because closing the file might not
// be enough: a child process that is just being started has the file open too, until it
// executes its program.
func (l *Lock) Close() error { return errors.Join(release(l.f), l.f.Close()) }

// Stat describes the locked file, even if it has lost its name.
func (l *Lock) Stat() (os.FileInfo, error) { return l.f.Stat() }

// Take locks the file, and creates it if needed. The text "holder" describes the new holder to
// people. Take writes it into the file, as one line. If the lock is already held, Take returns
// a *HeldError.
func Take(path, holder string) (*Lock, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err := exclusive(f); err != nil {
		defer f.Close()
		if !errors.Is(err, errHeld) {
			return nil, &os.PathError{Op: "lock", Path: path, Err: err}
		}
		text, _ := os.ReadFile(path) // only for the error message
		return nil, &HeldError{Path: path, Holder: strings.TrimSpace(string(text))}
	}
	if err := f.Truncate(0); err == nil {
		_, _ = f.WriteAt([]byte(holder+"\n"), 0) // errors do not matter, because the text is only for people
	}
	return &Lock{f}, nil
}
