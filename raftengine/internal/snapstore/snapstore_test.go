package snapstore

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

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
