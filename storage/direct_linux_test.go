package storage

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// directFile returns a file with this content that bypasses the page cache.
func directFile(t *testing.T, content []byte) *osFile {
	t.Helper()
	name := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(name, content, 0o600); err != nil {
		t.Fatal(err)
	}
	f, err := OS.OpenFile(name, os.O_RDWR)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	if f.(*osFile).BypassCache(); !isDirect(t, f) {
		t.Skip("the file system of the temporary directory has no direct I/O")
	}
	return f.(*osFile)
}

// isDirect asks the kernel whether a file bypasses the page cache.
func isDirect(t *testing.T, f File) bool {
	t.Helper()
	flags, err := unix.FcntlInt(uintptr(f.(*osFile).fd), unix.F_GETFL, 0)
	if err != nil {
		t.Fatal(err)
	}
	return flags&unix.O_DIRECT != 0
}

func randomBytes(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{byte(n)}).Read(b)
	return b
}

// TestDirectReads: a read at any position and of any length has the same result as on other files, also
// at the end of a file that was cut within a block.
func TestDirectReads(t *testing.T) {
	for _, size := range []int{0, 100, block, 2*directBytesMax + block, 2*directBytesMax + block + 512, 2*directBytesMax + block + 7} {
		content := randomBytes(size)
		f := directFile(t, content)
		for _, off := range []int{0, 1, block - 1, block, directBytesMax + 3, max(size-1, 0), size, size + 1, size + block} {
			for _, n := range []int{1, 2, block, block + 1, directBytesMax, directBytesMax + 1, max(size-off, 1), size + 1} {
				got, want := make([]byte, n), make([]byte, n)
				gotN, err := f.ReadAt(got, int64(off))
				wantN, wantErr := bytes.NewReader(content).ReadAt(want, int64(off))
				if gotN != wantN || !errors.Is(err, wantErr) || !bytes.Equal(got, want) {
					t.Fatalf("%d bytes at %d of %d: got %d, %v; want %d, %v", n, off, size, gotN, err, wantN, wantErr)
				}
			}
		}
		if !isDirect(t, f) {
			t.Errorf("a read of the file with %d bytes was not aligned", size)
		}
	}
}

// TestDirectWrites: the buffers of a write may have any lengths and addresses, and together they may be
// longer than the largest aligned buffer.
func TestDirectWrites(t *testing.T) {
	for _, size := range []int{block, 3 * block, directBytesMax, 2*directBytesMax + block} {
		f, data := directFile(t, nil), randomBytes(size + 1)[1:]
		n, err := f.WritevAt([][]byte{nil, data[:7], data[7 : size-100], {}, data[size-100:], nil}, block)
		if n != size || err != nil {
			t.Fatalf("wrote %d of %d bytes: %v", n, size, err)
		}
		if got, err := os.ReadFile(f.Name()); err != nil || !bytes.Equal(got, append(make([]byte, block), data...)) {
			t.Errorf("the file has other bytes after a write of %d: %v", size, err)
		}
		if !isDirect(t, f) {
			t.Errorf("the write of %d bytes was not aligned", size)
		}
	}
}

// TestDirectIsRefused: the system refuses the alignment of a write, as it would for a disk with larger
// blocks. The file then uses the page cache.
func TestDirectIsRefused(t *testing.T) {
	f := directFile(t, []byte("abcde"))
	if _, err := f.File.WriteAt([]byte("b"), 1); err == nil {
		t.Skip("the file system of the temporary directory needs no alignment")
	}
	if n, err := f.WriteAt([]byte("XY"), 1); n != 2 || err != nil || isDirect(t, f) {
		t.Fatalf("wrote %d bytes: %v; still direct: %v", n, err, isDirect(t, f))
	}
	if got, err := io.ReadAll(io.NewSectionReader(f, 0, 10)); string(got) != "aXYde" || err != nil {
		t.Errorf("read %q: %v", got, err)
	}
}
