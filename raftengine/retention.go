package raftengine

import (
	"slices"
	"sort"

	"github.com/hashicorp/raft"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/raftengine/internal/journallog"
)

// trailingBytesMax bounds the disk space of the default trailing_logs. Written one at a time, they would take 80 MiB.
const trailingBytesMax = 48 << 20

// LogBytes implements engine.LogSizer. Only the journal knows the answer.
func (e *replica) LogBytes(after, through engine.Position) int64 {
	l, ok := e.disk.(*journallog.Log)
	if !ok {
		return 0
	}
	return l.Span(e.set.numbering.index(after)+1, e.set.numbering.index(through))
}

// trailingEntries returns how many of the newest entries stay for followers that are behind.
func (e *replica) trailingEntries(first, last uint64) uint64 {
	if e.shortForLog != nil && e.shortForLog() {
		return 0
	}
	l, ok := e.disk.(*journallog.Log)
	if !ok || e.retain == nil || e.set.trailingIsSet || e.set.stock {
		return e.set.trailing
	}
	// The group's first entry never counts. Without it, a new replica gets a snapshot instead of replaying every command.
	return uint64(sort.Search(int(min(e.set.trailing, last-1)), func(n int) bool {
		return l.Span(last-min(uint64(n), last-first), last) > trailingBytesMax
	}))
}

// continuedSnapshots returns the snapshots that the log continues, oldest first.
func (e *replica) continuedSnapshots() []raft.SnapshotMeta {
	first, _ := e.store.bounds()
	all := slices.DeleteFunc(e.snaps.All(), func(m raft.SnapshotMeta) bool { return m.Index+1 < first })
	slices.Reverse(all)
	return all
}

// retainedBeside returns the indexes of the older snapshots that the host wants to keep beside a new one. Index 0
// stands for the whole log.
func (e *replica) retainedBeside(newest raft.SnapshotMeta) (indexes []uint64) {
	l, ok := e.disk.(*journallog.Log)
	if !ok || e.retain == nil {
		return nil
	}
	all := append(e.continuedSnapshots(), newest)
	if first, _ := e.store.bounds(); first == 1 {
		all = slices.Insert(all, 0, raft.SnapshotMeta{})
	}
	stored := make([]engine.StoredSnapshot, len(all))
	for i, m := range all {
		stored[i] = engine.StoredSnapshot{
			At: e.set.numbering.through(m.Index), Bytes: m.Size, LogEntries: int64(newest.Index - m.Index), LogBytes: l.Span(m.Index+1, newest.Index),
		}
	}
	for _, i := range e.retain(stored) {
		indexes = append(indexes, all[i].Index)
	}
	return indexes
}
