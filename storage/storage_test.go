package storage_test

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/memfs"
)

// disk is an empty directory on a file system.
type disk struct {
	*testing.T
	storage.FS
	dir string
}

// onBoth runs the same checks on the real file system and on memfs.
func onBoth(t *testing.T, check func(d disk)) {
	t.Run("OS", func(t *testing.T) { check(disk{t, storage.OS, t.TempDir()}) })
	t.Run("memfs", func(t *testing.T) { check(disk{t, memfs.New(), "."}) })
}

func (d disk) at(name string) string { return filepath.Join(d.dir, name) }

func (d disk) must(err error) {
	d.Helper()
	if err != nil {
		d.Fatal(err)
	}
}

// put writes files that contain their own names.
func (d disk) put(names ...string) {
	d.Helper()
	for _, name := range names {
		d.must(storage.MkdirAll(d.FS, filepath.Dir(d.at(name)), 0o700))
		d.must(storage.WriteFile(d.FS, d.at(name), []byte(name)))
	}
}

// has checks the whole tree. A directory reads as name/, and a file as name=content.
func (d disk) has(want string) {
	d.Helper()
	var got []string
	d.must(storage.WalkDir(d.FS, d.dir, func(path string, e fs.DirEntry, err error) error {
		d.must(err)
		name, err := filepath.Rel(d.dir, path)
		switch name = filepath.ToSlash(name); {
		case name == ".":
		case e.IsDir():
			got = append(got, name+"/")
		default:
			b, err := storage.ReadFile(d.FS, path)
			d.must(err)
			got = append(got, name+"="+string(b))
		}
		return err
	}))
	if got := strings.Join(got, " "); got != want {
		d.Errorf("the directory has %q, want %q", got, want)
	}
}

func errOf[T any](_ T, err error) error { return err }

func TestNames(t *testing.T) {
	onBoth(t, func(d disk) {
		d.put("a/b/f", "a/g", "a/h")
		d.must(d.Rename(d.at("a/g"), d.at("a/h")))
		d.must(d.Rename(d.at("a/h"), d.at("a/h")))
		d.must(d.Rename(d.at("a"), d.at("z")))
		d.must(d.MkdirAll(d.at("z/c/d")))
		d.must(d.MkdirAll(d.at("z/c/d")))
		d.has("z/ z/b/ z/b/f=a/b/f z/c/ z/c/d/ z/h=a/g")
		if names, err := d.ReadDir(d.at("z")); err != nil || !slices.Equal(names, []string{"h"}) {
			d.Errorf("the regular files: %v, %v", names, err)
		}
		d.must(d.Remove(d.at("z/c/d")))
		d.must(d.Remove(d.at("z/h")))
		d.must(d.RemoveAll(d.at("z/b")))
		d.must(d.RemoveAll(d.at("no/such")))
		d.has("z/ z/c/")
	})
}

func TestRefusalsChangeNothing(t *testing.T) {
	onBoth(t, func(d disk) {
		d.put("a/f", "b/f")
		for what, c := range map[string]struct{ got, want error }{ // want nil: any error
			"open a missing file":           {errOf(storage.Open(d.FS, d.at("x"))), fs.ErrNotExist},
			"open no name":                  {errOf(storage.Open(d.FS, "")), fs.ErrNotExist},
			"create in a missing directory": {errOf(storage.Create(d.FS, d.at("x/f"))), fs.ErrNotExist},
			"create a file again":           {errOf(storage.Create(d.FS, d.at("a/f"))), fs.ErrExist},
			"mkdir in a missing directory":  {d.Mkdir(d.at("x/y"), 0o700), fs.ErrNotExist},
			"mkdir again":                   {d.Mkdir(d.at("a"), 0o700), fs.ErrExist},
			"stat a missing file":           {errOf(d.Stat(d.at("x"))), fs.ErrNotExist},
			"list a missing directory":      {errOf(d.List(d.at("x"))), fs.ErrNotExist},
			"remove a missing file":         {d.Remove(d.at("x")), fs.ErrNotExist},
			"rename a missing file":         {d.Rename(d.at("x"), d.at("y")), fs.ErrNotExist},
			"lock in a missing directory":   {errOf(d.Lock(d.at("x/lock"), "")), fs.ErrNotExist},
			"remove a directory with files": {d.Remove(d.at("a")), nil},
			"rename onto a directory":       {d.Rename(d.at("a"), d.at("b")), nil},
			"read a directory":              {errOf(storage.ReadFile(d.FS, d.at("a"))), nil},
			"replace a directory":           {storage.WriteFile(d.FS, d.at("a"), nil), nil},
			"list a file":                   {errOf(d.List(d.at("a/f"))), nil},
			"MkdirAll of a file":            {d.MkdirAll(d.at("a/f")), nil},
			"MkdirAll below a file":         {storage.MkdirAll(d.FS, d.at("a/f/g"), 0o700), nil},
		} {
			if c.got == nil || c.want != nil && !errors.Is(c.got, c.want) {
				d.Errorf("%s: %v, want %v", what, c.got, c.want)
			}
		}
		d.has("a/ a/f=a/f b/ b/f=b/f")
	})
}

func TestContent(t *testing.T) {
	onBoth(t, func(d disk) {
		f, err := storage.CreateTemp(d.FS, d.dir, "tmp-")
		d.must(err)
		d.must(f.Preallocate(8))
		d.must(errOf(f.Write([]byte("a"))))
		d.must(errOf(f.Write([]byte("b"))))
		d.must(errOf(f.WritevAt([][]byte{[]byte("c"), nil, []byte("def")}, 6)))
		d.must(errOf(f.WriteAt(nil, 100)))
		d.must(f.Truncate(9))
		d.must(f.Sync())
		f.Uncache(0, 9)
		if info, err := d.Stat(f.Name()); err != nil || info.Size() != 9 || !strings.HasPrefix(info.Name(), "tmp-") {
			d.Errorf("Stat: %v, %v", info, err)
		}
		d.must(d.Remove(f.Name())) // an open file outlives its name
		d.must(errOf(f.Seek(0, io.SeekStart)))
		d.must(iotest.TestReader(f, []byte("ab\x00\x00\x00\x00cde")))
		d.must(f.Close())
		if _, err := f.ReadAt(make([]byte, 1), 0); !errors.Is(err, fs.ErrClosed) {
			d.Errorf("reading a closed file: %v", err)
		}
		d.put("f")
		f, err = storage.Open(d.FS, d.at("f"))
		d.must(err)
		if _, err := f.Write([]byte("x")); err == nil {
			d.Error("a file was written that is open for reading")
		}
		d.must(f.Close())
		cut, err := d.OpenFile(d.at("f"), os.O_RDWR|os.O_TRUNC)
		d.must(err)
		d.must(cut.Close())
		d.has("f=")
	})
}

func TestPermissions(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("Windows has no such permissions")
	}
	onBoth(t, func(d disk) {
		d.put("open/f")
		d.must(d.Chmod(d.at("open"), 0o711))
		d.must(d.MkdirAll(d.at("all")))
		d.must(d.Mkdir(d.at("one"), 0o500))
		tmp, err := storage.MkdirTemp(d.FS, d.dir, "tmp-")
		d.must(err)
		for name, want := range map[string]string{
			d.at("open"): "drwx--x--x", d.at("open/f"): "-rw-------", d.at("all"): "drwx------", d.at("one"): "dr-x------", tmp: "drwx------",
		} {
			if info, err := d.Lstat(name); err != nil || info.Mode().String() != want {
				d.Errorf("%s: %v, %v; want %s", name, info, err, want)
			}
		}
	})
}

func TestLock(t *testing.T) {
	onBoth(t, func(d disk) {
		held, err := d.Lock(d.at("lock"), "the first")
		d.must(err)
		d.must(errOf(d.Stat(d.at("lock"))))
		_, err = d.Lock(d.at("lock"), "the second")
		if e, ok := errors.AsType[*storage.LockedError](err); !ok || e.Holder != "the first" || !errors.Is(err, storage.ErrLocked) {
			d.Errorf("locked twice: %v", err)
		}
		d.must(held.Close())
		held, err = d.Lock(d.at("lock"), "the second")
		d.must(err)
		d.must(held.Close())
	})
}
