package snapstore

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/hashicorp/raft"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

var quiet = slog.New(slog.DiscardHandler)

func stateAt(index uint64) []byte { return bytes.Repeat([]byte{byte(index)}, 2000) }

func take(s raft.SnapshotStore, index uint64) error {
	conf := raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "a"}, {ID: "b", Address: "b", Suffrage: raft.Nonvoter}}}
	k, err := s.Create(1, index, 7, conf, 1, &raft.InmemTransport{})
	if err != nil {
		return err
	}
	if _, err := k.Write(stateAt(index)); err != nil {
		return errors.Join(err, k.Cancel())
	}
	return k.Close()
}

func takeAll(t *testing.T, s raft.SnapshotStore, indexes ...uint64) {
	t.Helper()
	for _, index := range indexes {
		if err := take(s, index); err != nil {
			t.Fatal(err)
		}
	}
}

// readAll reads the listed snapshots, and returns their indexes.
func readAll(t *testing.T, s raft.SnapshotStore) (indexes []uint64) {
	t.Helper()
	for _, m := range must(s.List()) {
		_, r, err := s.Open(m.ID)
		if err != nil {
			t.Fatal(err)
		}
		if b := must(io.ReadAll(r)); !bytes.Equal(b, stateAt(m.Index)) || m.Size != int64(len(b)) {
			t.Errorf("snapshot %s has other bytes than were written", m.ID)
		}
		r.Close()
		indexes = append(indexes, m.Index)
	}
	return indexes
}

// Earlier releases use raft's own store. Each store reads what the other wrote, and both write the same.
func TestFormatIsRafts(t *testing.T) {
	var written []string
	stores := []func(dir string) raft.SnapshotStore{
		func(dir string) raft.SnapshotStore { return must(Open(storage.OS, dir, quiet)) },
		func(dir string) raft.SnapshotStore { return must(raft.NewFileSnapshotStore(dir, Kept, io.Discard)) },
	}
	for i, open := range stores {
		dir := t.TempDir()
		takeAll(t, open(dir), 8, 9, 10)
		other := stores[1-i](dir)
		if got := fmt.Sprint(readAll(t, other)); got != "[10 9]" || len(must(os.ReadDir(filepath.Join(dir, Dir)))) != Kept {
			t.Errorf("store %d has left the snapshots %s, or more", i, got)
		}
		id := must(other.List())[0].ID
		text := strings.ReplaceAll(string(must(os.ReadFile(filepath.Join(dir, Dir, id, MetaFile)))), id, "ID")
		for _, name := range []string{".", MetaFile, StateFile} {
			text += fmt.Sprint(" ", must(os.Stat(filepath.Join(dir, Dir, id, name))).Mode()&0o755)
		}
		written = append(written, text)
	}
	if written[0] != written[1] {
		t.Errorf("this store wrote\n%s\nand raft's\n%s", written[0], written[1])
	}
}

// No power cut loses a snapshot whose Close has returned, or leaves one that is reported as damaged.
func TestPowerCutAtEveryOperation(t *testing.T) {
	disk, rng := memfs.New(), rand.New(rand.NewPCG(1, 2))
	var done uint64
	check := func(memfs.Op) error {
		for range 20 {
			var log bytes.Buffer
			s := must(Open(disk.Crash(rng), ".", slog.New(slog.NewTextHandler(&log, nil))))
			got, damaged := readAll(t, s), must(s.RemoveDamaged())
			if uint64(len(got)) < min(done, Kept) || done > 0 && got[0] < done || log.Len() > 0 || damaged > 0 {
				t.Fatalf("after %d snapshots a power cut left %v, and %d damaged ones\n%s", done, got, damaged, &log)
			}
		}
		return nil
	}
	disk.Hook(check)
	for s := must(Open(disk, ".", quiet)); done < 5; done++ {
		takeAll(t, s, done+1)
	}
}

func TestFailedSnapshotLeavesNothing(t *testing.T) {
	for at, failed := 1, true; failed; at++ {
		disk, left, madeRoom := memfs.New(), at, false
		s := must(Open(disk, ".", quiet))
		s.MakeRoom = func() { madeRoom = true }
		takeAll(t, s, 1)
		disk.Hook(func(memfs.Op) error {
			if left--; left == 0 {
				return syscall.ENOSPC
			}
			return nil
		})
		err := take(s, 2)
		disk.Hook(nil)
		if failed = left <= 0; failed && (err == nil || s.Newest().Index != 1 || len(must(disk.List(Dir))) != 1 || !madeRoom) {
			t.Fatalf("operation %d failed: error %v, newest %v, on the disk %v, made room %v", at, err, s.Newest(), must(disk.List(Dir)), madeRoom)
		}
	}
}

// Even a description that claims a later term must not keep the place of an intact snapshot: the
// log is compacted only if there are two.
func TestDamagedSnapshotIsHiddenAndThenRemoved(t *testing.T) {
	for file, text := range map[string]string{MetaFile: `7,"Peers"`, SumFile: "\n", StateFile: "\x02"} {
		disk := memfs.New()
		s := must(Open(disk, ".", quiet))
		takeAll(t, s, 1, 2)
		id := s.Intact()[0].ID
		name := filepath.Join(Dir, id, file)
		disk.Flip(name, int64(bytes.Index(disk.Bytes(name), []byte(text))), '7'^'9')
		for _, s := range []*Store{s, must(Open(disk.Clone(), ".", quiet))} {
			if err := s.Verify(id); err == nil || s.Damaged() != 1 || s.Newest().Index != 1 {
				t.Errorf("%s is damaged: error %v, newest %v", file, err, s.Newest())
			}
			takeAll(t, s, 2)
			if got := fmt.Sprint(readAll(t, s)); got != "[2 1]" || len(must(s.fs.List(Dir))) != Kept {
				t.Errorf("%s was damaged: listed are %s, on the disk %v", file, got, must(s.fs.List(Dir)))
			}
		}
	}
}

func TestUnreadableDiskIsNoDamage(t *testing.T) {
	disk := memfs.New()
	s := must(Open(disk, ".", quiet))
	takeAll(t, s, 1)
	disk.Detach()
	if _, err := s.RemoveDamaged(); err == nil || s.Newest().Index != 1 {
		t.Errorf("error %v, newest %v", err, s.Newest())
	}
}

func TestStoreGoesOnAfterItsDirectoryWasRemoved(t *testing.T) {
	disk := memfs.New()
	s := must(Open(disk, ".", quiet))
	takeAll(t, s, 1)
	if err := disk.RemoveAll(Dir); err != nil {
		t.Fatal(err)
	}
	if s.Verify(s.Intact()[0].ID) == nil || len(s.Intact()) != 0 {
		t.Error("a snapshot that is gone is still offered")
	}
	takeAll(t, s, 2)
	if got := fmt.Sprint(readAll(t, s)); got != "[2]" {
		t.Errorf("snapshots %s", got)
	}
}

func TestFailedRemovalIsRepeated(t *testing.T) {
	disk := memfs.New()
	s := must(Open(disk, ".", quiet))
	takeAll(t, s, 1, 2)
	disk.Fail(memfs.Remove, s.Intact()[1].ID, syscall.EIO)
	if err := take(s, 3); !errors.Is(err, syscall.EIO) {
		t.Fatalf("the removal did not fail: %v", err)
	}
	takeAll(t, s, 4)
	if left := must(disk.List(Dir)); len(left) != Kept {
		t.Errorf("%d snapshots are on the disk", len(left))
	}
}

func TestStoreThatMayNotWriteDoesNotOpen(t *testing.T) {
	for cause, opens := range map[error]bool{os.ErrPermission: false, syscall.ENOSPC: true} {
		disk := memfs.New()
		must(Open(disk, ".", quiet))
		disk.Fail(memfs.Mkdir, Dir, cause)
		if _, err := Open(disk, ".", quiet); (err == nil) != opens {
			t.Errorf("after %v: %v", cause, err)
		}
	}
}

// storeWith returns a new disk, and its store with snapshots at the given indexes. All of them are retained.
func storeWith(t *testing.T, indexes ...uint64) (*memfs.FS, *Store) {
	t.Helper()
	disk := memfs.New()
	s := must(Open(disk, ".", quiet))
	for _, index := range indexes {
		k := create(s, index)
		Retain(k, indexes)
		must(k.Write(stateAt(index)))
		if err := k.Close(); err != nil {
			t.Fatal(err)
		}
	}
	return disk, s
}

func create(s *Store, index uint64) raft.SnapshotSink {
	return must(s.Create(1, index, 7, raft.Configuration{}, 1, &raft.InmemTransport{}))
}

// blindFS cannot describe or list the paths with a suffix.
type blindFS struct {
	storage.FS
	stat, list string
}

func (b blindFS) Stat(name string) (fs.FileInfo, error) {
	if b.stat != "" && strings.HasSuffix(name, b.stat) {
		return nil, syscall.EIO
	}
	return b.FS.Stat(name)
}

func (b blindFS) List(name string) ([]fs.DirEntry, error) {
	if b.list != "" && strings.HasSuffix(name, b.list) {
		return nil, syscall.EIO
	}
	return b.FS.List(name)
}

// The snapshots of older releases have no SumFile.
func TestDescriptionWithoutAChecksum(t *testing.T) {
	for _, c := range []struct {
		from, to string
		intact   bool
	}{
		{`"Version":1`, `"Version":0`, true},
		{`"Version":1`, `"Version":-1`, false},
		{`"Version":1`, `"Version":2`, false},
		{`"ID":"7-`, `"ID":"8-`, false},
		{`"Term":7`, `"Term":8`, false},
		{`"Index":5`, `"Index":6`, false},
		{`"ConfigurationIndex":1`, `"ConfigurationIndex":"1"`, false},
	} {
		disk, s := storeWith(t, 5)
		dir := filepath.Join(Dir, s.Intact()[0].ID)
		disk.Put(filepath.Join(dir, MetaFile), bytes.Replace(disk.Bytes(filepath.Join(dir, MetaFile)), []byte(c.from), []byte(c.to), 1))
		if err := disk.Remove(filepath.Join(dir, SumFile)); err != nil {
			t.Fatal(err)
		}
		if s = must(Open(disk, ".", quiet)); (s.Damaged() == 0) != c.intact || (s.Newest() != logstore.EntryID{}) != c.intact {
			t.Errorf("with %s: %d damaged, newest %v", c.to, s.Damaged(), s.Newest())
		}
	}
}

func TestUnreadableSnapshotKeepsItsCause(t *testing.T) {
	for _, file := range []string{MetaFile, SumFile, StateFile} {
		for _, kind := range []memfs.Kind{memfs.Open, memfs.Read} {
			disk, s := storeWith(t, 1)
			disk.Fail(kind, file, syscall.EIO)
			if err := s.Verify(s.Intact()[0].ID); !errors.Is(err, syscall.EIO) {
				t.Errorf("operation %v on %s fails: %v", kind, file, err)
			}
		}
	}
}

func TestWhatCountsAsADamagedSnapshot(t *testing.T) {
	for path, damaged := range map[string]int{ // beside intact snapshots at 4 and 6
		"7-3-1/" + StateFile:     0, // a crash has brought back a part of a removed one
		"7-4-1/" + StateFile:     1,
		"7-9-1/" + StateFile:     1,
		"7-9-1.old/" + StateFile: 0,
		"7-9-1":                  0,
	} {
		disk, _ := storeWith(t, 4, 6)
		disk.Put(filepath.Join(Dir, path), []byte("x"))
		if got := must(Open(disk, ".", quiet)).Damaged(); got != damaged {
			t.Errorf("with %s, %d snapshots are damaged", path, got)
		}
	}
}

// Only the loss of a snapshot that raft may need is damage, and it is reported once.
func TestDamageIsReportedForKeptSnapshots(t *testing.T) {
	for place := range Kept + 1 {
		disk, s := storeWith(t, 1, 2, 3)
		var log bytes.Buffer
		s.log = slog.New(slog.NewTextHandler(&log, nil))
		id, want := s.All()[place].ID, 0
		if place < Kept {
			want = 1
		}
		disk.Flip(filepath.Join(Dir, id, StateFile), 0, 1)
		first, second := s.Verify(id), s.Verify(id)
		if first == nil || second == nil || len(s.All()) != 2 || s.Damaged() != want || strings.Count(log.String(), "\n") != want {
			t.Errorf("snapshot %s: %d are intact, %d damaged; log:\n%s", id, len(s.All()), s.Damaged(), &log)
		}
	}
}

func TestOlderSnapshotDoesNotReplaceADamagedOne(t *testing.T) {
	disk, _ := storeWith(t)
	disk.Put(filepath.Join(Dir, "7-9-1", StateFile), []byte("x"))
	s := must(Open(disk, ".", quiet))
	if takeAll(t, s, 8); s.Damaged() != 1 {
		t.Error("the damage is forgotten")
	}
}

func TestFailingDiskDoesNotOpen(t *testing.T) {
	for name, harm := range map[string]func(*memfs.FS) storage.FS{
		"sync of the directory's name": func(d *memfs.FS) storage.FS { d.Fail(memfs.SyncDir, "", syscall.EIO); return d },
		"listing":                      func(d *memfs.FS) storage.FS { return blindFS{FS: d, list: Dir} },
		"removal":                      func(d *memfs.FS) storage.FS { d.Fail(memfs.Remove, Unfinished, syscall.EIO); return d },
	} {
		disk, _ := storeWith(t, 1)
		if _, err := Open(harm(disk), ".", quiet); !errors.Is(err, syscall.EIO) {
			t.Errorf("the %s fails: %v", name, err)
		}
	}
}

func TestSnapshotThatCannotBegin(t *testing.T) {
	for name, harm := range map[string]func(*memfs.FS, *Store){
		"it is not needed":                  func(_ *memfs.FS, s *Store) { s.CheckNeeded = func(logstore.EntryID) error { return syscall.EIO } },
		"its directory cannot be described": func(d *memfs.FS, s *Store) { s.fs = blindFS{FS: d, stat: Unfinished} },
		"the store's new directory is not durable": func(d *memfs.FS, _ *Store) {
			_ = d.RemoveAll(Dir) // otherwise the snapshot succeeds
			d.Fail(memfs.SyncDir, "", syscall.EIO)
		},
	} {
		disk, s := storeWith(t)
		harm(disk, s)
		disk.Hook(func(op memfs.Op) error {
			if op.Kind == memfs.Remove && !strings.HasSuffix(op.Name, Unfinished) {
				t.Errorf("%s: %q is removed", name, op.Name)
			}
			return nil
		})
		if err := take(s, 1); !errors.Is(err, syscall.EIO) || len(s.All()) > 0 {
			t.Errorf("%s: error %v, snapshots %v", name, err, s.All())
		}
	}
	_, s := storeWith(t)
	if _, err := s.Create(raft.SnapshotVersionMax+1, 1, 7, raft.Configuration{}, 1, &raft.InmemTransport{}); err == nil {
		t.Error("a snapshot of an unknown version was created")
	}
}

func TestInjectedFaultsReachASnapshot(t *testing.T) {
	_, s := storeWith(t)
	s.Faults = engine.NewDiskFaults()
	s.Faults.Set(engine.DiskFault{Broken: true})
	k := create(s, 1)
	if _, err := k.Write(stateAt(1)); err == nil || k.Close() == nil || len(s.All()) > 0 {
		t.Errorf("the write returns %v; snapshots %v", err, s.All())
	}
}

func TestOnlyTheFirstEndOfASinkCounts(t *testing.T) {
	_, s := storeWith(t)
	closed, cancelled := create(s, 1), create(s, 2)
	must(closed.Write(stateAt(1)))
	if err := errors.Join(closed.Close(), closed.Cancel(), closed.Close(), cancelled.Cancel(), cancelled.Close()); err != nil {
		t.Error(err)
	}
	if got := fmt.Sprint(readAll(t, s)); got != "[1]" {
		t.Errorf("snapshots %s", got)
	}
}

func TestRemoveOlder(t *testing.T) {
	for name, c := range map[string]struct {
		indexes []uint64
		reading func(*memfs.FS, *Store) // runs when the newest snapshot is about to be verified
		fails   bool
		left    string
	}{
		"there is none": {left: "[]"},
		"there are two": {indexes: []uint64{1, 2}, left: "[2]"},
		"the newest is damaged": {[]uint64{1, 2}, func(d *memfs.FS, s *Store) {
			d.Flip(filepath.Join(Dir, s.Intact()[0].ID, StateFile), 0, 1)
		}, true, "[1]"},
		"one arrives that was not verified": {[]uint64{1, 2}, func(_ *memfs.FS, s *Store) { takeAll(t, s, 3) }, false, "[3 2]"},
	} {
		disk, s := storeWith(t, c.indexes...)
		disk.Hook(func(memfs.Op) error {
			if disk.Hook(nil); c.reading != nil {
				c.reading(disk, s)
			}
			return nil
		})
		if err := s.RemoveOlder(); (err != nil) != c.fails || fmt.Sprint(readAll(t, s)) != c.left {
			t.Errorf("%s: error %v, left are %v", name, err, readAll(t, s))
		}
	}
}
