package replica

import (
	"bytes"
	"cmp"
	"slices"
)

// This file limits the results that all sessions of a table keep together. Each session's own limit
// is not enough: with the default limits they could keep 625 MiB. A retry whose result was dropped
// gets ErrResultGone, so replicas need not drop the same results.

const (
	// keptBytes is the least room for the results, unless the node is short of memory.
	keptBytes = 64 << 20
	// keptStep is how many bytes of results are added between two checks, and the room in a shortage.
	keptStep = 4 << 20
)

// noteKept is called with the size of each new result. It reports whether it is time for the method
// "dropResults", which visits all sessions, and so runs less often in a large table.
func (t *sessionTable) noteKept(n int) bool {
	t.unchecked += min(n, t.resultMax)
	return t.unchecked >= max(keptStep, 256*len(t.byID))
}

// dropResults drops the results of the sessions that keep the most, until the others fit. So long results
// cannot push out short ones.
func (t *sessionTable) dropResults(shortOfMemory bool) {
	t.unchecked = 0
	over := -max(keptBytes, 2*int64(t.resultMax), int64(t.limit)<<10)
	if shortOfMemory {
		over = -keptStep
	}
	for _, s := range t.byID {
		over += int64(s.resultBytes)
	}
	if over <= 0 {
		return
	}
	var keeping []*session
	for _, s := range t.byID {
		if s.resultBytes > 0 {
			keeping = append(keeping, s)
		}
	}
	slices.SortFunc(keeping, func(a, b *session) int {
		return cmp.Or(cmp.Compare(b.resultBytes, a.resultBytes), bytes.Compare(a.id[:], b.id[:]))
	})
	for i := 0; over > 0; i++ {
		over -= int64(keeping[i].resultBytes)
		keeping[i].dropOldest(0)
	}
}

// dropOldest drops the oldest results until the others fit into the given number of bytes.
func (s *session) dropOldest(bytesMax int) {
	for i := 0; s.resultBytes > bytesMax; i++ {
		old := &s.records[i]
		s.resultBytes -= old.bytes()
		old.kept, old.value, old.err = false, nil, ""
	}
}
