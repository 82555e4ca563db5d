package journal_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// TestFailureEndsAllWriting: after a failed write or sync, nothing more is written. The
// failure is reported once, and later writes are never reported as durable.
func TestFailureEndsAllWriting(t *testing.T) {
	for _, x := range []struct {
		name string
		kind memfs.Kind
		file string
		what vsr.Write
	}{
		{"write of the log", memfs.Write, ".seg", newChain().run(1, 100)[0]},
		{"sync of the log", memfs.Sync, ".seg", newChain().run(1, 100)[0]},
		{"write of the record", memfs.Write, "record", vsr.Write{Kind: vsr.WriteRecord, Record: record(2)}},
		{"sync of the record", memfs.Sync, "record", vsr.Write{Kind: vsr.WriteRecord, Record: record(2)}},
		{"sync of a received snapshot", memfs.Sync, "snap", vsr.Write{Kind: vsr.WriteSeal, Snapshot: &vsr.Snapshot{Sum: vsr.BodySum(nil)}}},
	} {
		t.Run(x.name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { failOnce(t, x.kind, x.file, x.what) }) })
	}
}

func failOnce(t *testing.T, kind memfs.Kind, file string, what vsr.Write) {
	o, fs := formatted(t)
	o.open()
	c := newChain()
	o.store(c.run(2, 100)...)
	synctest.Wait()
	before := o.durable
	fs.Fail(kind, file, syscall.EIO)
	o.append(what)
	o.append(c.run(2, 100)...)
	synctest.Wait()
	if !errors.Is(o.failed, syscall.EIO) {
		t.Errorf("the reported failure is %v, expected EIO", o.failed)
	}
	writes, syncs := fs.Count(memfs.Write), fs.Count(memfs.Sync)
	o.append(c.run(2, 100)...)
	if _, err := o.j.NewSnapshot(snapshotAt(9)); !errors.Is(err, journal.ErrClosed) {
		t.Errorf("a snapshot was begun after the failure: %v", err)
	}
	if err := o.j.Close(); err == nil {
		t.Error("Close returned no error, although writes were lost")
	}
	if fs.Count(memfs.Write) != writes || fs.Count(memfs.Sync) != syncs {
		t.Error("something was written after the failure")
	}
	if o.durable != before {
		t.Errorf("tickets up to %d were reported as durable after the failure", o.durable)
	}
}

// TestFailedSyncIsNotRead: after a failed sync, the next opening must not find the lost
// writes, although the operating system's cache still has them.
func TestFailedSyncIsNotRead(t *testing.T) {
	o, fs := formatted(t)
	o.open()
	c := newChain()
	o.store(c.run(2, 100)...)
	fs.Fail(memfs.Sync, ".seg", syscall.EIO)
	o.append(c.run(3, 100)...)
	o.until("the failure is reported", func() bool { return o.failed != nil })
	_ = o.j.Close()
	found := o.open()
	defer o.close()
	if got := ops(&found.State); !slices.Equal(got, []int{1, 2}) {
		t.Errorf("found %v", got)
	}
}

// TestFullDisk: a full disk is reported while there is still room for the queued
// writes. View records can still be written, nothing fails, and the journal continues
// by itself when there is room.
func TestFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, fs := formatted(t)
		o.conf.IdleAfter = time.Hour
		o.open()
		synctest.Wait()
		c := newChain()
		fs.Space(0)
		for i := 0; !o.full; i++ {
			if i > 100 {
				t.Fatal("the disk is full, but that was not reported")
			}
			o.store(c.run(1, 3000)...)
			synctest.Wait()
		}
		left := 0
		for ; o.durable == o.ticket; left++ {
			o.append(c.run(1, 3000)...)
			synctest.Wait()
		}
		if left < 4 {
			t.Errorf("only %d more entries found room after the report: less than a pipeline", left)
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		if n, oldest := o.j.Queued(); n < 3000 || time.Since(oldest) < time.Minute || o.failed != nil {
			t.Errorf("%d bytes are queued since %s, failed %v", n, oldest, o.failed)
		}
		fs.Space(-1)
		time.Sleep(2 * time.Second)
		synctest.Wait()
		if o.full || o.durable != o.ticket {
			t.Errorf("after there was room again: full %t, durable %d of %d", o.full, o.durable, o.ticket)
		}
		o.close()
		found := o.open()
		if got := ops(&found.State); len(got) != int(c.op) {
			t.Errorf("found %d of %d", len(got), c.op)
		}
		o.close()
	})
}

// TestRecordFitsOnFullDisk: a view record can be written to a full disk.
func TestRecordFitsOnFullDisk(t *testing.T) {
	o, fs := formatted(t)
	o.open()
	fs.Space(0)
	o.store(vsr.Write{Kind: vsr.WriteRecord, Record: record(9)}, vsr.Write{Kind: vsr.WriteHeal})
	o.close()
	found := o.open()
	defer o.close()
	if found.State.Record.View != 9 {
		t.Error("the view record is missing")
	}
}

// TestCloseWhileFull: Close drops the writes that wait for room on the disk, and reports
// them.
func TestCloseWhileFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, fs := formatted(t)
		o.open()
		synctest.Wait()
		fs.Space(0)
		o.append(newChain().run(60, 3000)...)
		synctest.Wait()
		if err := o.j.Close(); err == nil || !strings.Contains(err.Error(), "full") || o.failed != nil {
			t.Errorf("closed with %v, failed %v", err, o.failed)
		}
	})
}

// TestHungDisk: Queued shows how old the oldest write is. Close returns although the
// disk hangs, and the directory stays locked until the disk answers.
func TestHungDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, fs := formatted(t)
		o.open()
		c := newChain()
		o.store(c.run(1, 100)...)
		if n, oldest := o.j.Queued(); n != 0 || !oldest.IsZero() {
			t.Errorf("%d bytes queued since %s", n, oldest)
		}
		gate := make(chan struct{})
		fs.Hang(gate)
		began := time.Now()
		o.append(c.run(1, 100)...)
		time.Sleep(3 * time.Second)
		synctest.Wait()
		o.append(c.run(1, 100)...)
		if n, oldest := o.j.Queued(); n < 200 || !oldest.Equal(began) {
			t.Errorf("%d bytes queued since %s, want since %s", n, oldest, began)
		}
		if err := o.j.Close(); err == nil || time.Since(began) > time.Minute {
			t.Errorf("closed after %s: %v", time.Since(began), err)
		}
		if _, _, err := journal.Open(o.conf); !errors.Is(err, journal.ErrLocked) {
			t.Errorf("opened while an old writer still hangs: %v", err)
		}
		close(gate)
		synctest.Wait()
		found := o.open()
		if got := ops(&found.State); !slices.Equal(got, []int{1, 2, 3}) {
			t.Errorf("found %v", got)
		}
		o.close()
	})
}

// TestIdleMark: an idle journal writes one mark at the end of its log.
func TestIdleMark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, fs := formatted(t)
		o.open()
		o.store(newChain().run(2, 100)...)
		synctest.Wait()
		writes := fs.Count(memfs.Write)
		time.Sleep(10 * time.Second)
		synctest.Wait()
		if n := fs.Count(memfs.Write) - writes; n != 2 {
			t.Errorf("%d writes while idle, want the mark and the witness", n)
		}
		w := (&writtenLog{o: o, fs: fs}).killed(t)
		w.flip(1, inBody)
		found := w.o.open()
		if got := ops(&found.State); !slices.Equal(got, []int{1, -2}) {
			t.Errorf("found %v: an attested write was treated as torn", got)
		}
		w.o.close()
	})
}

// TestTrimAndReuse: a log that is trimmed regularly does not grow, and old contents of
// reused files are never taken for records.
func TestTrimAndReuse(t *testing.T) {
	o, fs := formatted(t)
	o.open()
	c := newChain()
	names := map[string]bool{}
	for round := range 60 {
		o.store(c.run(12, 1500)...)
		o.store(vsr.Write{Kind: vsr.WriteTrim, Op: c.op - 5})
		if round%5 == 4 {
			o.close()
			found := o.open()
			got := ops(&found.State)
			for i := range got {
				if got[i] != got[0]+i {
					t.Fatalf("found %v", got)
				}
			}
			if n := len(got); n < 6 || got[n-1] != int(c.op) || n > 60 || found.Report.Strays > 0 || found.Report.Torn > 0 {
				t.Fatalf("found %v, report %+v", got, found.Report)
			}
		}
		list, _ := fs.ReadDir("r/log")
		if len(list) > 12 {
			t.Fatalf("the log has %d files: %v", len(list), list)
		}
		for _, n := range list {
			names[n] = true
		}
	}
	if n := len(names); n < 40 {
		t.Errorf("only %d segments were used", n)
	}
	old := c.op - 100
	if _, err := o.j.Body(old, 1); !errors.Is(err, journal.ErrGone) {
		t.Errorf("reading a trimmed entry: %v", err)
	}
	o.close()
}

// TestRefusals: a directory is refused with a specific error if it belongs to another
// replica, or if a file that it needs is missing or damaged. The directory stays
// unchanged.
func TestRefusals(t *testing.T) {
	o, fs := formatted(t)
	o.open()
	o.store(newChain().run(3, 100)...)
	if _, _, err := journal.Open(o.conf); !errors.Is(err, journal.ErrLocked) || !strings.Contains(err.Error(), "n1") {
		t.Errorf("opened twice: %v", err)
	}
	o.close()
	if err := journal.Format(o.conf, record(1)); !errors.Is(err, journal.ErrFormatted) {
		t.Errorf("formatted twice: %v", err)
	}
	for _, x := range []struct {
		want   error
		change func(*journal.Config)
		spoil  func(*memfs.FS)
	}{
		{want: journal.ErrNotFormatted, change: func(c *journal.Config) { c.Dir = "elsewhere" }},
		{want: journal.ErrOtherCluster, change: func(c *journal.Config) { c.Cluster[0]++ }},
		{want: journal.ErrOtherGroup, change: func(c *journal.Config) { c.Group[0]++ }},
		{want: journal.ErrOtherNode, change: func(c *journal.Config) { c.Node = "n2" }},
		{want: journal.ErrOtherReplica, change: func(c *journal.Config) { c.Replica++ }},
		{want: journal.ErrConstants, change: func(c *journal.Config) { c.Memory = true }},
		{want: journal.ErrConstants, change: func(c *journal.Config) { c.PipelineMax++ }},
		{want: journal.ErrConstants, change: func(c *journal.Config) { c.BatchBytesMax++ }},
		{want: journal.ErrFormatLost, spoil: remove("r/format")},
		{want: journal.ErrRecordDamaged, spoil: remove("r/record")},
		{want: journal.ErrBootDamaged, spoil: remove("r/boot")},
		{want: journal.ErrFormatDamaged, spoil: bothCopies("r/format")},
		{want: journal.ErrRecordDamaged, spoil: bothCopies("r/record")},
		{want: journal.ErrBootDamaged, spoil: bothCopies("r/boot")},
		{want: journal.ErrRecordDamaged, spoil: func(fs *memfs.FS) {
			older := memfs.New()
			o.onDisk(older).format()
			fs.Put("r/record", older.Bytes("r/record")) // an outdated record
		}},
	} {
		t.Run(fmt.Sprint(x.want), func(t *testing.T) {
			n := o.onDisk(fs.Clone())
			if x.want == journal.ErrRecordDamaged { // write a newer view record, and then a mark that contains its number
				n.open()
				n.store(vsr.Write{Kind: vsr.WriteRecord, Record: record(2)})
				n.store(newChain().run(1, 10)...)
				n.close()
			}
			disk := n.conf.FS.(*memfs.FS)
			if x.spoil != nil {
				x.spoil(disk)
			}
			if x.change != nil {
				x.change(&n.conf)
			}
			writes := disk.Count(memfs.Write)
			_, _, err := journal.Open(n.conf)
			if !errors.Is(err, x.want) {
				t.Fatalf("refused with %v", err)
			}
			if disk.Count(memfs.Write) != writes {
				t.Error("the refused directory was changed")
			}
			if x.want == journal.ErrFormatLost {
				if err := journal.Format(n.conf, record(1)); !errors.Is(err, journal.ErrFormatLost) {
					t.Errorf("Format overwrote a log: %v", err)
				}
			}
		})
	}
}

func remove(name string) func(*memfs.FS) { return func(fs *memfs.FS) { _ = fs.Remove(name) } }

func bothCopies(name string) func(*memfs.FS) {
	return func(fs *memfs.FS) {
		half := int64(len(fs.Bytes(name)) / 2)
		fs.Flip(name, 40, 1)
		fs.Flip(name, half+40, 1)
	}
}

// TestFormatPowerCuts: after a power cut at any moment of Format or Create, the directory is
// formatted, or can be formatted again.
func TestFormatPowerCuts(t *testing.T) {
	rng := rngOf(3)
	half, whole := 0, 0
	for after := range 40 {
		for i := range 20 {
			fs := memfs.New()
			o := newOwner(t, fs)
			n, left := 0, (*memfs.FS)(nil)
			fs.Hook(func(memfs.Op) error {
				o.mu.Lock()
				defer o.mu.Unlock()
				if n++; n == after+1 {
					left = fs.Crash(rng)
				}
				return nil
			})
			if i%2 == 0 {
				o.format()
			} else {
				var err error
				if o.j, _, err = journal.Create(o.conf, record(1)); err != nil {
					t.Fatal(err)
				}
				o.close()
			}
			if left == nil {
				left = fs.Crash(rng)
			}
			o = o.onDisk(left)
			is, err := journal.Formatted(left, "r")
			if err != nil {
				t.Fatal(err)
			}
			if whole++; !is {
				half++
				o.format()
			}
			if found := o.open(); found.State.Record.View != 1 {
				t.Error("found another view record")
			}
			o.close()
		}
	}
	if half == 0 || half == whole {
		t.Errorf("%d of %d were not formatted", half, whole)
	}
}

// TestMemoryMode: the view record and snapshots are stored, but entries are not.
func TestMemoryMode(t *testing.T) {
	fs := memfs.New()
	o := newOwner(t, fs)
	o.conf.Memory = true
	o.format().open()
	c := newChain()
	ws := c.run(2, 100)
	o.store(ws...)
	o.store(vsr.Write{Kind: vsr.WriteRecord, Record: record(4)}, vsr.Write{Kind: vsr.WriteHeal}, vsr.Write{Kind: vsr.WriteTrim, Op: 2})
	o.takeSnapshotWith(vsr.Snapshot{Header: ws[1].Entry.Header, Next: 3, Members: record(1).Members}, []byte("state"))
	o.close()
	found := o.open()
	defer o.close()
	if found.State.Record.View != 4 || len(found.State.Snapshots) != 1 || len(found.State.Slots) != 0 || found.Boot != 2 {
		t.Errorf("found %+v", found)
	}
}

// TestFailureOfTheJanitor: if the janitor cannot remove old files, the journal reports
// the failure. After that, it reports no write as durable.
func TestFailureOfTheJanitor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, fs := formatted(t)
		o.open()
		c := newChain()
		o.store(c.run(30, 3000)...)
		synctest.Wait()
		fs.Fail(memfs.Sync, "boot", syscall.EIO)
		o.append(vsr.Write{Kind: vsr.WriteTrim, Op: 20})
		synctest.Wait()
		if !errors.Is(o.failed, syscall.EIO) {
			t.Fatalf("the reported failure is %v, expected EIO", o.failed)
		}
		before := o.durable
		ws := c.run(2, 100)
		o.append(ws...)
		synctest.Wait()
		if o.durable != before {
			t.Error("a write was reported as durable after the failure")
		}
		if _, err := o.j.Body(ws[0].Entry.Op, ws[0].Entry.Checksum); !errors.Is(err, journal.ErrGone) {
			t.Errorf("reading a dropped entry: %v", err)
		}
		_ = o.j.Close()
	})
}
