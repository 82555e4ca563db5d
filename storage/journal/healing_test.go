package journal

import (
	"slices"
	"syscall"
	"testing"

	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// withRecords returns a journal without files or goroutines. It has these records, from number 0 on, and two in each segment.
func withRecords(recs ...rec) *Journal {
	j := &Journal{c: smallConfig(), index: newIndex(0)}
	for i, r := range recs {
		if i%2 == 0 {
			j.segs = append(j.segs, &segment{firstSeq: uint64(i)})
		}
		j.index.add(r)
	}
	return j
}

// The lost record may be of any op, also of one after the trim.
func TestTrimStopsAtDamageOfUnknownOp(t *testing.T) {
	for _, x := range []struct {
		healed  bool
		damaged []bool // of the trimmed segments
	}{{false, []bool{false}}, {true, []bool{false, true, false}}} {
		for range 30 { // the damaged records are visited in any order
			j := withRecords(rec{op: 1}, rec{op: 2}, rec{}, rec{op: 4}, rec{op: 5}, rec{op: 6}, rec{op: 7})
			j.index.damaged[2], j.index.damaged[3] = &damagedRecord{healed: x.healed}, &damagedRecord{}
			j.trim(&vsr.Write{Op: 7})
			var got []bool
			for _, g := range j.trimmed {
				got = append(got, g.damaged)
			}
			if !slices.Equal(got, x.damaged) {
				t.Fatalf("healed %t: the trimmed segments have damage: %v, expected %v", x.healed, got, x.damaged)
			}
		}
	}
}

func TestWhichDamageMayBeForgotten(t *testing.T) {
	j := withRecords(
		rec{op: 1, sum: 1}, // the owner is told
		rec{op: 1, sum: 2}, // another entry of that op
		rec{op: 2, sum: 3}, // written again
		rec{op: 3, sum: 4}, // healed before
		rec{op: 2, sum: 3}, rec{op: 1, sum: 5},
	)
	for seq := range uint64(4) {
		j.index.damaged[seq] = &damagedRecord{reported: seq == 3, healed: seq == 3}
	}
	j.Told(1, 1)
	j.Told(2, 9)
	j.Told(1, 5) // it is intact
	if got := slices.Sorted(slices.Values(j.healable())); !slices.Equal(got, []uint64{0, 2}) {
		t.Errorf("the records %v", got)
	}
}

func TestFailedJournalRemovesNothing(t *testing.T) {
	j := withRecords()
	fs := j.c.FS.(*memfs.FS)
	fs.Put("snap", []byte{1})
	j.failure, j.obsolete = syscall.EIO, []obsoleteFile{{name: "snap"}}
	if err := j.removeTrimmed(); err != nil || fs.Bytes("snap") == nil {
		t.Errorf("the file is gone: %v", err)
	}
}

func TestScrubberStopsAtTheEndOfAPage(t *testing.T) {
	j := withRecords(make([]rec, pageLen)...)
	if run, next := j.nextRun(nil, pageLen-1, pageLen); len(run) != 1 || next != pageLen {
		t.Errorf("%d records, and then number %d", len(run), next)
	}
}
