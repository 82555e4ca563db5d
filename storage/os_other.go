//go:build !linux

package storage

import (
	"io"
	"os"
)

// osFile implements File with operations that every operating system has.
type osFile struct{ *os.File }

func newOSFile(f *os.File) File { return &osFile{f} }

func (f *osFile) WritevAt(bufs [][]byte, off int64) (int, error) { return writeEach(f.File, bufs, off) }
func (f *osFile) Uncache(int64, int64)                           {}
func (f *osFile) Preallocate(n int64) error                      { return fillZeros(f.File, f.Sync, n) }
func (f *osFile) Size() (int64, error)                           { return sizeOf(f.File) }

// writeEach writes the buffers one by one, for systems without a vectored write.
func writeEach(f io.WriterAt, bufs [][]byte, off int64) (int, error) {
	done := 0
	for _, b := range bufs {
		n, err := f.WriteAt(b, off+int64(done))
		done += n
		if err != nil {
			return done, err
		}
	}
	return done, nil
}
