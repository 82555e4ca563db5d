package journal_test

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// Only what cannot be read counts as damage. The directory has copies to repair and a file to remove.
func TestOpenFailsWithAnyOfItsChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := write(t, 100, 3)
		w.o.takeSnapshot(5, nil)
		synctest.Wait()
		w.closed()
		w.fs.Flip("r/record", 40, 1)
		w.fs.Flip("r/boot", 40, 1)
		w.fs.Put("r/log/0000000001000000.seg", nil)
		for n := 1; ; n++ {
			fs := w.fs.Clone()
			o := w.o.onDisk(fs)
			failed := failNth(fs, "", n, syscall.EIO)
			j, _, err := journal.Open(o.conf)
			if err == nil {
				_ = j.Close()
			}
			op := failed.Load()
			if op == nil {
				return
			}
			isOptional := op.Kind == memfs.Read || op.Name == snap5 || op.Name == "r/executed"
			if !isOptional && !errors.Is(err, syscall.EIO) {
				t.Errorf("%+v failed, and Open returns %v", op, err)
			}
		}
	})
}

// unmeasurable is a disk that can neither list a directory with this suffix, nor tell the size of such a file.
type unmeasurable struct {
	journal.FS
	suffix string
}

type unmeasurableFile struct{ journal.File }

func (unmeasurableFile) Size() (int64, error) { return 0, syscall.EIO }

func (u unmeasurable) ReadDir(name string) ([]string, error) {
	if strings.HasSuffix(name, u.suffix) {
		return nil, syscall.EIO
	}
	return u.FS.ReadDir(name)
}

func (u unmeasurable) OpenFile(name string, flag int) (journal.File, error) {
	f, err := u.FS.OpenFile(name, flag)
	if err == nil && strings.HasSuffix(name, u.suffix) {
		f = unmeasurableFile{f}
	}
	return f, err
}

func TestUnmeasurableIsNotEmpty(t *testing.T) {
	w := write(t, 100, 3).closed()
	for _, suffix := range []string{"log", "snap", ".seg"} {
		if _, _, err := journal.Open(w.o.onDisk(unmeasurable{w.fs, suffix}).conf); !errors.Is(err, syscall.EIO) {
			t.Errorf("%s: Open returns %v", suffix, err)
		}
	}
	for _, suffix := range []string{"log", "snap"} {
		if _, _, err := journal.Create(w.o.onDisk(unmeasurable{memfs.New(), suffix}).conf, record(1)); !errors.Is(err, syscall.EIO) {
			t.Errorf("%s: Create returns %v", suffix, err)
		}
	}
	var out strings.Builder
	if err := journal.Inspect(unmeasurable{w.fs, ".seg"}, "r", &out); err != nil || !strings.Contains(out.String(), syscall.EIO.Error()) {
		t.Errorf("Inspect returns %v and\n%s", err, out.String())
	}
	w.o = w.o.onDisk(unmeasurable{w.fs, "taken-1.tmp"})
	w.o.open()
	defer w.o.close()
	if err := w.o.trySnapshot(5, nil); !errors.Is(err, syscall.EIO) {
		t.Errorf("a snapshot returns %v", err)
	}
}

// On a full disk they are the only room for the log.
func TestOpenKeepsThePreparedSegmentsThatContinueTheLog(t *testing.T) {
	const second, third = "r/log/0000000000006000.seg", "r/log/000000000000c000.seg"
	for _, x := range []struct {
		name  string
		harm  func(*memfs.FS)
		ready int
	}{
		{"intact", func(*memfs.FS) {}, 2},
		{"after a gap", remove(second), 0},
		{"damaged header", func(fs *memfs.FS) { fs.Put(third, make([]byte, 0x6000)) }, 1},
		{"bad block", func(fs *memfs.FS) { fs.Unreadable(third, 3*blockBytes, 1) }, 1},
	} {
		inBubble(t, func(t *testing.T, o *owner, fs *memfs.FS) {
			o.store(newChain().run(1, 100)...)
			o.close()
			x.harm(fs)
			o.conf.MayGrow = func(_, _ int64) bool { return false }
			o.open()
			synctest.Wait()
			if s := o.j.Stats(); s.Ready != x.ready || s.Segments != 1 {
				t.Errorf("%s: %+v", x.name, s)
			}
		})
	}
}

func TestCutOfALostEndFailsWithAnyOfItsOperations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := killBusyLog(t, 20, 64<<10)
		_ = l.fs.Remove(l.last)
		prepared := slices.Max(slices.Collect(maps.Keys(l.logFiles())))
		l.fs.Put(prepared, nil)
		for _, op := range []memfs.Op{{Kind: memfs.Write, Name: "boot"}, {Kind: memfs.Remove, Name: prepared}, {Kind: memfs.SyncDir, Name: "log"}} {
			fs := l.fs.Clone()
			o := l.onDisk(fs)
			o.open()
			fs.Fail(op.Kind, op.Name, syscall.EIO)
			o.append(vsr.Write{Kind: vsr.WriteRecord, Record: record(2)})
			synctest.Wait()
			if !errors.Is(o.failed, syscall.EIO) || o.durable != 0 {
				t.Errorf("%+v failed: ticket %d is durable, and the failure is %v", op, o.durable, o.failed)
			}
			_ = o.j.Close()
		}
	})
}
