package memfs_test

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/memfs"
)

func disk(t *testing.T) *memfs.FS {
	t.Helper()
	fs := memfs.New()
	if err := storage.MkdirAll(fs, "d", 0o700); err != nil {
		t.Fatal(err)
	}
	return fs
}

func file(t *testing.T, fs *memfs.FS, name string) storage.File {
	t.Helper()
	f, err := fs.OpenFile(name, os.O_RDWR|os.O_CREATE)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func put(t *testing.T, f storage.File, off int64, b []byte) {
	t.Helper()
	n, err := f.WriteAt(b, off)
	if must(t, err); n != len(b) {
		t.Fatalf("wrote %d bytes", n)
	}
}

func TestCrash(t *testing.T) {
	fs := disk(t)
	f := file(t, fs, "d/f")
	old, fresh := bytes.Repeat([]byte{1}, 10_000), bytes.Repeat([]byte{2}, 10_000)
	put(t, f, 0, old)
	must(t, f.Sync())
	must(t, fs.SyncDir("d"))
	put(t, f, 0, fresh)
	put(t, file(t, fs, "d/g"), 0, old)
	rng := rand.New(rand.NewPCG(1, 1))
	var none, all, torn, named int
	for range 100 {
		left := fs.Crash(rng)
		b := left.Bytes("d/f")
		if len(b) != len(old) {
			t.Fatalf("%d bytes are left", len(b))
		}
		for s := range slices.Chunk(b, 512) {
			if !bytes.Equal(s, old[:len(s)]) && !bytes.Equal(s, fresh[:len(s)]) {
				t.Fatal("a sector is a mixture of old and new data")
			}
		}
		switch n := bytes.Count(b, []byte{2}); n {
		case 0:
			none++
		case len(b):
			all++
		default:
			torn++
		}
		if left.Bytes("d/g") != nil {
			named++
		}
	}
	if none == 0 || all == 0 || torn == 0 || named == 0 || named == 100 {
		t.Errorf("of 100 power cuts, %d left only old data, %d only new data, %d a mixture; %d left the new file", none, all, torn, named)
	}
	if !bytes.Equal(fs.Bytes("d/f"), fresh) {
		t.Error("Crash changed the original disk")
	}
	must(t, f.Sync())
	for range 20 {
		if left := fs.Crash(rng); !bytes.Equal(left.Bytes("d/f"), fresh) {
			t.Fatal("synced data is lost")
		}
	}
}

func TestNames(t *testing.T) {
	fs := disk(t)
	put(t, file(t, fs, "d/a"), 0, []byte("x"))
	must(t, fs.SyncDir("d"))
	must(t, fs.Rename("d/a", "d/b"))
	rng := rand.New(rand.NewPCG(2, 2))
	var before, after int
	for range 50 {
		left := fs.Crash(rng)
		names, err := left.ReadDir("d")
		if must(t, err); len(names) != 1 {
			t.Fatalf("the files that are left: %v", names)
		}
		if names[0] == "a" {
			before++
		} else {
			after++
		}
	}
	if before == 0 || after == 0 {
		t.Errorf("renamed in %d of %d cuts", after, before+after)
	}
	must(t, fs.SyncDir("d"))
	if left := fs.Crash(rng); left.Bytes("d/b") == nil || left.Bytes("d/a") != nil {
		t.Error("a durable name is lost")
	}
	must(t, fs.Remove("d/b"))
	if _, err := fs.OpenFile("d/b", os.O_RDWR); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a removed file opens: %v", err)
	}
}

func TestFailedSyncLoses(t *testing.T) {
	fs := disk(t)
	f := file(t, fs, "d/f")
	put(t, f, 0, []byte("old"))
	must(t, f.Sync())
	put(t, f, 0, []byte("new"))
	fs.Fail(memfs.Sync, "f", syscall.EIO)
	if err := f.Sync(); !errors.Is(err, syscall.EIO) {
		t.Fatal(err)
	}
	must(t, f.Sync())
	if got := string(fs.Bytes("d/f")); got != "new" {
		t.Errorf("the cache has %q", got)
	}
	f.Uncache(0, 3)
	if got := string(fs.Bytes("d/f")); got != "old" {
		t.Errorf("the disk has %q", got)
	}
}

func TestFaults(t *testing.T) {
	fs := disk(t)
	f := file(t, fs, "d/f")
	fs.Space(10)
	put(t, f, 0, make([]byte, 10))
	put(t, f, 0, make([]byte, 10)) // does not grow the file
	if _, err := f.WriteAt([]byte{1}, 10); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("writing more than there is room for: %v", err)
	}
	must(t, f.Truncate(5))
	put(t, f, 5, make([]byte, 5))
	must(t, f.Preallocate(2))
	put(t, f, 2, make([]byte, 8))
	_, err := fs.OpenFile("d/f", os.O_RDWR|os.O_TRUNC)
	must(t, err)
	put(t, f, 0, make([]byte, 10)) // needs the space of the truncated file
	fs.Space(-1)
	must(t, f.Preallocate(1<<20))
	if n, err := f.Size(); n != 1<<20 || err != nil {
		t.Errorf("size %d: %v", n, err)
	}
	fs.Unreadable("d/f", 100, 10)
	b := make([]byte, 50)
	if _, err := f.ReadAt(b, 80); !errors.Is(err, syscall.EIO) {
		t.Errorf("reading an unreadable range: %v", err)
	}
	if _, err := f.ReadAt(b, 110); err != nil {
		t.Error(err)
	}
	fs.Readable()
	if !fs.Flip("d/f", 80, 3) || fs.Flip("d/f", 1<<20, 1) {
		t.Error("Flip succeeded beyond the end of the file, or failed within it")
	}
	if _, err := f.ReadAt(b, 80); err != nil || b[0] != 3 {
		t.Errorf("read %d: %v", b[0], err)
	}
	held, err := fs.Lock("d/lock", "me")
	must(t, err)
	if _, err := fs.Lock("d/lock", "you"); !errors.Is(err, storage.ErrLocked) {
		t.Errorf("locked twice: %v", err)
	}
	must(t, held.Close())
	_, err = fs.Lock("d/lock", "you")
	must(t, err)
	must(t, f.Close())
	if _, err := f.ReadAt(b, 0); !errors.Is(err, os.ErrClosed) {
		t.Errorf("reading a closed file: %v", err)
	}
}

func TestHang(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := disk(t)
		f := file(t, fs, "d/f")
		gate := make(chan struct{})
		fs.Hang(gate)
		done := false
		go func() {
			_, _ = f.WriteAt([]byte{1}, 0)
			done = true
		}()
		synctest.Wait()
		if done || len(fs.Bytes("d/f")) != 0 {
			t.Error("a write finished on a disk that hangs")
		}
		close(gate)
		synctest.Wait()
		if !done || len(fs.Bytes("d/f")) != 1 {
			t.Error("the write did not finish after the disk answered")
		}
	})
}

// outcomes returns all different trees that power cuts leave.
func outcomes(t *testing.T, disk *memfs.FS) string {
	t.Helper()
	seen, rng := map[string]bool{}, rand.New(rand.NewPCG(3, 3))
	for range 300 {
		var names []string
		must(t, storage.WalkDir(disk.Crash(rng), ".", func(name string, _ os.DirEntry, err error) error {
			names = append(names, filepath.ToSlash(name))
			return err
		}))
		seen[fmt.Sprint(names[1:])] = true
	}
	return strings.Join(slices.Sorted(maps.Keys(seen)), " ")
}

func TestNamesOfDirectories(t *testing.T) {
	fs := memfs.New()
	for _, step := range []struct {
		what string
		do   func() error
		want string
	}{
		{"Mkdir", func() error { return fs.Mkdir("a", 0o700) }, "[] [a]"},
		{"WriteFile in it", func() error { return storage.WriteFile(fs, "a/f", nil) }, "[] [a a/f]"},
		{"MkdirAll", func() error { return storage.MkdirAll(fs, "a/", 0o700) }, "[a a/f]"},
		{"two renames", func() error { return errors.Join(fs.Rename("a", "b"), fs.Rename("b", "c")) }, "[a a/f] [b b/f] [c c/f]"},
		{"SyncDir", func() error { return fs.SyncDir(".") }, "[c c/f]"},
		{"RemoveAll", func() error { return fs.RemoveAll("c") }, "[] [c c/f] [c]"},
		{"SyncDir", func() error { return fs.SyncDir("/") }, "[]"},
	} {
		must(t, step.do())
		if got := outcomes(t, fs); got != step.want {
			t.Fatalf("after %s, power cuts leave %s; want %s", step.what, got, step.want)
		}
	}
	fs.KeepDirs(true)
	must(t, fs.MkdirAll("x/y"))
	if got := outcomes(t, fs); got != "[x x/y]" {
		t.Errorf("with KeepDirs, power cuts leave %s", got)
	}
}

func TestSyncTree(t *testing.T) {
	fs, rng := memfs.New(), rand.New(rand.NewPCG(4, 4))
	must(t, fs.MkdirAll("a/b"))
	put(t, file(t, fs, "a/b/f"), 0, []byte("x"))
	must(t, storage.SyncTree(fs, "a"))
	for range 20 {
		if got := fs.Crash(rng).Bytes("a/b/f"); string(got) != "x" {
			t.Fatalf("a power cut left %q", got)
		}
	}
}

func TestFaultsFollowARenamedDirectory(t *testing.T) {
	fs := disk(t)
	f := file(t, fs, "d/f")
	must(t, fs.Rename("d", "e"))
	fs.Fail(memfs.Sync, "e/f", syscall.EIO)
	if err := f.Sync(); !errors.Is(err, syscall.EIO) {
		t.Errorf("Sync: %v", err)
	}
}

// After Detach nothing reaches the disk, not even a write that had begun before.
func TestDetach(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs, gate, late := disk(t), make(chan struct{}), make(chan error)
		f := file(t, fs, "d/f")
		put(t, f, 0, []byte("old"))
		_, err := fs.Lock("d/lock", "the old process")
		must(t, err)
		fs.Hang(gate)
		go func() {
			_, err := f.WriteAt([]byte("new"), 0)
			late <- err
		}()
		synctest.Wait()
		fs.Detach()
		close(gate)
		for i, err := range []error{<-late, f.Truncate(0), f.Sync(), fs.RemoveAll("d"), fs.MkdirAll("e")} {
			if !errors.Is(err, syscall.EIO) {
				t.Errorf("call %d: %v", i, err)
			}
		}
		next := fs.Clone()
		if _, err := next.Lock("d/lock", "the new process"); err != nil || string(next.Bytes("d/f")) != "old" {
			t.Errorf("the next process finds %q, and locks with %v", next.Bytes("d/f"), err)
		}
	})
}

func TestFree(t *testing.T) {
	fs := disk(t)
	if _, _, ok := fs.Free("d"); ok {
		t.Error("a disk without a limit has a size")
	}
	fs.Space(100)
	put(t, file(t, fs, "d/f"), 0, make([]byte, 30))
	if free, size, ok := fs.Free("d"); free != 70 || size != 100 || !ok {
		t.Errorf("%d of %d bytes are free, known: %v", free, size, ok)
	}
	must(t, fs.RemoveAll("d"))
	if free, _, _ := fs.Free("."); free != 100 {
		t.Errorf("%d bytes are free on an empty disk", free)
	}
}

// A node without a directory runs for months on such a disk, and never syncs some files.
func TestMemoryIsBounded(t *testing.T) {
	fs, data := disk(t), make([]byte, 1<<20)
	must(t, file(t, fs, "d/log").Preallocate(1<<30))
	note := file(t, fs, "d/note")
	for range 150 {
		put(t, note, 0, data)
		put(t, file(t, fs, "d/spool"), 0, data)
		must(t, fs.Remove("d/spool"))
	}
	var m runtime.MemStats
	runtime.GC()
	if runtime.ReadMemStats(&m); m.HeapAlloc > 120<<20 {
		t.Errorf("the heap has %d MiB", m.HeapAlloc>>20)
	}
	runtime.KeepAlive(fs)
}
