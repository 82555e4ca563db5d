package replica

import (
	"bytes"
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/storage/memfs"
)

func TestWhatATemporaryFileMayTake(t *testing.T) {
	const mib = 1 << 20
	for _, c := range []struct {
		what                       string
		kind                       tempKind
		free, reserve, older, want int64
	}{
		{"a backup borrows from the reserve", tempBackup, 100, 40, 0, 80},
		{"also in a shortage", tempBackup, 30, 40, 0, 15},
		{"the logs need only so much of a large reserve", tempBackup, 1000, 1000, 0, 872},
		{"an export does not borrow from it", tempExport, 100, 40, 0, 60},
		{"a further backup leaves half", tempBackup, 100, 40, 20, 20},
		{"a further export too", tempExport, 100, 40, 20, 20},
		{"no further backup in a shortage", tempBackup, 30, 40, 2, -6},
		{"a kept state causes no shortage", tempKeptState, 100, 40, 0, 60},
		{"nor does a large restore", tempRestore, 100, 40, 0, 60},
		{"a small one may end a shortage", tempRestore, 35, 40, 0, 10},
		{"but leaves room for the logs", tempRestore, 16, 40, 0, 8},
		{"what the group has accepted must be stored", tempAccepted, 100, 40, 0, 80},
	} {
		if got := c.kind.bytesMax(service.Room{Free: c.free * mib, Reserve: c.reserve * mib}, c.older*mib); got != c.want*mib {
			t.Errorf("%s: %d MiB, want %d", c.what, got/mib, c.want)
		}
	}
}

// A tempDisk has 1,000 bytes, of which 200 are the reserve.
type tempDisk struct {
	t  *testing.T
	fs *memfs.FS
	*staging
}

func onTempDisk(t *testing.T, test func(*testing.T, *tempDisk)) {
	synctest.Test(t, func(t *testing.T) {
		d := &tempDisk{t: t, fs: memfs.New()}
		var err error
		if d.staging, err = newStaging(home{d.fs, "."}, NewTempBudget(d.room)); err != nil {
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
	return service.Room{Size: 1000, Free: d.budget.Borrowed() + d.free(), Reserve: 200}
}

// write fills a file in small steps, and removes it if that fails.
func (d *tempDisk) write(kind tempKind, size int, want error) *tempFile {
	d.t.Helper()
	f, err := d.temp(kind)
	if err != nil {
		d.t.Fatal(err)
	}
	d.t.Cleanup(f.remove)
	for ; size > 0 && err == nil; size -= 10 {
		_, err = f.Write(make([]byte, 10))
	}
	if !errors.Is(err, want) {
		d.t.Fatalf("writing: %v, want %v", err, want)
	}
	if err != nil || f.rewind() != nil {
		f.remove()
	}
	return f
}

func (d *tempDisk) reads(f *tempFile, want error) {
	d.t.Helper()
	if _, err := f.Read(make([]byte, 1)); !errors.Is(err, want) {
		d.t.Errorf("reading: %v, want %v", err, want)
	}
}

func TestDownloadsLeaveRoomForTheNext(t *testing.T) {
	onTempDisk(t, func(t *testing.T, d *tempDisk) {
		files := []*tempFile{d.write(tempExport, 300, nil), d.write(tempExport, 200, nil)}
		d.write(tempBackup, 200, engine.ErrBusy)
		files = append(files, d.write(tempBackup, 100, nil))
		if d.free() != 400 || d.room().Free != 1000 {
			t.Errorf("%d bytes are free, and %d count as free", d.free(), d.room().Free)
		}
		for _, f := range files {
			d.reads(f, nil)
			f.remove()
		}
		if d.free() != 1000 || d.budget.Borrowed() != 0 {
			t.Errorf("in the end %d bytes are free, and %d borrowed", d.free(), d.budget.Borrowed())
		}
		d.write(tempExport, 810, engine.ErrNoRoom)
	})
}

func TestDownloadsGiveWayToTheGroups(t *testing.T) {
	onTempDisk(t, func(t *testing.T, d *tempDisk) {
		older, newer := d.write(tempBackup, 300, nil), d.write(tempBackup, 200, nil)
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
		d.budget.GiveWay(1)
		d.reads(older, engine.ErrNoRoom)
		if d.budget.Borrowed() != 0 {
			t.Errorf("%d bytes are still borrowed", d.budget.Borrowed())
		}
	})
}

func TestDownloadsGiveWayToOtherTemporaryFiles(t *testing.T) {
	for _, kind := range []tempKind{tempKeptState, tempRestore, tempAccepted} {
		onTempDisk(t, func(t *testing.T, d *tempDisk) {
			download := d.write(tempExport, 700, nil)
			d.write(kind, 800, nil)
			d.reads(download, engine.ErrNoRoom)
			d.write(kind, 110, engine.ErrNoRoom)
		})
	}
}

func TestOnlySlowDownloadsGiveWayToNewOnes(t *testing.T) {
	onTempDisk(t, func(t *testing.T, d *tempDisk) {
		steady, slow := d.write(tempExport, 300, nil), d.write(tempExport, 200, nil)
		if _, err := io.Copy(io.Discard, steady); err != nil {
			t.Fatal(err)
		}
		time.Sleep(slowAfter + time.Microsecond)
		d.write(tempBackup, 100, nil).remove()
		if d.free() != 500 {
			t.Errorf("%d bytes are free after a download that had room", d.free())
		}
		d.write(tempBackup, 200, nil)
		d.reads(steady, io.EOF)
		d.reads(slow, engine.ErrBusy)
	})
}

func TestEveryTemporaryFileIsInTheBudget(t *testing.T) {
	archive := archiveOf(t, 3)
	from, hash := stagedElsewhere(t, archive)
	r := newRig(t, func(r *rig) {
		r.cfg.TempBudget = NewTempBudget(func() service.Room { return service.Room{Size: 1000, Free: 20, Reserve: 100} })
	})
	r.mustAdd(1, service.Session{})
	var sent bytes.Buffer
	download := func(f func(context.Context, io.Writer) (service.SnapshotReport, error)) error {
		_, err := f(t.Context(), &sent)
		return err
	}
	payload, err := from.OpenStaged(hash)
	r.must(err)
	defer payload.Close()
	_, _, restore := r.g.StageRestore(t.Context(), bytes.NewReader(archive))
	for what, err := range map[string]error{
		"backup": download(r.g.Backup), "stale backup": download(r.g.BackupHere), "state": download(r.g.GiveState), "export": download(r.g.Export),
		"restore": restore, "payload": r.g.StagePayload(t.Context(), hash, payload),
	} {
		if !errors.Is(err, engine.ErrNoRoom) {
			t.Errorf("%s: %v", what, err)
		}
	}
	if sent.Len() > 0 || len(r.staged()) > 0 {
		t.Errorf("%d bytes were sent, and %v are left", sent.Len(), r.staged())
	}
	r.mustAdd(1, service.Session{})
}
