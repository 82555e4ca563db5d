package journal_test

import (
	"errors"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// In memory mode the journal has no background work, so each operation belongs to the call.
func TestNewDirectoryFailsWithAnyOfItsOperations(t *testing.T) {
	for name, create := range map[string]func(journal.Config) error{
		"Format": func(c journal.Config) error { return journal.Format(c, record(1)) },
		"Create": func(c journal.Config) error {
			j, _, err := journal.Create(c, record(1))
			if err != nil {
				return err
			}
			return j.Close()
		},
	} {
		for n := 1; ; n++ {
			disk := &counting{FS: memfs.New()}
			o := newOwner(t, disk)
			o.conf.Memory = true
			failed := failNth(disk.FS, "", n, syscall.EIO)
			err := create(o.conf)
			op := failed.Load()
			if op == nil || op.Name == "r/executed" { // the last operation is optional
				break
			}
			if !errors.Is(err, syscall.EIO) || disk.open.Load() != 0 {
				t.Errorf("%s: %+v failed: %d files are open, and the error is %v", name, op, disk.open.Load(), err)
			}
			if err := create(o.conf); err != nil && !errors.Is(err, journal.ErrFormatted) {
				t.Fatalf("%s: %+v failed, and the next attempt: %v", name, op, err)
			}
			o.open()
			o.close()
		}
	}
}

func TestRefusedNewDirectories(t *testing.T) {
	o := newOwner(t, memfs.New())
	held, err := o.conf.FS.Lock("lock", "")
	if err != nil {
		t.Fatal(err)
	}
	defer held.Close()
	inUse, noID := o.conf, o.conf
	inUse.Dir, noID.Replica = ".", 0
	if err := journal.Format(inUse, record(1)); !errors.Is(err, journal.ErrLocked) {
		t.Errorf("a directory in use: %v", err)
	}
	if journal.Format(noID, record(1)) == nil {
		t.Error("a replica without an id was formatted")
	}
	blocked := memfs.New()
	blocked.Put("r/snap", nil)
	if journal.Format(o.onDisk(blocked).conf, record(1)) == nil {
		t.Error("a replica was formatted without a directory for its snapshots")
	}
	invalid := record(1)
	invalid.Members.Members[0].Role = 99
	if j, _, err := journal.Create(o.conf, invalid); err == nil {
		_ = j.Close()
		t.Error("a replica was created with a view record that cannot be read")
	}
}

func TestExecutedIsStoredIfPossible(t *testing.T) {
	x := vsr.Executed{Epoch: 1, View: 2, Op: 3, Checksum: 4}
	nothing := func(*owner, *memfs.FS) {}
	for _, c := range []struct {
		name          string
		before, after func(*owner, *memfs.FS)
		want          vsr.Executed
	}{
		{"intact", nothing, nothing, x},
		{"damaged", nothing, func(_ *owner, fs *memfs.FS) { fs.Flip("r/executed", 16, 1) }, vsr.Executed{}},
		{"torn", nothing, func(_ *owner, fs *memfs.FS) { fs.Put("r/executed", fs.Bytes("r/executed")[:39]) }, vsr.Executed{}},
		{"no descriptor", func(_ *owner, fs *memfs.FS) { fs.Fail(memfs.Open, "executed", syscall.EMFILE) }, nothing, vsr.Executed{}},
		{"failed journal", (*owner).breakDisk, nothing, vsr.Executed{}},
		{"memory mode", func(o *owner, _ *memfs.FS) {
			o.close()
			o.conf.Dir, o.conf.Memory = "m", true
			o.format().open()
		}, nothing, vsr.Executed{}},
	} {
		inBubble(t, func(t *testing.T, o *owner, fs *memfs.FS) {
			c.before(o, fs)
			o.j.SetExecuted(x)
			synctest.Wait()
			_ = o.j.Close()
			c.after(o, fs)
			if got := o.open().State.Executed; got != c.want {
				t.Errorf("%s: found %+v", c.name, got)
			}
		})
	}
}
