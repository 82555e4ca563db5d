package sharedlog

import (
	"errors"
	"slices"
	"testing"

	"github.com/diarchy/diarchy/storage/internal/twin"
	"github.com/diarchy/diarchy/storage/memfs"
)

// diskWithHead returns a disk whose head has a valid checksum for this value.
func diskWithHead(t *testing.T, value []byte) *memfs.FS {
	disk := memfs.New()
	disk.Put(logPath(nodeDir), make([]byte, 2*block))
	f, err := twin.Create(disk, headPath(nodeDir), headLayout, value)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(f.Raw.Sync(), f.Close()); err != nil {
		t.Fatal(err)
	}
	return disk
}

func TestInvalidHeads(t *testing.T) {
	smallest := head{session: 5, size: block}.encode()
	for _, value := range [][]byte{smallest, head{session: 5, size: fileBytesMax}.encode()} {
		if h, ok := decodeHead(value); !ok {
			t.Errorf("a log of %d bytes is refused", h.size)
		}
	}
	for name, value := range map[string][]byte{
		"short":           smallest[:headSize-8],
		"part of a field": append(slices.Clone(smallest), 1),
		"no session":      head{size: block}.encode(),
		"no size":         head{session: 5}.encode(),
		"part of a block": head{session: 5, size: block + 1}.encode(),
		"too large":       head{session: 5, size: fileBytesMax + block}.encode(),
	} {
		if _, err := Read(diskWithHead(t, value), nodeDir); err == nil {
			t.Errorf("%s: the head is accepted", name)
		}
	}
}

// The zero ID is that of every journal that is not attached. These have lost nothing.
func TestDamagedHeadDoesNotKnowTheZeroID(t *testing.T) {
	disk := diskWithHead(t, head{session: 5, size: block}.encode())
	disk.Flip(headPath(nodeDir), twin.HeadSize, 1)
	disk.Flip(headPath(nodeDir), block+twin.HeadSize, 1)
	b, err := Read(disk, nodeDir)
	if _, known := b.Of(ID{}); err != nil || b.Damage() == nil || known {
		t.Errorf("error: %v, damage: %v, known: %t", err, b.Damage(), known)
	}
}

// The second copy has no padding, and ends with the file.
func TestFrameWithADamagedLength(t *testing.T) {
	const n = block - frameHeadSize - recordHeadSize
	frame := sealFrame(appendRecord(newFrame(nil).bytes, 7, 0, [][]byte{make([]byte, n)}, n), 5, 0, 0)
	for _, length := range []uint32{0, frameHeadSize - 1, 2*block + 1, 1<<32 - 1} {
		content := slices.Concat(frame, frame)
		le.PutUint32(content[12:], length)
		b := parse(head{session: 5, size: 2 * block, durable: 2 * block}, content)
		if writes, _ := b.Of(ID{5, 7}); len(writes) != 1 || b.Damage() != nil {
			t.Errorf("length %d in the first copy: %d writes, damage: %v", length, len(writes), b.Damage())
		}
	}
}

func TestRecordLongerThanItsFrame(t *testing.T) {
	frame := sealFrame(appendRecord(newFrame(nil).bytes, 7, 0, [][]byte{[]byte("abc")}, 4), 5, 0, 0)
	b := parse(head{session: 5, size: 2 * block}, slices.Concat(frame, frame))
	if writes, _ := b.Of(ID{5, 7}); len(writes) != 0 || b.Damage() == nil {
		t.Errorf("%d writes, damage: %v", len(writes), b.Damage())
	}
}
