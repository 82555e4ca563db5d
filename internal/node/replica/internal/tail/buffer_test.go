package tail

import (
	"testing"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"pgregory.net/rapid"
)

func TestTailDropsItsOldestCommands(t *testing.T) {
	tail := New(3 * (1000 + service.EntryOverhead))
	for i := range uint64(5) {
		tail.Add([]fsm.Entry{{Index: i + 1, Time: 1, Data: make([]byte, 1000)}})
	}
	buf := make([]service.TailEntry, 5)
	if _, oldest := tail.From(1, buf); oldest != 3 {
		t.Errorf("the oldest command is %d, expected 3", oldest)
	}
	if n, _ := tail.From(3, buf); n == 0 || buf[0].Number != 3 {
		t.Errorf("%d commands from number %d on, expected command 3", n, buf[0].Number)
	}
}

// The tail keeps the newest commands without gaps. It never has more than its limit, and drops at most
// one block more than it must.
func TestTailKeepsItsNewestCommands_extended(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		limit := rapid.IntRange(1, 100_000).Draw(t, "limit")
		tail := New(limit)
		sizes := []int{0} // of the commands' data, by number
		for _, batch := range rapid.SliceOfN(rapid.SliceOf(rapid.IntRange(0, 3000)), 1, 50).Draw(t, "batches") {
			var entries []fsm.Entry
			for _, size := range batch {
				entries = append(entries, fsm.Entry{Index: uint64(len(sizes)), Time: 1, Data: make([]byte, size)})
				sizes = append(sizes, size)
			}
			if tail.Add(entries); len(batch) == 0 && len(sizes) > 1 {
				tail.Skip(uint64(len(sizes)))
				sizes = append(sizes, 0)
			}
			buf := make([]service.TailEntry, 7)
			_, oldest := tail.From(1, buf)
			kept := 0
			for next := max(oldest, 1); next < uint64(len(sizes)); {
				n, _ := tail.From(next, buf)
				if n == 0 {
					t.Fatalf("command %d is missing; the oldest is %d", next, oldest)
				}
				for _, e := range buf[:n] {
					if e.Number != next || len(e.Data) != sizes[next] {
						t.Fatalf("got command %d with %d bytes, not %d with %d", e.Number, len(e.Data), next, sizes[next])
					}
					kept += sizes[next] + service.EntryOverhead
					next++
				}
			}
			if kept > limit || oldest > 0 && kept+max(limit/tailBlocks, sizes[oldest-1]+service.EntryOverhead) <= limit {
				t.Fatalf("%d bytes are kept, from command %d on", kept, oldest)
			}
		}
	})
}
