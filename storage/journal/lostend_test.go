package journal_test

import (
	"bytes"
	"log/slog"
	"maps"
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

// busyLog is a journal whose process was killed while it had one write every 10 ms.
type busyLog struct {
	*owner
	fs     *memfs.FS
	chain  *chain
	last   string // the file with the newest record
	unused []byte // that file before its first write
	newest int64  // the offset of the newest write in it
}

func killBusyLog(t *testing.T, writes int, segmentBytes int64) *busyLog {
	t.Helper()
	o, fs := formatted(t)
	o.conf.SegmentBytes = segmentBytes
	o.open()
	l := &busyLog{chain: newChain()}
	for range writes {
		o.store(l.chain.run(1, 100)...)
		time.Sleep(10 * time.Millisecond)
	}
	l.fs = fs.Clone()
	o.close()
	l.owner = o.onDisk(l.fs)
	for _, name := range filesOf(t, l.fs) {
		content := l.fs.Bytes(name)
		if at := bytes.LastIndex(content, []byte("DJM1")); at > 0 && strings.HasSuffix(name, ".seg") {
			l.last, l.newest = name, int64(at)
			l.unused = slices.Concat(content[:blockBytes], make([]byte, len(content)-blockBytes))
		}
	}
	return l
}

// zeroFrom overwrites the end of the last file.
func (l *busyLog) zeroFrom(off int64) {
	content := l.fs.Bytes(l.last)
	clear(content[off:])
	l.fs.Put(l.last, content)
}

// logFiles returns the content of the log's files.
func (l *busyLog) logFiles() map[string]string {
	all := map[string]string{}
	for _, name := range filesOf(l.t, l.fs) {
		if strings.HasPrefix(name, "r/log/") {
			all[name] = string(l.fs.Bytes(name))
		}
	}
	return all
}

// lostEnds are faults of the last file. Each may hide acknowledged entries, and must leave the end unknown.
var lostEnds = []struct {
	name         string
	writes       int
	segmentBytes int64
	do           func(*busyLog)
}{
	{"unreadable", 30, 64 << 10, func(l *busyLog) { l.fs.Unreadable(l.last, 0, 1<<30) }},
	{"the newest write is unreadable", 30, 1 << 20, func(l *busyLog) { l.fs.Unreadable(l.last, l.newest, 1) }},
	{"all but the oldest write are unreadable", 30, 1 << 20, func(l *busyLog) { l.fs.Unreadable(l.last, 2*blockBytes, 1<<30) }},
	{"missing", 20, 64 << 10, func(l *busyLog) { _ = l.fs.Remove(l.last) }},
	{"missing after its first write", 16, 64 << 10, func(l *busyLog) { _ = l.fs.Remove(l.last) }},
	{"missing with all other files", 20, 64 << 10, func(l *busyLog) {
		for name := range l.logFiles() {
			_ = l.fs.Remove(name)
		}
	}},
	{"without its newest write", 30, 1 << 20, func(l *busyLog) { l.fs.Put(l.last, l.fs.Bytes(l.last)[:l.newest]) }},
	{"zeroed", 20, 64 << 10, func(l *busyLog) { l.zeroFrom(0) }},
	{"as it was prepared", 20, 64 << 10, func(l *busyLog) { l.fs.Put(l.last, l.unused) }},
	{"as it was 1.1 s earlier", 200, 1 << 20, func(l *busyLog) { l.zeroFrom(l.newest - 110*blockBytes) }},
}

func forLostEnds(t *testing.T, test func(t *testing.T, l *busyLog, harm func(*busyLog))) {
	for _, x := range lostEnds {
		t.Run(x.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, killBusyLog(t, x.writes, x.segmentBytes), x.do) })
		})
	}
}

func TestLostEndDecidesNothingBeforeAWrite(t *testing.T) {
	forLostEnds(t, func(t *testing.T, l *busyLog, harm func(*busyLog)) {
		sound := l.logFiles()
		harm(l)
		harmed := l.logFiles()
		for boot := range uint64(2) {
			found := l.open()
			if !found.State.Unplaced || found.Report.EndLost == nil || found.Boot != boot+2 {
				t.Errorf("unplaced %t, boot %d, report %+v", found.State.Unplaced, found.Boot, found.Report)
			}
			time.Sleep(time.Hour)
			l.close()
		}
		if !maps.Equal(l.logFiles(), harmed) {
			t.Error("the log's files have changed")
		}
		var text strings.Builder
		if err := journal.Inspect(l.fs, "r", &text); err != nil || !strings.Contains(text.String(), "its end is unknown") {
			t.Errorf("Inspect does not show it: %v", err)
		}

		l.fs.Readable()
		for name, content := range sound {
			l.fs.Put(name, []byte(content))
		}
		found := l.open()
		defer l.close()
		if found.State.Unplaced || found.Report.Damaged != 0 || len(found.State.Slots) != int(l.chain.op) {
			t.Errorf("after the fault has passed: %d of %d entries, report %+v", len(found.State.Slots), l.chain.op, found.Report)
		}
	})
}

// The owner fetches its entries again, while the fault lasts. Files that are put back later change nothing.
func TestLostEndIsDurableUntilHealed(t *testing.T) {
	forLostEnds(t, func(t *testing.T, l *busyLog, harm func(*busyLog)) {
		sound := l.fs.Bytes(l.last)
		harm(l)
		l.open()
		if !l.j.Admits(100) {
			t.Error("the first batch would wait forever")
		}
		l.store(vsr.Write{Kind: vsr.WriteRecord, Record: record(2)})
		l.close()

		passed := l.onDisk(l.fs.Clone())
		passed.conf.FS.(*memfs.FS).Readable()
		passed.conf.FS.(*memfs.FS).Put(l.last, sound)
		if found := passed.open(); !found.State.Unplaced || found.Report.EndLost != nil {
			t.Errorf("unplaced %t, report %+v", found.State.Unplaced, found.Report)
		}
		passed.close()

		l.open()
		fetched := l.chain.run(20, 3000)
		l.store(append(fetched, vsr.Write{Kind: vsr.WriteHeal})...)
		l.close()
		for _, isPutBack := range []bool{false, true, true} {
			if isPutBack {
				l.fs.Readable()
				l.fs.Put(l.last, sound)
			}
			found := l.open()
			if found.State.Unplaced || found.Report.Damaged != 0 {
				t.Errorf("put back %t: unplaced %t, report %+v", isPutBack, found.State.Unplaced, found.Report)
			}
			for _, w := range fetched {
				if _, err := l.j.Body(w.Entry.Op, w.Entry.Checksum); err != nil {
					t.Fatalf("put back %t: op %d: %v", isPutBack, w.Entry.Op, err)
				}
			}
			fetched = append(fetched, l.chain.run(1, 100)...)
			l.store(fetched[len(fetched)-1])
			l.close()
		}
	})
}

// A power cut at any moment of the first write leaves the end unknown, unless the disk can be read again in time.
func TestLostEndSurvivesACrashDuringItsCut(t *testing.T) {
	forLostEnds(t, func(t *testing.T, l *busyLog, harm func(*busyLog)) {
		written := int(l.chain.op)
		harm(l)
		if err := l.fs.SyncDir("r/log"); err != nil {
			t.Fatal(err)
		}
		l.open()
		crashes := make(chan *memfs.FS, 1000)
		l.fs.Hook(func(op memfs.Op) error {
			if op.Kind != memfs.Read {
				crashes <- l.fs.Crash(rngOf(uint64(len(crashes))))
			}
			return nil
		})
		l.store(l.chain.run(1, 100)...)
		l.close()
		close(crashes)
		for left := range crashes {
			o := l.onDisk(left)
			found := o.open()
			isWhole := found.Report.Records == written && len(found.State.Slots) == written
			if !found.State.Unplaced && !isWhole {
				t.Errorf("the end is known: %v", ops(&found.State))
			}
			o.close()
		}
	})
}

// A sole replica could not start if these faults left the end unknown.
func TestFaultsOfUnusedSpaceLoseNoEnd(t *testing.T) {
	for name, harm := range map[string]func(l *busyLog, prepared string){
		"an unreadable block":          func(l *busyLog, _ string) { l.fs.Unreadable(l.last, l.newest+2*blockBytes, 1) },
		"a shorter file":               func(l *busyLog, _ string) { l.fs.Put(l.last, l.fs.Bytes(l.last)[:l.newest+2*blockBytes]) },
		"a missing prepared file":      func(l *busyLog, prepared string) { _ = l.fs.Remove(prepared) },
		"an unreadable header":         func(l *busyLog, prepared string) { l.fs.Unreadable(prepared, 0, 1) },
		"a bad block in the next file": func(l *busyLog, prepared string) { l.fs.Unreadable(prepared, 2*blockBytes, 1) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := killBusyLog(t, 5, 64<<10)
				harm(l, slices.Max(slices.Collect(maps.Keys(l.logFiles()))))
				found := l.open()
				defer l.close()
				if found.State.Unplaced || !slices.Equal(ops(&found.State), []int{1, 2, 3, 4, 5}) {
					t.Errorf("found %v, report %+v", ops(&found.State), found.Report)
				}
			})
		})
	}
}

// Earlier releases wrote no witness after a segment's first write.
func TestUnreadableLastFileWithoutAWitness(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, fs := formatted(t)
		o.conf.SegmentBytes = 64 << 10
		o.open()
		c := newChain()
		for range 14 { // the next write is too large for the file's last block
			o.store(c.run(1, 100)...)
		}
		boot := fs.Bytes("r/boot")
		o.store(c.run(1, 5000)...)
		left := fs.Clone()
		o.close()
		left.Put("r/boot", boot)
		left.Unreadable("r/log/0000000000010000.seg", 0, 1<<30)
		o = o.onDisk(left)
		found := o.open()
		defer o.close()
		if !found.State.Unplaced {
			t.Errorf("the end is known: %v", ops(&found.State))
		}
	})
}

func TestOpenRereadsAnUnreadableEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := killBusyLog(t, 5, 64<<10)
		attempts := 0
		l.fs.Hook(func(op memfs.Op) error {
			if op.Kind != memfs.Read || !strings.HasSuffix(op.Name, l.last) {
				return nil
			}
			if op.Len > blockBytes {
				attempts++
			}
			if attempts < 3 {
				return syscall.EIO
			}
			return nil
		})
		found := l.open()
		defer l.close()
		if found.State.Unplaced || len(found.State.Slots) != 5 || found.Boot != 2 {
			t.Errorf("found %v at boot %d, report %+v", ops(&found.State), found.Boot, found.Report)
		}
	})
}

func TestWitnessesOfABusyLog(t *testing.T) {
	for _, x := range []struct {
		every             time.Duration
		writes, witnesses int
	}{
		{10 * time.Millisecond, 100, 0},
		{10 * time.Millisecond, 101, 1},
		{10 * time.Millisecond, 202, 2},
		{500 * time.Millisecond, 15, 0},
		{500 * time.Millisecond, 32, 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			o, _ := formatted(t)
			o.conf.SegmentBytes, o.conf.IdleAfter = 1<<20, time.Second
			o.open()
			c := newChain()
			o.store(c.run(1, 100)...)
			o.close()
			o.open() // the cut proves the segment's first record
			defer o.close()
			for range x.writes {
				o.store(c.run(1, 100)...)
				time.Sleep(x.every)
			}
			if got := int(o.j.Stats().Syncs) - x.writes; got != x.witnesses {
				t.Errorf("%d writes, one every %s: %d witnesses, want %d", x.writes, x.every, got, x.witnesses)
			}
		})
	}
}

func TestFilesThatArePutBackDoNotHideTheLiveOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := killBusyLog(t, 20, 64<<10)
		sound := l.logFiles()
		maps.DeleteFunc(sound, func(name, _ string) bool { return name < l.last })
		for name := range sound {
			_ = l.fs.Remove(name)
		}
		l.open()
		l.store(append(l.chain.run(1, 100), vsr.Write{Kind: vsr.WriteHeal})...)
		for range 13 { // beyond the beginning of the file that had been prepared
			l.store(l.chain.run(1, 100)...)
		}
		left := l.fs.Clone()
		l.close()
		for name, content := range sound {
			left.Put(name, []byte(content))
		}
		o := l.onDisk(left)
		found := o.open()
		defer o.close()
		if got := ops(&found.State); found.State.Unplaced || got[len(got)-1] != int(l.chain.op) {
			t.Errorf("found %v of %d, report %+v", got, l.chain.op, found.Report)
		}
	})
}

// The log also continues in a missing file's range without a lost end: if that file had only a mark, and on release 99d13bad.
func TestFileThatIsPutBackHidesNoLaterWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := killBusyLog(t, 14, 64<<10)
		l.open()
		l.store(l.chain.run(1, 100)...) // the first file is full, so the mark at the end goes to the second
		l.close()
		const second = "r/log/0000000000010000.seg"
		onlyMark := l.fs.Bytes(second)
		_ = l.fs.Remove(second)
		if found := l.open(); found.State.Unplaced || !bytes.Contains(onlyMark, []byte("DJM1")) {
			t.Fatalf("the second file did not have just a mark: %+v", found.Report)
		}
		l.store(l.chain.run(3, 100)...)
		l.close()
		l.fs.Put(second, onlyMark)
		found := l.open()
		defer l.close()
		if found.State.Unplaced || found.Report.Records != int(l.chain.op) {
			t.Errorf("found %v of %d, report %+v", ops(&found.State), l.chain.op, found.Report)
		}
	})
}

func TestLogContinuesAfterAShortenedFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := killBusyLog(t, 5, 64<<10)
		l.fs.Put(l.last, l.fs.Bytes(l.last)[:l.newest+2*blockBytes])
		for range 3 {
			if found := l.open(); found.State.Unplaced {
				t.Errorf("after op %d: %+v", l.chain.op, found.Report)
			}
			l.store(l.chain.run(1, 100)...)
			l.store(l.chain.run(1, 100)...)
			l.close()
		}
	})
}

func TestFirstFileAfterALostEndGetsAWitness(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := killBusyLog(t, 20, 64<<10)
		removeAll := func() {
			for name := range l.logFiles() {
				_ = l.fs.Remove(name)
			}
		}
		removeAll()
		l.open()
		l.store(vsr.Write{Kind: vsr.WriteHeal})
		l.close()
		l.open()
		l.store(l.chain.run(1, 100)...)
		l.fs = l.fs.Clone()
		l.close()
		removeAll()
		l.owner = l.onDisk(l.fs)
		found := l.open()
		defer l.close()
		if !found.State.Unplaced {
			t.Errorf("the end is known: %+v", found.Report)
		}
	})
}

// The log is idle when its file is full, so the witness names all records before the next file, and none in it.
func TestFileThatBeginsAtAWitnessGetsItsOwn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := killBusyLog(t, 13, 64<<10)
		l.open()
		l.store(l.chain.run(1, 100)...)
		time.Sleep(time.Second) // the mark takes the last block
		l.store(l.chain.run(1, 100)...)
		left := l.fs.Clone()
		l.close()
		if err := left.Remove("r/log/0000000000010000.seg"); err != nil {
			t.Fatal(err)
		}
		o := l.onDisk(left)
		found := o.open()
		defer o.close()
		if !found.State.Unplaced {
			t.Errorf("the end is known: %v", ops(&found.State))
		}
	})
}

func TestFileThatHasGrownHidesNoLaterOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := killBusyLog(t, 20, 64<<10)
		l.fs.Put(seg0, append(l.fs.Bytes(seg0), make([]byte, 2*blockBytes)...))
		found := l.open()
		defer l.close()
		if found.State.Unplaced || found.Report.Records != 20 {
			t.Errorf("found %v", ops(&found.State))
		}
	})
}

func TestOpeningLogsOnlyTheFirstDamagedRecords(t *testing.T) {
	for damaged, lines := range map[int]int{10: 10, 13: 11} {
		w := write(t, 100, 14).closed()
		for i := range damaged {
			w.flip(i, inBody)
		}
		var log strings.Builder
		w.o.conf.Logger = slog.New(slog.NewTextHandler(&log, nil))
		w.o.open()
		w.o.close()
		if got := strings.Count(log.String(), "damaged"); got != lines {
			t.Errorf("%d damaged records: %d lines, want %d", damaged, got, lines)
		}
	}
}

func TestTornWriteAtTheEndOfAFileLosesNoEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := killBusyLog(t, 13, 64<<10)
		l.open()
		l.store(l.chain.run(1, 5000)...) // it takes the file's last two blocks
		left := l.fs.Clone()
		l.close()
		left.Flip(l.last, 15*blockBytes, 1)
		o := l.onDisk(left)
		found := o.open()
		defer o.close()
		if found.State.Unplaced || found.Report.Torn != 1 {
			t.Errorf("found %v, report %+v", ops(&found.State), found.Report)
		}
	})
}
