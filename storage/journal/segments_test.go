package journal

import (
	"bytes"
	"errors"
	"os"
	"slices"
	"syscall"
	"testing"

	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/storage/sharedlog"
)

// withOldFile returns a disk with the file "r/log/old", and the operations on it. The nth of them fails.
func withOldFile(size, n int) (c Config, ops *[]memfs.Kind) {
	c, ops = smallConfig(), new([]memfs.Kind)
	fs := c.FS.(*memfs.FS)
	fs.Put("r/log/old", make([]byte, size))
	fs.Hook(func(op memfs.Op) error {
		if *ops = append(*ops, op.Kind); len(*ops) == n {
			return syscall.EIO
		}
		return nil
	})
	return c, ops
}

func TestNewSegmentFailsWithAnyOfItsOperations(t *testing.T) {
	for n := 1; ; n++ {
		c, ops := withOldFile(0, n)
		_, err := c.makeSegment(0, 4*block, "")
		if len(*ops) < n {
			return
		}
		if !errors.Is(err, syscall.EIO) {
			t.Errorf("operation %d of %v failed: %v", n, *ops, err)
		}
	}
}

// A file loses its old name durably before it gets a new header. If it cannot be reused, a new one is made.
func TestReuseOfAFile(t *testing.T) {
	reused := []memfs.Kind{memfs.Rename, memfs.Open, memfs.SyncDir, memfs.Write, memfs.Sync, memfs.Rename, memfs.SyncDir}
	for _, x := range []struct{ size, failing int }{{4 * block, 0}, {4*block + 1, 0}, {4 * block, 1}, {4 * block, 2}, {4 * block, 3}} {
		c, ops := withOldFile(x.size, x.failing)
		_, err := c.makeSegment(0, 4*block, "r/log/old")
		isReusable := x.size == 4*block && x.failing == 0
		if err != nil || isReusable && !slices.Equal(*ops, reused) || !isReusable && !slices.Contains(*ops, memfs.Preallocate) {
			t.Errorf("%+v: the operations are %v: %v", x, *ops, err)
		}
	}
}

func TestHeaderOfAnotherSegmentIsIgnored(t *testing.T) {
	c, other := smallConfig(), smallConfig()
	other.Replica++
	for name, header := range map[string][]byte{
		"another replica":  segmentBlock(&segmentHeader{size: block}, &other),
		"another position": segmentBlock(&segmentHeader{base: block, size: block}, &c),
	} {
		c.FS.(*memfs.FS).Put("seg", header)
		if g, err := c.openSegment("seg", 0); err != nil || g.headerOK {
			t.Errorf("%s: the header counts as intact: %v", name, err)
		}
	}
}

func TestOnlyTheJournalsFilesAreReused(t *testing.T) {
	c := smallConfig()
	fs := c.FS.(*memfs.FS)
	fs.Put("r/log/notes", make([]byte, block))
	fs.Put("r/log/0.tmp", make([]byte, block))
	fs.Fail(memfs.Open, "0.tmp", syscall.EIO)
	_, old, err := c.openSegments(&boot{first: block})
	if err != nil || len(old) != 1 || old[0].size != 0 {
		t.Errorf("%+v: %v", old, err)
	}
}

func TestRemoveAllReportsTheFirstFailure(t *testing.T) {
	c := smallConfig()
	fs := c.FS.(*memfs.FS)
	fs.Fail(memfs.Remove, "first", syscall.EIO)
	fs.Fail(memfs.Remove, "second", syscall.EROFS)
	if err := c.removeAll([]string{"missing", "first", "second"}); !errors.Is(err, syscall.EIO) {
		t.Error(err)
	}
}

func TestSegmentsShrinkWithTheFreeSpace(t *testing.T) {
	for free, want := range map[int64]uint64{-1: 16 * block, 64 * block: 8 * block, block: 4 * block} {
		c := smallConfig()
		fs := c.FS.(*memfs.FS)
		fs.Put("r/lock", nil)
		fs.Space(free)
		if got := c.fitDisk(16*block, 4*block); got != want {
			t.Errorf("%d bytes are free: a segment of %d, expected %d", free, got, want)
		}
	}
}

// A power cut during a write could destroy the durable bytes of a block.
func TestRedoWritesOnlyTheBlocksThatDiffer(t *testing.T) {
	fs := memfs.New()
	fs.Put("seg", make([]byte, 8*block))
	fs.Unreadable("seg", 4*block, 1) // no write is there
	f, err := fs.OpenFile("seg", os.O_RDWR)
	if err != nil {
		t.Fatal(err)
	}
	var written [][2]int64
	fs.Hook(func(op memfs.Op) error {
		if op.Kind == memfs.Write {
			written = append(written, [2]int64{op.Off / block, int64(op.Len) / block})
		}
		return nil
	})
	differs := bytes.Repeat([]byte{1}, block)
	g := &segment{f: f, size: 8 * block}
	err = g.redo([]sharedlog.Write{
		{Pos: block, Data: differs}, {Pos: 2 * block, Data: differs}, {Pos: 3 * block, Data: []byte{0}}, {Pos: 6 * block, Data: differs},
	})
	if want := [][2]int64{{1, 2}, {6, 1}}; err != nil || !slices.Equal(written, want) {
		t.Errorf("wrote the runs of blocks %v, expected %v: %v", written, want, err)
	}
}

func TestWhichOldFilesStay(t *testing.T) {
	const m = 1 << 20
	j := &Journal{c: smallConfig(), oldFiles: []oldFile{{"a", m}, {"b", 2 * m}, {"c", 8 * m}}}
	for grown, want := range map[uint64]bool{4 * m: true, 8 * m: false} {
		if j.grownSize.Store(grown); j.hasOversizedFile(4*m) != want {
			t.Errorf("the rate asks for %d bytes; a file of 8 MiB is too large: %t", grown, !want)
		}
	}
	if !j.limitOldFiles(10*m) || len(j.oldFiles) != 2 {
		t.Errorf("10 MiB of files may stay: %v", j.oldFiles)
	}
}

func TestSegmentsThatGetNoZeros(t *testing.T) {
	j := &Journal{ready: []*segment{{unwritten: block}}}
	if j.sharing.isAttached.Store(true); j.needsZeros() {
		t.Error("a journal that uses the shared log writes zeros")
	}
	j.ready = nil // the writer has taken the segment during the pause
	j.writeZeros(block)
}
