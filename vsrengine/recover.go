package vsrengine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// Recover gives a stopped replica a new membership after a majority of the old members is
// lost for good (D24). Recover writes one view record. With this record, the replica starts
// in an epoch far above any that the old members can reach. The operator runs Recover on
// each survivor, with the same members. The new epoch then begins with an ordinary view
// change among the survivors. The survivors take the longest log of the latest view. An
// entry is lost if no survivor has it. Entries that were never committed, but that a
// survivor has, become part of the group's log.
//
// Recover removes damaged snapshots, and cuts the log at a gap that no other survivor can
// fill. The caller keeps a copy of the directory (see engine.Driver).
//
// In memory mode a stopped replica has no log, only snapshots. Two survivors with different
// snapshots would diverge, so only one survivor can continue, alone, from its newest
// snapshot.
func Recover(ctx context.Context, c engine.Config, members []engine.Member) (engine.RecoverReport, error) {
	rep, err := recoverReplica(ctx, c, members)
	if err != nil {
		return rep, fmt.Errorf("engine vsr: recover: %w", err)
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
	if set.memory && len(members) != 1 {
		return rep, errors.New("in memory mode only one replica can recover, from its newest snapshot: recover it alone and add the others as learners")
	}
	done, failed := make(chan struct{}), make(chan error, 1)
	jc := journalConfig(&c, &set)
	var last vsr.Ticket // set before the first write
	jc.Durable = func(t vsr.Ticket) {
		if t == last {
			close(done)
		}
	}
	jc.Failed = func(err error) { failed <- err }
	j, found, err := journal.Open(jc)
	if err != nil {
		return rep, err
	}
	defer func() { err = errors.Join(err, j.Close()) }()
	st, damaged := &found.State, 0
	if st.Snapshots, damaged, err = j.RemoveDamagedSnapshots(); err != nil {
		return rep, err
	}
	st.SnapshotDamaged = damaged > 0
	record, err := recoveryRecord(&set, st, members)
	if err != nil {
		return rep, err
	}
	rep = report(&set, st, record)
	rep.DamagedSnapshots = damaged
	writes := []vsr.Write{{Kind: vsr.WriteRecord, Ticket: 1, Record: record}}
	if l := record.Log; l != nil && l.Contiguous == l.Head {
		// The new log needs no damaged record. A replica that is alone would refuse to start with one.
		writes = append(writes, vsr.Write{Kind: vsr.WriteHeal, Ticket: 2})
	}
	last = writes[len(writes)-1].Ticket
	j.Append(writes)
	select {
	case <-done:
		return rep, nil
	case err := <-failed:
		return rep, err
	case <-ctx.Done():
		return rep, engine.ErrMaybe.Because("the new membership was not made durable in time: run recover again: %v", ctx.Err())
	}
}

func recoveryRecord(set *settings, st *vsr.State, members []engine.Member) (*vsr.Record, error) {
	if set.memory {
		return vsr.RecoveredInMemory(st, membersOf(members)[0])
	}
	return vsr.Recovered(st, membersOf(members), set.pipeline)
}

func report(set *settings, st *vsr.State, record *vsr.Record) engine.RecoverReport {
	rep := engine.RecoverReport{Term: termOf(st.Record.View), Old: membershipOf(&st.Record.Members).Members, New: membershipOf(&record.Members).Members}
	if n := len(st.Snapshots); n > 0 {
		rep.Snapshot = engine.Position(st.Snapshots[n-1].Next - 1)
		rep.Last = rep.Snapshot
	}
	if !set.memory {
		c := vsr.Contributed(st, set.pipeline)
		rep.Term, rep.Last, rep.UnusableEntries, rep.EndUnknown = termOf(c.View), engine.Position(c.Last), uint64(c.Beyond), c.EndUnknown
	}
	slices.SortFunc(rep.New, func(a, b engine.Member) int { return cmp.Compare(a.ID, b.ID) })
	return rep
}
