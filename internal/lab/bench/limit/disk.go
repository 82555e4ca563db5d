package limit

import (
	"fmt"
	"os"
	"path/filepath"
)

// fileBytes is the size of a replica's file. When the file is full, it is overwritten from
// the start.
const fileBytes = 64 << 20

// Disk is a replica's file. It is preallocated, so that later syncs have no metadata to
// write. With a nil Disk, nothing is written.
type Disk struct {
	file   *os.File
	at     int64
	blocks []byte // memory for direct writes; nil if the file uses the page cache
}

// blockBytes is the alignment of direct writes.
const blockBytes = 4096

// OpenDisk creates the file of replica i in a directory. It returns nil if dir is empty. With
// "direct", the file bypasses the page cache on Linux.
func OpenDisk(dir string, i int, direct bool) (*Disk, error) {
	if dir == "" {
		return nil, nil
	}
	d, flag := &Disk{}, os.O_RDWR|os.O_CREATE|os.O_TRUNC
	zeros := make([]byte, 1<<20) // Go aligns large allocations to pages
	if direct {
		d.blocks, flag = zeros, flag|directFlag
	}
	f, err := os.OpenFile(filepath.Join(dir, fmt.Sprintf("limit-%d", i)), flag, 0o600)
	if err != nil {
		return nil, err
	}
	d.file = f
	for at := int64(0); at < fileBytes; at += int64(len(zeros)) {
		if _, err := f.WriteAt(zeros, at); err != nil {
			return nil, err
		}
	}
	return d, f.Sync()
}

// Append writes b and syncs the file.
func (d *Disk) Append(b []byte) error {
	if d == nil {
		return nil
	}
	if d.blocks != nil {
		b = d.inBlocks(b)
	}
	if d.at+int64(len(b)) > fileBytes {
		d.at = 0
	}
	if _, err := d.file.WriteAt(b, d.at); err != nil {
		return err
	}
	d.at += int64(len(b))
	return datasync(d.file)
}

// inBlocks returns a copy of b in aligned memory, extended to whole blocks.
func (d *Disk) inBlocks(b []byte) []byte {
	n := (len(b) + blockBytes - 1) / blockBytes * blockBytes
	if n > len(d.blocks) {
		d.blocks = make([]byte, 2*n)
	}
	copy(d.blocks, b)
	return d.blocks[:n]
}

// Close closes the file.
func (d *Disk) Close() error {
	if d == nil {
		return nil
	}
	return d.file.Close()
}
