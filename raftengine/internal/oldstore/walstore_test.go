package oldstore

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/diarchy/diarchy/storage"
	"github.com/hashicorp/raft"
	walfs "github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// The process stops after raft-wal has sealed its newest file, and before it has begun the next one.
func TestWALStoppedAfterASeal(t *testing.T) {
	big := &raft.Log{Index: 11, Term: 1, Data: make([]byte, 5000)}
	for name, c := range map[string]struct {
		seal func(logstore.Backend) error
		torn bool // a power cut tore the write that holds the seal
		last uint64
	}{
		"the file is full":   {func(b logstore.Backend) error { return b.StoreLog(big) }, false, 11},
		"the seal is torn":   {func(b logstore.Backend) error { return b.StoreLog(big) }, true, 10},
		"its end is deleted": {func(b logstore.Backend) error { return b.DeleteRange(8, 10) }, false, 10},
	} {
		t.Run(name, func(t *testing.T) {
			check := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			dir := t.TempDir()
			meta := filepath.Join(dir, WALDir, metadb.FileName)
			b := must(openTestWAL(dir, 4096))
			check(b.StoreLogs(entries(1, 1, 10)))
			check(b.DeleteRange(1, 3))
			before := must(os.ReadFile(meta))
			check(c.seal(b))
			check(b.Close())
			check(os.WriteFile(meta, before, 0o600))
			if c.torn {
				name := must(filepath.Glob(filepath.Join(dir, WALDir, "*.wal")))[0]
				whole := must(os.ReadFile(name))
				clear(whole[len(bytes.TrimRight(whole, "\x00"))-24:]) // the commit and the end of the index
				check(os.WriteFile(name, whole, 0o600))
			}

			want := append(entries(1, 4, 10), big)[:c.last-3]
			for range 3 {
				b = must(openTestWAL(dir, 4096))
				next := entries(2, c.last+1, c.last+1)
				check(b.StoreLogs(next))
				want, c.last = append(want, next...), c.last+1
				if first, last := must(b.FirstIndex()), must(b.LastIndex()); first != 4 || last != c.last {
					t.Errorf("the log has %d to %d, want 4 to %d", first, last, c.last)
				}
				for _, l := range want {
					if got := new(raft.Log); b.GetLog(l.Index, got) != nil || got.Index != l.Index || got.Term != l.Term || !bytes.Equal(got.Data, l.Data) {
						t.Errorf("entry %d is not as it was stored", l.Index)
					}
				}
				check(b.Close())
			}
		})
	}
}

// unsyncable fails the sync of one directory.
type unsyncable struct {
	storage.FS
	dir string
}

func (u unsyncable) SyncDir(dir string) error {
	if dir == u.dir {
		return errInjected
	}
	return nil
}

// A failed open must also release the lock of the metadata, or the next attempt would hang.
func TestWALThatMustNotOpen(t *testing.T) {
	for name, c := range map[string]struct {
		harm       func(path string) error
		unsyncable string // relative to the log's directory
		want       error  // nil for any error
	}{
		"its name cannot be synced":      {unsyncable: "..", want: errInjected},
		"its files' names cannot":        {unsyncable: ".", want: errInjected},
		"its newest file cannot":         {harm: func(path string) error { return os.Mkdir(filepath.Join(path, "z.wal"), 0o700) }},
		"raft-wal refuses a file's name": {harm: func(path string) error { return os.WriteFile(filepath.Join(path, "z.wal"), nil, 0o600) }, want: types.ErrCorrupt},
		"its metadata is lost":           {harm: func(path string) error { return os.WriteFile(filepath.Join(path, metadb.FileName), nil, 0o600) }, want: logstore.ErrForgotten},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), WALDir)
			dirs := unsyncable{FS: storage.OS}
			if c.harm == nil {
				dirs.dir = filepath.Join(path, c.unsyncable)
			} else if err := errors.Join(os.Mkdir(path, 0o700), c.harm(path)); err != nil {
				t.Fatal(err)
			}
			for range 2 {
				_, err := openWALWith(dirs, path, WALConfig{FileBytes: 4096, Log: slog.New(slog.DiscardHandler), Counters: NewWALCounters()})
				if err == nil || c.want != nil && !errors.Is(err, c.want) {
					t.Fatalf("error %v, want %v", err, c.want)
				}
			}
		})
	}
}

// hookedVFS calls a hook before it opens, reads or writes a file. An error of the hook is that of the operation.
type hookedVFS struct {
	types.VFS
	hook func() error
}

func (v hookedVFS) Create(dir, name string, size uint64) (types.WritableFile, error) {
	return v.open(func() (types.WritableFile, error) { return v.VFS.Create(dir, name, size) })
}

func (v hookedVFS) OpenWriter(dir, name string) (types.WritableFile, error) {
	return v.open(func() (types.WritableFile, error) { return v.VFS.OpenWriter(dir, name) })
}

func (v hookedVFS) open(open func() (types.WritableFile, error)) (types.WritableFile, error) {
	if err := v.hook(); err != nil {
		return nil, err
	}
	f, err := open()
	return hookedFile{f, v.hook}, err
}

type hookedFile struct {
	types.WritableFile
	hook func() error
}

func (f hookedFile) ReadAt(b []byte, at int64) (int, error) {
	if err := f.hook(); err != nil {
		return 0, err
	}
	return f.WritableFile.ReadAt(b, at)
}

func (f hookedFile) WriteAt(b []byte, at int64) (int, error) {
	if err := f.hook(); err != nil {
		return 0, err
	}
	return f.WritableFile.WriteAt(b, at)
}

// tailWithOneEntry creates a file of raft-wal. An entry above 4 KiB seals it.
func tailWithOneEntry(t *testing.T, data []byte) (dir string, info types.SegmentInfo) {
	dir, info = t.TempDir(), types.SegmentInfo{ID: 1, BaseIndex: 1, MinIndex: 1, SizeLimit: 4096}
	w := must(newWALFiles(dir, walfs.New()).Create(info))
	if err := errors.Join(w.Append([]types.LogEntry{{Index: 1, Data: data}}), w.Close()); err != nil {
		t.Fatal(err)
	}
	return dir, info
}

// A copy needs free space, which a start on a full disk does not have.
func TestTailWithoutASealIsNotCopied(t *testing.T) {
	dir, info := tailWithOneEntry(t, []byte("entry"))
	path := filepath.Join(dir, segment.FileName(info))
	before := must(os.Stat(path))
	if err := must(newWALFiles(dir, walfs.New()).RecoverTail(info)).Close(); err != nil || !os.SameFile(before, must(os.Stat(path))) {
		t.Errorf("the file was replaced, or: %v", err)
	}
}

// Whichever operation fails, the result is an error or a tail without a seal, and the entry is not lost.
func TestFailedUnsealingLosesNothing(t *testing.T) {
	data := bytes.Repeat([]byte("entry"), 1000)
	for name, fault := range map[string]func(copyPath string) error{
		"an error":          func(string) error { return errInjected },
		"the copy vanishes": os.RemoveAll,
	} {
		for at, failed := 1, true; failed; at++ {
			dir, info := tailWithOneEntry(t, data)
			left := at
			tail, err := newWALFiles(dir, hookedVFS{walfs.New(), func() error {
				if left--; left == 0 {
					return fault(filepath.Join(dir, unsealingDir, segment.FileName(info)))
				}
				return nil
			}}).RecoverTail(info)
			failed, left = left <= 0, 0
			if errors.Is(err, os.ErrNotExist) {
				t.Errorf("%s at operation %d: raft-wal would begin an empty file after: %v", name, at, err)
			}
			if err != nil {
				tail = must(newWALFiles(dir, walfs.New()).RecoverTail(info))
			}
			sealed, _, _ := tail.Sealed()
			if got, err := tail.GetLog(1); sealed || err != nil || !bytes.Equal(got.Bs, data) {
				t.Errorf("%s at operation %d: the tail is sealed (%v), or lacks its entry (%v)", name, at, sealed, err)
			}
			_ = tail.Close()
		}
	}
}
