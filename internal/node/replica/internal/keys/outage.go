package keys

import (
	"bytes"
	"encoding/binary"
	"time"
)

// The callers that need their keys most are those who lost a result when an outage began, and they can retry only after
// it. So a gap in the log ages the keys by at most gapMax. The leader of a quiet group ticks before a gap gets that long.

// gapMin leaves a quiet leader time for its tick, however short the retention is.
const gapMin = 15 * time.Second

func (t *Table) gapMax() int64 { return int64(max(t.retention/10, gapMin)) }

// IsOutage takes the group's time and that of the next entry. Only the goroutine that changes the table may call it.
func (t *Table) IsOutage(before, now int64) bool { return now-before > t.gapMax() }

// SkipOutage makes all keys younger by the part of a gap that does not count. The table must have all earlier keys.
func (t *Table) SkipOutage(before, now int64) {
	if !t.IsOutage(before, now) {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	skipped := now - before - t.gapMax()
	for i := range t.blocks {
		b := &t.blocks[i]
		b.heads = bytes.Clone(b.heads) // a snapshot may share them
		for k := range b.len() {
			binary.LittleEndian.PutUint64(b.heads[k*headBytes+timeOffset:], uint64(min(b.time(k), before)+skipped))
		}
	}
}

// NeedsTick reports whether the keys would soon stop aging without another entry.
func (t *Table) NeedsTick(groupTime, now int64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.blocks) > 0 && now-groupTime >= t.gapMax()/2
}
