package journal_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// growing returns an owner whose segments grow with the log.
func growing(t *testing.T) (*owner, *memfs.FS) {
	o, fs := formatted(t)
	o.conf.SegmentFirst, o.conf.SegmentBytes = 1, 1<<20
	return o, fs
}

// fill writes n entries, and trims the log as a snapshot does.
func fill(o *owner, c *chain, n int) {
	for range n / 10 {
		o.store(c.run(10, 3000)...)
	}
	o.store(vsr.Write{Kind: vsr.WriteTrim, Op: c.op})
	synctest.Wait()
}

// TestSteadyLogReusesFiles: when the log has reached its usual size, new segments are made from old
// files. When no segments are needed any more, the old files are removed.
func TestSteadyLogReusesFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, fs := growing(t)
		o.open()
		defer o.close()
		c := newChain()
		for range 5 {
			fill(o, c, 500)
		}
		filled, made := fs.Count(memfs.Preallocate), fs.Count(memfs.SyncDir)
		for range 20 {
			fill(o, c, 500)
		}
		filled, made = fs.Count(memfs.Preallocate)-filled, fs.Count(memfs.SyncDir)-made
		if made < 20 || filled > made/10 { // the log's size varies a little
			t.Errorf("%d of %d new segments were filled with zeros", filled, made)
		}
		time.Sleep(2 * time.Minute)
		synctest.Wait()
		s := o.j.Stats()
		if list, _ := fs.ReadDir("r/log"); len(list) != s.Segments+s.Ready {
			t.Errorf("an idle log with %d and %d segments has the files %v", s.Segments, s.Ready, list)
		}
	})
}

// TestOldFilesMakeRoom: a snapshot that finds no room makes the journal remove its old files.
func TestOldFilesMakeRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, fs := growing(t)
		o.open()
		defer o.close()
		c := newChain()
		fill(o, c, 500)
		fs.Space(0)
		take := func() error {
			w, err := o.j.NewSnapshot(vsr.Snapshot{Header: c.next(1, nil).Header, Next: c.first})
			if err == nil {
				defer w.Abort()
				_, err = w.Write(make([]byte, 100<<10))
			}
			return err
		}
		if err := take(); err == nil {
			t.Fatal("a snapshot was written without room")
		}
		synctest.Wait()
		if err := take(); err != nil {
			t.Errorf("after the old files were removed: %v", err)
		}
	})
}

// TestDamagedFileIsNotReused: the file of a segment with unreadable records is removed.
func TestDamagedFileIsNotReused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, fs := growing(t)
		o.open()
		defer o.close()
		c := newChain()
		ws := c.run(30, 3000)
		o.store(ws...)
		list, _ := fs.ReadDir("r/log")
		fs.Unreadable("r/log/"+list[0], 4096, 4096)
		if _, err := o.j.Body(1, ws[0].Entry.Checksum); err == nil {
			t.Fatal("an unreadable entry was read")
		}
		o.store(vsr.Write{Kind: vsr.WriteTrim, Op: c.op})
		synctest.Wait()
		if now, _ := fs.ReadDir("r/log"); now[0] == list[0] {
			t.Errorf("the damaged file is still there: %v", now)
		}
	})
}

// TestUnfinishedFileOfOddSize: when an unfinished file is reused as a segment, its size must keep the
// log's positions aligned. The next start finds records only at aligned positions.
func TestUnfinishedFileOfOddSize(t *testing.T) {
	o, fs := growing(t)
	o.conf.SegmentBytes = 64 << 10
	fs.Put("r/log/0000000000006000.tmp", make([]byte, 60001))
	c := newChain()
	for range 3 {
		found := o.open()
		if n := len(found.State.Slots); n != int(c.op) || found.Report.Damaged > 0 {
			t.Errorf("%d entries were stored, and %d found: %+v", c.op, n, found.Report)
		}
		o.store(c.run(30, 3000)...)
		o.close()
	}
}

// TestReserveHoldsQueue: while the disk hangs, the journal admits no more batches than it has room
// for. So if the disk is also full, a view record can still be written.
func TestReserveHoldsQueue(t *testing.T) {
	for _, size := range []int{16 << 10, 200 << 10, 1 << 20} {
		synctest.Test(t, func(t *testing.T) {
			fs := memfs.New()
			o := newOwner(t, fs)
			o.conf.SegmentFirst, o.conf.SegmentBytes, o.conf.BatchBytesMax, o.conf.SmallBatch = 96<<10, 1<<20, 1<<20, 16<<10
			asked := 0
			o.conf.Reserved = func() { asked++ }
			o.format().open()
			defer o.close()
			c := newChain()
			o.j.Admits(size)
			synctest.Wait() // until the reserve is made
			goOn := make(chan struct{})
			fs.Hang(goOn)
			fs.Space(0)
			n := 0
			for ; n < 1000 && o.j.Admits(size); n++ {
				o.append(c.run(1, size)...)
			}
			if n < o.conf.PipelineMax {
				t.Errorf("only %d batches of %d bytes are admitted", n, size)
			}
			synctest.Wait()
			before := asked
			close(goOn)
			o.store(vsr.Write{Kind: vsr.WriteRecord, Record: record(2)})
			synctest.Wait()
			if size > 16<<10 && asked == before {
				t.Error("the owner was not told to ask again")
			}
		})
	}
}

// TestReserveEndsOnFullDisk: a full disk accepts one large batch after another. The journal admits no
// batch that must wait for room, although no other write is queued. So a view record can still be written.
func TestReserveEndsOnFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 1 << 20
		fs := memfs.New()
		o := newOwner(t, fs)
		o.conf.SegmentFirst, o.conf.SegmentBytes, o.conf.BatchBytesMax, o.conf.SmallBatch = 96<<10, size, size, 16<<10
		o.format().open()
		defer o.close()
		c := newChain()
		o.j.Admits(size)
		synctest.Wait() // until the reserve is made
		fs.Space(0)
		n := 0
		for ; o.j.Admits(size); n++ {
			o.store(c.run(1, size)...)
		}
		if n < o.conf.PipelineMax {
			t.Errorf("only %d batches are admitted", n)
		}
		o.store(vsr.Write{Kind: vsr.WriteRecord, Record: record(2)})
	})
}

// TestOldFilesMakeRoomForOthers: if the disk is full and a group needs a segment, another group's
// old files are removed.
func TestOldFilesMakeRoomForOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, fs := growing(t)
		o.open()
		defer o.close()
		other := o.onDisk(fs)
		other.conf.Dir = "other"
		other.conf.Full = func(full bool) {
			if full {
				t.Error("the disk was reported as full, although another group had old files on it")
			}
		}
		other.format().open()
		defer other.close()
		fill(o, newChain(), 500)
		fs.Space(0)
		c := newChain()
		for range 50 {
			other.store(c.run(1, 3000)...)
		}
	})
}

// TestReserveIgnoresSmallFiles: the first files of a log are small, and have no room for large
// batches. The journal must not count these files when it decides how many large batches it can
// admit. The disk hangs during a small write, so that the log still has its first files.
func TestReserveIgnoresSmallFiles(t *testing.T) {
	for _, pipeline := range []int{8, 64} {
		synctest.Test(t, func(t *testing.T) {
			const size = 1 << 20
			fs := memfs.New()
			o := newOwner(t, fs)
			o.conf.SegmentFirst, o.conf.SegmentBytes, o.conf.BatchBytesMax, o.conf.SmallBatch = 96<<10, size, size, 16<<10
			o.conf.PipelineMax = pipeline
			o.format().open()
			defer o.close()
			c := newChain()
			synctest.Wait()
			o.j.Admits(size)
			synctest.Wait() // until the reserve is made
			goOn := make(chan struct{})
			fs.Hang(goOn)
			fs.Space(0)
			o.append(c.run(1, 100)...)
			synctest.Wait()
			for n := 0; n < 100 && o.j.Admits(size); n++ {
				o.append(c.run(1, size)...)
			}
			close(goOn)
			o.store(vsr.Write{Kind: vsr.WriteRecord, Record: record(2)})
		})
	}
}
