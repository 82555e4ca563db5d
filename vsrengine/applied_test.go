package vsrengine

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// TestAppliedTrim removes the oldest entries from the list of applied entries, sometimes a few and
// sometimes many at once. The remaining entries must stay readable. The bodies of the removed
// entries must not stay in memory.
func TestAppliedTrim(t *testing.T) {
	a := &applied{read: func(run []vsr.Entry) (int, error) { return len(run), nil }}
	a.restart(0, 1)
	next := vsr.Op(1)
	for _, first := range []vsr.Op{5, 30, 31, 99, 101} {
		for ; next <= 100; next++ {
			a.add([]vsr.Entry{{Body: []byte{1, byte(next)}, Header: vsr.Header{Op: next, First: vsr.Position(next), Count: 1, Size: 2, Kind: vsr.KindUser}}})
		}
		a.trim(first)
		left := a.items[:cap(a.items)]
		for i := range left {
			if used := i < int(101-first); used != (left[i].body != nil) {
				t.Fatalf("trimmed to %d: item %d of %d has the body %v", first, i, len(a.items), left[i].body)
			}
		}
		if first > 100 {
			return
		}
		got, through, err := a.entries(engine.Position(first), 1<<20)
		if err != nil || through != 100 || len(got) != int(101-first) || got[0].Data[0] != byte(first) {
			t.Fatalf("trimmed to %d: read %d entries through %d, %v", first, len(got), through, err)
		}
	}
}

func TestBodiesLeaveMemoryInAShortage(t *testing.T) {
	for limit, want := range map[int]int{warmBytes: 0, 0: 100} { // in memory mode there is no other copy
		a := &applied{max: limit, first: 1, short: func() bool { return true }}
		if a.add([]vsr.Entry{{Header: vsr.Header{Op: 1, Size: 100}, Body: make([]byte, 100)}}); a.bytes != want {
			t.Errorf("with the limit %d, %d bytes stay", limit, a.bytes)
		}
	}
}

func TestBodiesLeaveMemoryInALull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for limit, want := range map[int]int{warmBytes: 1 << 20, 0: 4 << 20} {
			a := &applied{max: limit, first: 1}
			for op := range vsr.Op(4) {
				a.add([]vsr.Entry{{Header: vsr.Header{Op: op + 1, Size: 1 << 20}, Body: make([]byte, 1<<20)}})
			}
			time.Sleep(3 * time.Second)
			a.mu.Lock()
			if a.bytes != want {
				t.Errorf("with the limit %d, %d bytes stay", limit, a.bytes)
			}
			a.mu.Unlock()
		}
	})
}
