package datadir

import (
	"bytes"
	"context"
	"errors"
	"syscall"
	"testing"
)

// badBlockDisk fails each read that touches one block, without returning any bytes.
type badBlockDisk struct {
	data []byte
	bad  int64
	err  error
}

func (d badBlockDisk) ReadAt(b []byte, at int64) (int, error) {
	if at < d.bad+diskBlockBytes && at+int64(len(b)) > d.bad {
		return 0, d.err
	}
	return copy(b, d.data[at:]), nil
}

func TestRecoveryCopiesAroundAnUnreadableBlock(t *testing.T) {
	disk := badBlockDisk{bytes.Repeat([]byte("x"), 9*diskBlockBytes+5), 2 * diskBlockBytes, syscall.EIO}
	want := bytes.Clone(disk.data)
	clear(want[disk.bad:][:diskBlockBytes])
	var got bytes.Buffer
	c := &copier{buf: make([]byte, 4*diskBlockBytes)}
	err := c.copyBytes(context.Background(), &got, disk, int64(len(want)))
	if err != nil || c.unreadable != diskBlockBytes || !bytes.Equal(got.Bytes(), want) {
		t.Errorf("%d bytes copied, %d unreadable, %v", got.Len(), c.unreadable, err)
	}
	disk.err = syscall.ENOMEM
	if err := c.copyBytes(context.Background(), &got, disk, int64(len(want))); !errors.Is(err, disk.err) {
		t.Errorf("an error that is no damage: %v", err)
	}
}
