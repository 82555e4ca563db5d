package journal_test

import (
	"runtime"
	"slices"
	"testing"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

func liveHeap() int {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // the first only ages the pools
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}

// Under light load each entry has a block of its own. A replica keeps the commands that it has replayed.
func TestBodiesDoNotKeepThePaddingInMemory(t *testing.T) {
	const count = 500
	w := write(t, 100, slices.Repeat([]int{1}, count)...)
	es := make([]vsr.Entry, count)
	for i := range es {
		es[i].Header = w.ws[i].Entry.Header
	}
	if n, err := w.o.j.Fill(es); n != count {
		t.Fatal(n, err)
	}
	w.o.close()
	before := liveHeap()
	clear(es)
	if each := (before - liveHeap()) / count; each > blockSize/4 {
		t.Errorf("a body of 100 bytes keeps %d in memory", each)
	}
	runtime.KeepAlive(es)
	runtime.KeepAlive(w)
}
