package journal

import (
	"testing"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

func TestIndexFindsExactlyWhatIsNotTrimmed(t *testing.T) {
	// The ops are at the edges of their pages. Op 1 is written twice, with different checksums.
	ops := []vsr.Op{1, pageLen, 3*pageLen - 1, 1, 4 * pageLen}
	for kept := range len(ops) + 1 {
		const first = pageLen - 2
		x := newIndex(first)
		for i, op := range ops {
			x.add(rec{op: op, sum: vsr.Checksum(i + 1)})
		}
		x.trim(first + uint64(kept))
		pages := map[vsr.Op]bool{}
		for i, op := range ops {
			seq, ok, _ := x.find(op, vsr.Checksum(i+1))
			if ok != (i >= kept) || ok && seq != first+uint64(i) {
				t.Errorf("trimmed below %d: record %d is found: %t, as number %d", kept, i, ok, seq-first)
			}
			if ok {
				pages[op/pageLen] = true
			}
		}
		if len(x.heads) != len(pages) || x.contains(x.next) {
			t.Errorf("trimmed below %d: %d pages of ops, expected %d; the next record exists: %t", kept, len(x.heads), len(pages), x.contains(x.next))
		}
	}
}
