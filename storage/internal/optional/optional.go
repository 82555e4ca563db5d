// Package optional declares what the real file system can do beyond the interfaces of
// package storage. The journal uses it where it is there, and works without it.
package optional

import "errors"

// Block is the unit in which a file that bypasses the page cache is written.
const Block = 4096

// A CacheBypasser is a file that can read and write without the page cache. From then on, it should
// write only whole blocks.
type CacheBypasser interface{ BypassCache() }

// A Reserver is a file that can allocate disk space without writing to it. Its methods fail with
// ErrCannotReserve if the file system cannot do that.
type Reserver interface {
	// Reserve extends the file to n bytes, with zeros. It allocates the disk space.
	Reserve(n int64) error

	// WriteZeros writes zeros to reserved disk space. It waits until the disk has them, but it does
	// not sync them.
	WriteZeros(off, n int64) error
}

// ErrCannotReserve is the error of a Reserver whose file system cannot reserve space.
var ErrCannotReserve = errors.New("the file system cannot reserve disk space")

// A CopyAvoider is a file system that may copy on write.
type CopyAvoider interface {
	// AvoidCopies makes the files that are created in a directory from now on be overwritten in
	// place, if that is possible.
	AvoidCopies(dir string)
	Overwrites(name string) Overwriting
}

// Overwriting says how a file system overwrites a file.
type Overwriting uint8

// The ways to overwrite a file.
const (
	InPlace       Overwriting = iota // or unknown
	CopiesTheFile                    // but new files can be written in place
	CopiesAlways
)

// Reserve extends a file to n bytes, with zeros. Their disk space is allocated, so that a full disk
// does not prevent later writes. The result "unwritten" is true if the disk has no zeros there yet.
func Reserve(f interface{ Preallocate(n int64) error }, n int64) (unwritten bool, err error) {
	if r, ok := f.(Reserver); ok {
		if err := r.Reserve(n); !errors.Is(err, ErrCannotReserve) {
			return true, err
		}
	}
	return false, f.Preallocate(n)
}

// BypassCache makes a file bypass the page cache, if it is a CacheBypasser.
func BypassCache(f any) {
	if b, ok := f.(CacheBypasser); ok {
		b.BypassCache()
	}
}
