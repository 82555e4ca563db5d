package journal

import (
	"testing"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// fillBatch adds at most n entries to a new batch.
func fillBatch(b *batch, n, size int) {
	e := &vsr.Entry{Body: make([]byte, size)}
	b.begin(mark{})
	for len(b.recs) < n && b.fits(e, 1<<30) {
		b.add(e)
	}
	b.finish()
}

func TestBatchMemoryGrowsOnlyWithNeed(t *testing.T) {
	var b batch
	for range 3 {
		fillBatch(&b, 10, 1000)
	}
	if cap(b.arena) != arenaMin {
		t.Errorf("small batches take %d bytes", cap(b.arena))
	}
	for range 8 {
		fillBatch(&b, 10_000, 1000)
	}
	if cap(b.arena) != arenaMax {
		t.Errorf("full batches take %d bytes", cap(b.arena))
	}
}

func TestOneWriteIsBounded(t *testing.T) {
	for size, want := range map[int]int{1 << 20: 7, 9 << 20: 1} {
		var b batch
		if fillBatch(&b, 20, size); len(b.recs) != want {
			t.Errorf("a write has %d entries of %d bytes, expected %d", len(b.recs), size, want)
		}
	}
}
