package raftengine

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/diarchy/diarchy/vsrengine/journal"
	"github.com/diarchy/diarchy/vsrengine/vsr"
	"github.com/hashicorp/raft"
)

// survivor is the storage of a replica that is being recovered. Its method cut reduces the storage
// to what raft can start with: the newest readable snapshot, and the entries that follow it without
// a gap.
type survivor struct {
	from  *storage
	watch *stallWatch
	store *store // nil while closed

	// The results of cut.
	snapshot, end    entryID // the last entry in the snapshot, and in the snapshot or the log; zero if there is none
	known            uint64  // the highest index that the log is known to have had
	endUnknown       bool    // the log may have had more
	damagedSnapshots int
}

func (v *survivor) open() error {
	back, err := v.from.open()
	if err != nil {
		return err
	}
	if v.store, err = openStore(back, v.watch, &configHistory{}); err != nil {
		return errors.Join(err, back.Close())
	}
	return nil
}

func (v *survivor) close() error {
	s := v.store
	if v.store = nil; s == nil {
		return nil
	}
	return s.close()
}

func (v *survivor) cut(ctx context.Context) error {
	newest, err := v.removeDamagedSnapshots()
	if err != nil {
		return err
	}
	v.snapshot = entryID{newest.Term, newest.Index}
	if err := v.noteDamage(ctx); err != nil {
		return err
	}
	if newest.Index != 0 {
		v.store.confs.reset(newest.ConfigurationIndex, newest.Configuration)
	}
	first, last := v.store.bounds()
	from := first
	if v.end = v.snapshot; v.continuesSnapshot() {
		if err := v.findEnd(ctx); err != nil {
			return err
		}
		from = v.end.index + 1
	}
	if last == 0 || from > last {
		return nil
	}
	if err := v.store.back.(repairer).cut(from); err != nil {
		return fmt.Errorf("cut the log before entry %d: %w", from, err)
	}
	return v.store.reload()
}

// removeDamagedSnapshots reads every snapshot, and returns the newest intact one. Its index is 0
// if there is none.
func (v *survivor) removeDamagedSnapshots() (newest raft.SnapshotMeta, err error) {
	dir := filepath.Join(v.from.conf.Dir, snapshotDir)
	snaps, err := openSnapshots(v.from.conf.Dir, v.from.log)
	if err != nil {
		return newest, err
	}
	all, err := os.ReadDir(dir) // the store's list lacks snapshots whose description is damaged
	if err != nil {
		return newest, err
	}
	for _, d := range all {
		if !d.IsDir() {
			continue
		}
		m, r, err := snaps.back.Open(d.Name())
		if err == nil {
			err = errors.Join(r.Close(), snaps.checkMeta(m))
		}
		switch {
		case err != nil || m.ID != d.Name():
			v.damagedSnapshots++
			if err := os.RemoveAll(filepath.Join(dir, d.Name())); err != nil {
				return newest, fmt.Errorf("remove a damaged snapshot: %w", err)
			}
		case m.Index > newest.Index:
			newest = *m
		}
	}
	return newest, nil
}

// noteDamage finds out how far the log once reached. If a journal does not know which of its records
// form the log, noteDamage writes the log anew.
func (v *survivor) noteDamage(ctx context.Context) error {
	d, err := v.store.back.(repairer).damage(v.snapshot.index)
	if err != nil {
		return err
	}
	lost := lostEnd{e: &replica{store: v.store}}
	if err := lost.load(); err != nil {
		return err
	}
	_, last := v.store.bounds()
	v.known, v.endUnknown = max(last, d.end.index), d.uncertain || lost.end == unknownEnd
	if lost.end != unknownEnd {
		v.known = max(v.known, lost.end.index)
	}
	if !d.uncertain {
		return nil
	}
	if err := v.close(); err != nil {
		return err
	}
	if err := rewriteJournal(ctx, v.from, v.snapshot.index); err != nil {
		return fmt.Errorf("write the readable part of the log anew: %w", err)
	}
	return v.open()
}

// continuesSnapshot reports whether the log reaches the snapshot from both sides. It does not if it was
// shortened for a snapshot that is now damaged, or if a crash interrupted the install of a snapshot.
func (v *survivor) continuesSnapshot() bool {
	first, last := v.store.bounds()
	if last == 0 || last < v.snapshot.index || first > v.snapshot.index+1 {
		return false
	}
	var l raft.Log
	return v.store.back.GetLog(v.snapshot.index, &l) != nil || l.Term == v.snapshot.term
}

// findEnd advances v.end over the readable entries, and collects their configurations. It leaves out
// the entry of an earlier recovery if that is the last: it would make the log count as longer.
func (v *survivor) findEnd(ctx context.Context) error {
	_, last := v.store.bounds()
	before := v.end
	for v.end.index < last {
		if err := ctx.Err(); err != nil {
			return err
		}
		var l raft.Log
		err := v.store.back.GetLog(v.end.index+1, &l)
		if isLost(err) {
			break
		}
		if err != nil {
			return fmt.Errorf("read entry %d: %w", v.end.index+1, err)
		}
		if l.Type == raft.LogConfiguration {
			v.store.confs.add(l.Index, raft.DecodeConfiguration(l.Data))
		}
		before, v.end = v.end, entryID{l.Term, l.Index}
	}
	if before != v.end && isRecoveryTerm(v.end.term) {
		v.store.confs.removeFrom(v.end.index)
		v.end, v.known = before, v.known-1
	}
	return nil
}

// rewriteJournal replaces the log of a journal that has lost records which may have replaced
// others. The records between two lost ones describe a log that this replica once had. The new
// log is the newest of these that continues the snapshot with the given index.
func rewriteJournal(ctx context.Context, from *storage, snapshot uint64) (err error) {
	c := journalConfig(from.conf, filepath.Join(from.conf.Dir, journalDir), from.fs, from.log)
	c.Durable, c.Failed = func(vsr.Ticket) {}, func(error) {} // nothing is written
	j, found, err := journal.Open(c)
	if err != nil {
		return err
	}
	if err := j.Close(); err != nil {
		return err
	}
	l, err := openJournalLog(c, false, nil)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.Close()) }()
	old := newestWholeLog(l, found.State.Slots, snapshot)
	if err := l.cut(0); err != nil || old == nil { // the old records stay readable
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
		ended := isLost(err) || errors.Is(err, raft.ErrLogNotFound)
		if err != nil && !ended {
			return err
		}
		if !ended {
			batch, bytes = append(batch, entry), bytes+len(entry.Data)
		}
		if len(batch) > 0 && (ended || len(batch) == rewriteEntriesMax || bytes >= healBytesMax) {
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

// rewriteEntriesMax is the most entries in one write of rewriteJournal.
const rewriteEntriesMax = 4096

// newestWholeLog returns a view of l's journal that is only for reading, or nil: see rewriteJournal.
func newestWholeLog(l *journalLog, records []vsr.Slot, snapshot uint64) *journalLog {
	for end := len(records); end > 0; {
		begin := end
		for begin > 0 && records[begin-1].Checksum != 0 {
			begin--
		}
		view := &journalLog{j: l.j, lost: map[uint64]lostEntry{}, special: map[uint64]bool{}}
		if view.load(&vsr.State{Slots: records[begin:end]}); view.has(snapshot + 1) {
			return view
		}
		end = begin - 1
	}
	return nil
}
