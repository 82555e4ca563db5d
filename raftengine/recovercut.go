package raftengine

import (
	"context"
	"errors"
	"fmt"

	"github.com/diarchy/diarchy/raftengine/internal/journallog"
	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/diarchy/diarchy/raftengine/internal/repair"
	"github.com/diarchy/diarchy/raftengine/internal/snapstore"
	"github.com/hashicorp/raft"
)

// survivor is the storage of a replica that is being recovered. Its method cut reduces the storage
// to what raft can start with: the newest readable snapshot, and the entries that follow it without
// a gap.
type survivor struct {
	from  *logSource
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
	v.snapshot = entryID{Term: newest.Term, Index: newest.Index}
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
		from = v.end.Index + 1
	}
	if last == 0 || from > last {
		return nil
	}
	if err := v.store.back.(logstore.Repairer).Cut(from); err != nil {
		return fmt.Errorf("cut the log before entry %d: %w", from, err)
	}
	return v.store.reload()
}

// removeDamagedSnapshots reads every snapshot, and returns the newest intact one. Its index is 0
// if there is none.
func (v *survivor) removeDamagedSnapshots() (newest raft.SnapshotMeta, err error) {
	snaps, err := snapstore.Open(v.from.dir.fs, v.from.dir.path, v.from.log)
	if err != nil {
		return newest, err
	}
	v.damagedSnapshots, err = snaps.RemoveDamaged()
	if all := snaps.Intact(); len(all) > 0 {
		newest = *all[0]
	}
	return newest, err
}

// noteDamage finds out how far the log once reached. If a journal does not know which of its records
// form the log, noteDamage writes the log anew.
func (v *survivor) noteDamage(ctx context.Context) error {
	d, err := v.store.back.(logstore.Repairer).Damage(v.snapshot.Index)
	if err != nil {
		return err
	}
	lost, err := repair.SavedEnd(healedLog{raftStable{v.store}})
	if err != nil {
		return err
	}
	_, last := v.store.bounds()
	v.known, v.endUnknown = max(last, d.EndIndex), d.Uncertain || lost == repair.UnknownEnd
	if lost != repair.UnknownEnd {
		v.known = max(v.known, lost.Index)
	}
	if !d.Uncertain {
		return nil
	}
	if err := v.close(); err != nil {
		return err
	}
	if err := journallog.Rewrite(ctx, v.from.journalConfig(), v.snapshot.Index); err != nil {
		return fmt.Errorf("write the readable part of the log anew: %w", err)
	}
	return v.open()
}

// continuesSnapshot reports whether the log reaches the snapshot from both sides. It does not if it was
// shortened for a snapshot that is now damaged, or if a crash interrupted the install of a snapshot.
func (v *survivor) continuesSnapshot() bool {
	first, last := v.store.bounds()
	if last == 0 || last < v.snapshot.Index || first > v.snapshot.Index+1 {
		return false
	}
	var l raft.Log
	return v.store.back.GetLog(v.snapshot.Index, &l) != nil || l.Term == v.snapshot.Term
}

// findEnd advances v.end over the readable entries, and collects their configurations. It leaves out
// the entry of an earlier recovery if that is the last: it would make the log count as longer.
func (v *survivor) findEnd(ctx context.Context) error {
	_, last := v.store.bounds()
	before := v.end
	for v.end.Index < last {
		if err := ctx.Err(); err != nil {
			return err
		}
		var l raft.Log
		err := v.store.back.GetLog(v.end.Index+1, &l)
		if logstore.IsLost(err) {
			break
		}
		if err != nil {
			return fmt.Errorf("read entry %d: %w", v.end.Index+1, err)
		}
		if l.Type == raft.LogConfiguration {
			v.store.confs.add(l.Index, raft.DecodeConfiguration(l.Data))
		}
		before, v.end = v.end, entryID{Term: l.Term, Index: l.Index}
	}
	if before != v.end && repair.IsRecoveryTerm(v.end.Term) {
		v.store.confs.removeFrom(v.end.Index)
		v.end, v.known = before, v.known-1
	}
	return nil
}
