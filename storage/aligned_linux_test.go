package storage

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"
	"unsafe"
)

func addressOf(b []byte) uintptr { return uintptr(unsafe.Pointer(&b[0])) }

// TestAlignedBuffers: buffers that are in use at the same time share no memory, also if they are more than
// the buffers in huge pages.
func TestAlignedBuffers(t *testing.T) {
	for _, n := range []int{0, 1, block, block + 1, hugeFrom, hugeFrom + 1, directBytesMax, directBytesMax + 1} {
		taken := make([]*aligned, len(hugeBuffers)+2)
		for i := range taken {
			taken[i] = takeAligned(n)
			b := taken[i].bytes
			if len(b) < min(n, directBytesMax) || len(b)%block != 0 || addressOf(b)%block != 0 {
				t.Errorf("for %d bytes: got %d at %#x", n, len(b), addressOf(b))
			}
			copy(b, bytes.Repeat([]byte{byte(i)}, len(b)))
		}
		for i, a := range taken {
			if bytes.Count(a.bytes, []byte{byte(i)}) != len(a.bytes) {
				t.Errorf("for %d bytes: buffer %d was overwritten", n, i)
			}
			a.release()
		}
	}
}

// TestLargeBuffersAskForHugePages: a process has only a few such buffers, so reads and writes must give them back.
func TestLargeBuffersAskForHugePages(t *testing.T) {
	if _, err := os.Stat("/sys/kernel/mm/transparent_hugepage"); err != nil {
		t.Skip("this kernel has no transparent huge pages")
	}
	f, data := directFile(t, nil), randomBytes(2*hugeFrom)
	for range hugeBuffers {
		_, writeErr := f.WriteAt(data, 0)
		if _, err := f.ReadAt(data, 0); err != nil || writeErr != nil {
			t.Fatal(writeErr, err)
		}
		a := takeAligned(len(data))
		at := addressOf(a.bytes)
		a.release()
		mappings, err := os.ReadFile("/proc/self/smaps")
		if err != nil {
			t.Fatal(err)
		}
		_, mapping, _ := strings.Cut(string(mappings), fmt.Sprintf("\n%08x-", at))
		_, flags, _ := strings.Cut(mapping, "VmFlags:")
		if flags, _, _ = strings.Cut(flags, "\n"); at%directBytesMax != 0 || !strings.Contains(flags, " hg") {
			t.Fatalf("the buffer at %#x has the flags %q", at, flags)
		}
	}
}
