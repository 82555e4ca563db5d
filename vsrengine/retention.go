package vsrengine

import (
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// newGroup stands for the state before the first op.
var newGroup = vsr.Snapshot{Next: 1}

// LogBytes implements engine.LogSizer.
func (e *replica) LogBytes(after, through engine.Position) int64 {
	return e.journal.Span(e.applied.opOf(vsr.Position(after+1)), e.applied.opOf(vsr.Position(through)))
}

// retainedBeside returns the ops of the older snapshots that the host wants to keep beside a new one. The loop must not call it.
func (e *replica) retainedBeside(newest vsr.Snapshot) (ops []vsr.Op) {
	if e.conf.Retain == nil || e.set.memory {
		return nil
	}
	var all []vsr.Snapshot
	if e.runInLoop(func() error {
		all = slices.Concat([]vsr.Snapshot{newGroup}, e.keptSnapshots, []vsr.Snapshot{newest})
		return nil
	}) != nil {
		return nil
	}
	oldest := e.applied.oldest()
	all = slices.DeleteFunc(all, func(s vsr.Snapshot) bool { return s.Next < oldest })
	stored := make([]engine.StoredSnapshot, len(all))
	for i, s := range all {
		at := engine.Position(s.Next - 1)
		stored[i] = engine.StoredSnapshot{
			At: at, Bytes: int64(s.Size), LogEntries: int64(newest.Next - s.Next), LogBytes: e.LogBytes(at, engine.Position(newest.Next-1)),
		}
	}
	for _, i := range e.conf.Retain(stored) {
		ops = append(ops, all[i].Header.Op)
	}
	return ops
}
