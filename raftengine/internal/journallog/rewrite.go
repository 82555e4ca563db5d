package journallog

import (
	"context"
	"errors"

	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/vsrengine/vsr"
	"github.com/hashicorp/raft"
)

// Rewrite replaces the log of a journal that has lost records which may have replaced
// others. The records between two lost ones describe a log that this replica once had. The new
// log is the newest of these that continues the snapshot with the given index.
func Rewrite(ctx context.Context, c journal.Config, snapshot uint64) (err error) {
	c.Durable, c.Failed = func(vsr.Ticket) {}, func(error) {} // nothing is written
	j, found, err := journal.Open(c)
	if err != nil {
		return err
	}
	if err := j.Close(); err != nil {
		return err
	}
	l, err := Open(c, false, nil)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.Close()) }()
	old := newestWholeLog(l, found.State.Slots, snapshot)
	if err := l.Cut(0); err != nil || old == nil { // the old records stay readable
		return err
	}
	first := snapshot + 1
	if old.GetLog(snapshot, new(raft.Log)) == nil {
		first = snapshot // its term shows whether the log belongs to the snapshot
	}
	var batch []*raft.Log
	for index, bytes := first, 0; ; index++ {
		entry := new(raft.Log)
		err := old.GetLog(index, entry)
		ended := logstore.IsLost(err) || errors.Is(err, raft.ErrLogNotFound)
		if err != nil && !ended {
			return err
		}
		if !ended {
			batch, bytes = append(batch, entry), bytes+len(entry.Data)
		}
		if len(batch) > 0 && (ended || len(batch) == rewriteEntriesMax || bytes >= rewriteBytesMax) {
			if err := errors.Join(ctx.Err(), l.StoreLogs(batch)); err != nil {
				return err
			}
			batch, bytes = batch[:0], 0
		}
		if ended {
			return nil
		}
	}
}

// The limits of one write of Rewrite.
const (
	rewriteEntriesMax = 4096
	rewriteBytesMax   = 8 << 20
)

// newestWholeLog returns a view of l's journal that is only for reading, or nil: see Rewrite.
func newestWholeLog(l *Log, records []vsr.Slot, snapshot uint64) *Log {
	for end := len(records); end > 0; {
		begin := end
		for begin > 0 && records[begin-1].Checksum != 0 {
			begin--
		}
		view := &Log{j: l.j, lost: map[uint64]lostEntry{}, special: map[uint64]bool{}}
		if view.load(&vsr.State{Slots: records[begin:end]}); view.has(snapshot + 1) {
			return view
		}
		end = begin - 1
	}
	return nil
}
