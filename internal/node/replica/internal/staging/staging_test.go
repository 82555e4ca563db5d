package staging

import (
	"crypto/sha256"
	"errors"
	"io"
	"path/filepath"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/memfs"
)

func TestWhatATemporaryFileMayTake(t *testing.T) {
	const mib = 1 << 20
	for _, c := range []struct {
		what                       string
		kind                       Kind
		free, reserve, older, want int64
	}{
		{"a backup borrows from the reserve", Backup, 100, 40, 0, 80},
		{"also in a shortage", Backup, 30, 40, 0, 15},
		{"the logs need only so much of a large reserve", Backup, 1000, 1000, 0, 872},
		{"an export does not borrow from it", Export, 100, 40, 0, 60},
		{"a further backup leaves half", Backup, 100, 40, 20, 20},
		{"a further export too", Export, 100, 40, 20, 20},
		{"no further backup in a shortage", Backup, 30, 40, 2, -6},
		{"a kept state causes no shortage", KeptState, 100, 40, 0, 60},
		{"nor does a large restore", Restore, 100, 40, 0, 60},
		{"a small one may end a shortage", Restore, 35, 40, 0, 10},
		{"but leaves room for the logs", Restore, 16, 40, 0, 8},
		{"what the group has accepted must be stored", Accepted, 100, 40, 0, 80},
	} {
		if got := c.kind.bytesMax(service.Room{Free: c.free * mib, Reserve: c.reserve * mib}, c.older*mib); got != c.want*mib {
			t.Errorf("%s: %d MiB, want %d", c.what, got/mib, c.want)
		}
	}
}

// A tempDisk has 1,000 bytes, of which 200 are the reserve.
type tempDisk struct {
	t     *testing.T
	fs    *memfs.FS
	store *Store
}

func onTempDisk(t *testing.T, test func(*testing.T, *tempDisk)) {
	synctest.Test(t, func(t *testing.T) {
		d := &tempDisk{t: t, fs: memfs.New()}
		var err error
		if d.store, err = New(d.fs, "staged", NewBudget(d.room)); err != nil {
			t.Fatal(err)
		}
		d.fs.Space(1000)
		test(t, d)
	})
}

func (d *tempDisk) free() int64 {
	free, _, _ := d.fs.Free(".")
	return int64(free)
}

func (d *tempDisk) room() service.Room {
	return service.Room{Size: 1000, Free: d.store.budget.Borrowed() + d.free(), Reserve: 200}
}

// write fills a file in small steps, and removes it if that fails.
func (d *tempDisk) write(kind Kind, size int, want error) *File {
	d.t.Helper()
	f, err := d.store.Temp(kind)
	if err != nil {
		d.t.Fatal(err)
	}
	d.t.Cleanup(f.Remove)
	for ; size > 0 && err == nil; size -= 10 {
		_, err = f.Write(make([]byte, 10))
	}
	if !errors.Is(err, want) {
		d.t.Fatalf("writing: %v, want %v", err, want)
	}
	if err != nil || f.Rewind() != nil {
		f.Remove()
	}
	return f
}

func (d *tempDisk) reads(f *File, want error) {
	d.t.Helper()
	if _, err := f.Read(make([]byte, 1)); !errors.Is(err, want) {
		d.t.Errorf("reading: %v, want %v", err, want)
	}
}

func TestDownloadsLeaveRoomForTheNext(t *testing.T) {
	onTempDisk(t, func(t *testing.T, d *tempDisk) {
		files := []*File{d.write(Export, 300, nil), d.write(Export, 200, nil)}
		d.write(Backup, 200, engine.ErrBusy)
		files = append(files, d.write(Backup, 100, nil))
		if d.free() != 400 || d.room().Free != 1000 {
			t.Errorf("%d bytes are free, and %d count as free", d.free(), d.room().Free)
		}
		for _, f := range files {
			d.reads(f, nil)
			f.Remove()
		}
		if d.free() != 1000 || d.store.budget.Borrowed() != 0 {
			t.Errorf("in the end %d bytes are free, and %d borrowed", d.free(), d.store.budget.Borrowed())
		}
		d.write(Export, 810, engine.ErrNoRoom)
	})
}

func TestDownloadsGiveWayToTheGroups(t *testing.T) {
	onTempDisk(t, func(t *testing.T, d *tempDisk) {
		older, newer := d.write(Backup, 300, nil), d.write(Backup, 200, nil)
		take := func(n int64) {
			d.fs.Space(d.free() - n)
			time.Sleep(2 * lookEvery)
			synctest.Wait()
		}
		take(200)
		if d.free() != 500 {
			t.Errorf("%d bytes are free, while no reader reads", d.free())
		}
		d.reads(older, nil)
		d.reads(newer, engine.ErrBusy)
		take(400) // all but the part of the reserve that stays for the logs
		d.reads(older, nil)
		d.store.budget.GiveWay(1)
		d.reads(older, engine.ErrNoRoom)
		if d.store.budget.Borrowed() != 0 {
			t.Errorf("%d bytes are still borrowed", d.store.budget.Borrowed())
		}
	})
}

func TestDownloadsGiveWayToOtherTemporaryFiles(t *testing.T) {
	for _, kind := range []Kind{KeptState, Restore, Accepted} {
		onTempDisk(t, func(t *testing.T, d *tempDisk) {
			download := d.write(Export, 700, nil)
			d.write(kind, 800, nil)
			d.reads(download, engine.ErrNoRoom)
			d.write(kind, 110, engine.ErrNoRoom)
		})
	}
}

func TestOnlySlowDownloadsGiveWayToNewOnes(t *testing.T) {
	onTempDisk(t, func(t *testing.T, d *tempDisk) {
		steady, slow := d.write(Export, 300, nil), d.write(Export, 200, nil)
		if _, err := io.Copy(io.Discard, steady); err != nil {
			t.Fatal(err)
		}
		time.Sleep(slowAfter + time.Microsecond)
		d.write(Backup, 100, nil).Remove()
		if d.free() != 500 {
			t.Errorf("%d bytes are free after a download that had room", d.free())
		}
		d.write(Backup, 200, nil)
		d.reads(steady, io.EOF)
		d.reads(slow, engine.ErrBusy)
	})
}

func TestBrokenConnectionIsNoDamage(t *testing.T) {
	onTempDisk(t, func(t *testing.T, d *tempDisk) {
		reset := errors.New("connection reset")
		err := d.store.PutPayload(t.Context(), iotest.ErrReader(reset), [32]byte{}, nil)
		if damaged := new(codec.DamagedError); !errors.Is(err, reset) || errors.As(err, &damaged) {
			t.Errorf("got %v", err)
		}
	})
}

func TestPayloadIsKeptOnlyIfItPassesItsTest(t *testing.T) {
	onTempDisk(t, func(t *testing.T, d *tempDisk) {
		state := []byte("state")
		fill := func(w, _ io.Writer) ([32]byte, error) { _, err := w.Write(state); return sha256.Sum256(state), err }
		if _, err := d.store.put(Restore, fill, func(io.Reader, int64) error { return io.ErrNoProgress }); err != io.ErrNoProgress || d.free() != 1000 {
			t.Fatalf("%v, and %d bytes are free", err, d.free())
		}
		hash, err := d.store.put(Restore, fill, nil)
		d.store.NoteUse(hash, 7)
		d.store.Discard(hash)
		f, missing := d.store.OpenWhole(hash)
		if err := errors.Join(err, missing); err != nil {
			t.Fatal(err)
		}
		f.Close()
	})
}

func TestKeptStateIsWrittenWhereItStays(t *testing.T) {
	home := t.TempDir()
	open := func() *Store {
		s, err := New(storage.OS, filepath.Join(home, "staged"), nil)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	f, err := open().Temp(KeptState)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Remove()
	if err := f.stream.Close(); err != nil || filepath.Dir(f.stream.Name()) != home {
		t.Errorf("it is in %s: %v", f.stream.Name(), err)
	}
	open()
	if left, _ := filepath.Glob(filepath.Join(home, "tmp-*")); len(left) > 0 {
		t.Errorf("a restart leaves %v", left)
	}
}

func TestPurgeSparesWhatARestoreIsAboutToUse(t *testing.T) {
	s, err := New(memfs.New(), "staged", nil)
	if err != nil {
		t.Fatal(err)
	}
	hash, err := s.put(Restore, func(io.Writer, io.Writer) ([32]byte, error) { return [32]byte{1}, nil }, nil)
	exists := func() bool { _, err := s.fs.Stat(s.path(hash)); return err == nil }
	if err != nil || s.Purge() == nil || !exists() {
		t.Errorf("before the restore: %v; the payload exists: %t", err, exists())
	}
	s.NoteUse(hash, 7)
	if err := s.Purge(); err != nil || exists() {
		t.Errorf("after the restore: %v; the payload exists: %t", err, exists())
	}
}
