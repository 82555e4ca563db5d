package raftengine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/raftengine/internal/oldstore"
	"github.com/diarchy/diarchy/raftengine/internal/repair"
	"github.com/hashicorp/raft"
)

// Recover gives a stopped replica a new membership after a majority of the old members is lost
// for good. Several survivors may be recovered with the same list of members. The most complete of
// their logs then becomes committed, with its uncommitted entries. Entries that it lacks are lost.
//
// Recover removes damaged snapshots, and cuts the log at its first damaged or missing entry
// (recovercut.go). The caller keeps a copy of the directory (see engine.Driver).
//
// raft's own RecoverCluster runs the state machine and writes a snapshot. Recover appends a
// configuration entry instead, the recovery entry. That is enough, because raft starts with the
// newest configuration in its log, committed or not.
func Recover(ctx context.Context, c engine.Config, members []engine.Member) (engine.RecoverReport, error) {
	rep, err := recoverReplica(ctx, c, members)
	if err != nil {
		return rep, fmt.Errorf("engine raft: recover: %w", err)
	}
	return rep, nil
}

func recoverReplica(ctx context.Context, c engine.Config, members []engine.Member) (rep engine.RecoverReport, err error) {
	if c.Dir == "" {
		return rep, errors.New("the replica keeps nothing on disk")
	}
	set, err := settingsOf(&c)
	if err != nil {
		return rep, err
	}
	if err := checkMembers(members, c.Self); err != nil {
		return rep, err
	}
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	dir := directoryOf(&c)
	lock, err := dir.lock(c.Self)
	if err != nil {
		return rep, err
	}
	defer lock.Close()
	from, err := set.logSource(&c, dir, oldstore.NewWALCounters())
	if err != nil {
		return rep, err
	}
	v := &survivor{from: from, watch: newStallWatch(set.stallAfter, func() {})}
	defer v.watch.stop()
	if err := v.open(); err != nil {
		return rep, err
	}
	defer func() { err = errors.Join(err, v.close()) }()
	if err := v.cut(ctx); err != nil {
		return rep, err
	}
	if v.end.Index == 0 && len(members) == 1 {
		return rep, errors.New("this replica has no readable snapshot, and the beginning of its log is damaged or gone: " +
			"there is nothing to recover from; recover on another survivor, or restore a backup")
	}
	rep = engine.RecoverReport{
		Term: engine.Term(repair.RankedTerm(v.end.Term)), Last: set.numbering.through(v.end.Index), Snapshot: set.numbering.through(v.snapshot.Index),
		Old: v.store.confs.membership().Members, New: sortedMembers(members),
		UnusableEntries: v.known - min(v.known, v.end.Index), EndUnknown: v.endUnknown, DamagedSnapshots: v.damagedSnapshots,
	}
	return rep, appendRecoveryEntry(v.store, v.end, rep.New)
}

// appendRecoveryEntry appends the new membership to a log that ends with the given entry.
func appendRecoveryEntry(s *store, end entryID, members []engine.Member) error {
	entryTerm, next, err := repair.RecoveryTerms(max(s.term.Load(), end.Term), end.Term)
	if err != nil {
		return err
	}
	if err := (raftStable{s}).SetUint64(keyCurrentTerm, next); err != nil {
		return err
	}
	if err := s.setMembers(keyMembers, nil); err != nil { // it may be that of a later entry, which is given up
		return err
	}
	entry := &raft.Log{
		Index: end.Index + 1, Term: entryTerm, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(configurationOf(members)),
	}
	if err := s.append([]*raft.Log{entry}); err != nil {
		return err
	}
	// The loss is accepted, and the previous members are asked for nothing any more.
	return errors.Join(repair.AcceptLoss(healedLog{raftStable{s}}), s.setMembers(keyPreviousMembers, nil))
}

func sortedMembers(members []engine.Member) []engine.Member {
	members = slices.Clone(members)
	slices.SortFunc(members, func(a, b engine.Member) int { return cmp.Compare(a.ID, b.ID) })
	return members
}
