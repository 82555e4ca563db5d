package backup

import (
	"fmt"
	"io"

	"github.com/diarchy/diarchy/internal/base/files/diskspace"
)

// A roomWriter returns an error before the disk of a directory is full. A backup on its way
// to S3 is first stored in the node's data directory. If it filled the disk, the node's
// groups would stop.
type roomWriter struct {
	io.Writer
	dir  string
	left int // bytes until the next check
	// space replaces diskspace.Of in tests; nil means diskspace.Of.
	space func(string) (free, size uint64, ok bool)
}

// roomMin is the space that must stay free on the disk. On a disk of less than 20 GiB, only 5 %
// must stay free.
const roomMin = 1 << 30

const roomCheckEvery = 16 << 20

func (w *roomWriter) Write(b []byte) (int, error) {
	if w.left -= len(b); w.left < 0 {
		w.left = roomCheckEvery
		space := w.space
		if space == nil {
			space = diskspace.Of
		}
		if free, size, ok := space(w.dir); ok && free < min(roomMin, size/20) {
			return 0, fmt.Errorf("the disk of %s has only %d MB left: the backup needs more space", w.dir, free>>20)
		}
	}
	return w.Writer.Write(b)
}
