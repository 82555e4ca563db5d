package journal_test

import (
	"syscall"
	"testing"

	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/memfs"
)

// iovLimited is a disk that refuses more buffers in one write than Linux takes.
type iovLimited struct{ *memfs.FS }

type iovLimitedFile struct{ storage.File }

func (d iovLimited) OpenFile(name string, flag int) (storage.File, error) {
	f, err := d.FS.OpenFile(name, flag)
	if err != nil {
		return nil, err
	}
	return iovLimitedFile{f}, nil
}

func (f iovLimitedFile) WritevAt(bufs [][]byte, off int64) (int, error) {
	if len(bufs) > 1024 {
		return 0, syscall.EINVAL
	}
	return f.File.WritevAt(bufs, off)
}

// Each of these entries takes two buffers, because its body is too large to be copied.
func TestLongQueueOfLargeBodies(t *testing.T) {
	o := newOwner(t, iovLimited{memfs.New()})
	o.conf.SegmentBytes = 4 << 20
	o.format().open()
	defer o.close()
	o.store(newChain().run(1500, 2048)...)
}
