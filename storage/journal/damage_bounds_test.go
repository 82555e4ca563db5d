package journal_test

import (
	"testing"

	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// These tests show which records count as damaged at the two ends of the log.

func TestTrimKeepsDamageOfTheFirstRemainingRecord(t *testing.T) {
	w := write(t, 8<<10, 1, 1).closed() // a segment has room for one such write
	names, _ := w.fs.ReadDir("r/log")
	w.fs.Flip("r/log/"+names[1], blockSize+markSize+inBody, 1)
	w.o.open()
	defer w.o.close()
	w.o.store(vsr.Write{Kind: vsr.WriteTrim, Op: 2})
	if s := w.o.j.Stats(); s.Records != 1 || s.Damaged != 1 {
		t.Errorf("%d records are left, and %d of them count as damaged", s.Records, s.Damaged)
	}
}

// Each missing record takes memory, so a mark cannot claim more of them than fit before it.
func TestMarkClaimsMoreRecordsThanFit(t *testing.T) {
	const pos, claimed = 2 * blockSize, 1000
	o, fs := formatted(t)
	seg := segmentOf(t)
	copy(seg[pos:], journal.ForgedMark(pos, pos, claimed+1, claimed, 1, 1, claimed, journal.SeedOf(cluster, group, 7)))
	fs.Put(seg0, seg)
	found := o.open()
	defer o.close()
	if !found.State.Unplaced || len(found.State.Slots) > 0 {
		t.Errorf("found %d entries; the end is unknown: %t", len(found.State.Slots), found.State.Unplaced)
	}
}
