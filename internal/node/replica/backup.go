package replica

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/consumers"
	"github.com/diarchy/diarchy/internal/node/replica/internal/staging"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
	"github.com/diarchy/diarchy/internal/node/replica/internal/turns"
)

// Backup writes an archive of the state this replica has applied. On a leader, this state
// includes everything that was committed before the call, and a follower may have captured it.
func (g *Group) Backup(ctx context.Context, w io.Writer) (rep service.SnapshotReport, err error) {
	return g.backup(ctx, w, false, forBackup)
}

// GiveState writes an archive for another replica, which loads it with TakeState.
func (g *Group) GiveState(ctx context.Context, w io.Writer) (rep service.SnapshotReport, err error) {
	if g.a.stateVerdict().Standing(g.cfg.Self).Vouched { // a follower's may not have been compared
		return g.backup(ctx, w, true, forRepair)
	}
	return g.backup(ctx, w, true, forOtherReplica)
}

func (g *Group) backup(ctx context.Context, w io.Writer, withDigests bool, p purpose) (rep service.SnapshotReport, err error) {
	if g.consensus.status().Role == engine.RoleLeader {
		if err := g.barrier.awaitReadIndex(ctx); err != nil {
			return rep, err
		}
	}
	return g.archive(ctx, w, withDigests, p)
}

// BackupHere works like Backup, but contacts no other replica. It refuses if this replica has no state yet: its empty
// backup could be taken for the group's data. Otherwise the replica need not have caught up, and a restarted one has only its snapshot.
func (g *Group) BackupHere(ctx context.Context, w io.Writer) (rep service.SnapshotReport, err error) {
	if g.a.progress.Position() == 0 && !g.leaders.noneSince().IsZero() {
		return rep, engine.ErrConflict.Because("this replica of group %q has no leader and has applied nothing since it started, so its backup would be empty: "+
			"save the replica with the highest APPLIED in 'diarchy group status'; if no other is left, 'diarchy group recover' applies its log", g.cfg.Identity.Name)
	}
	if g.a.progress.Position() == 0 && !g.freshness.servesStale() {
		return rep, engine.ErrConflict.Because("this replica of group %q has not received the group's state yet, so its backup would be empty: "+
			"retry, or save another replica", g.cfg.Identity.Name)
	}
	return g.archive(ctx, w, false, forOwnBackup)
}

// archive writes the state. A backup leaves out the digests, so that it has the same
// bytes on every engine. An archive for another replica includes them.
func (g *Group) archive(ctx context.Context, w io.Writer, withDigests bool, p purpose) (rep service.SnapshotReport, err error) {
	return g.a.archiveOf(w, staging.Backup, withDigests, func(write captureFunc) error { return g.a.captures.withState(ctx, p, write) })
}

// archiveOf writes the state that the function "capture" passes to its argument.
func (s *shared) archiveOf(w io.Writer, kind staging.Kind, withDigests bool, capture func(captureFunc) error) (service.SnapshotReport, error) {
	return s.archiveWith(nil, w, kind, withDigests, capture)
}

func (s *shared) archiveWith(played *service.PlayReport, w io.Writer, kind staging.Kind, withDigests bool, capture func(captureFunc) error) (rep service.SnapshotReport, err error) {
	// tar needs the size first, so write the payload to a temporary file.
	spool, err := s.staged.Temp(kind)
	if err != nil {
		return rep, fmt.Errorf("backup: %w", err)
	}
	defer spool.Remove()
	sum := sha256.New()
	err = capture(func(_ context.Context, pw *statefile.PayloadWriter, at engine.Position) error {
		defer pw.Machine.Release()
		if !withDigests {
			pw.Info.Digest = nil
		}
		if s.cfg.hasDefaultPace {
			pw.IsIdle = func() bool { return turns.IsIdle(s.cfg.Neighbours) }
		}
		n, err := pw.WriteTo(io.MultiWriter(spool, sum))
		rep = s.snapshotReport(&pw.Info, at)
		rep.Bytes = n
		return err
	})
	if err != nil {
		return rep, spool.Blame(err)
	}
	if err := spool.Rewind(); err != nil {
		return rep, fmt.Errorf("backup: %w", err)
	}
	info := BackupInfo{Group: s.cfg.Identity.Name, GroupID: s.cfg.Identity.ID, Taken: s.cfg.Now().UTC(), SnapshotReport: rep, Played: played}
	info.Members = s.source.status().Membership.Members
	return rep, statefile.WriteBackup(w, info, spool, sum.Sum(nil))
}

// DescribeFile says which of Diarchy's archives a file is, and which commands take it. It returns ""
// for any other file. The argument is the start of the file; 4 KiB are enough.
func DescribeFile(head []byte) (what string, isGroupBackup bool) { return statefile.Describe(head) }

// InspectBackup reads an archive to its end, checks everything in it and describes it, with its consumers.
func InspectBackup(r io.Reader) (BackupInfo, error) {
	info, state, err := statefile.InspectBackup(r)
	if err != nil {
		return BackupInfo{}, err
	}
	var table consumers.Table
	if err := table.Load(state.Consumers); err != nil {
		return BackupInfo{}, err
	}
	info.Consumers = nil
	for c := range table.All() {
		info.Consumers = append(info.Consumers, c.Status(time.Unix(0, state.Time)))
	}
	return info, nil
}

// BackupChecksum checks an archive like InspectBackup. It also returns the hash of the
// archived machine state. For the same state, Group.Checksum returns the same hash.
func BackupChecksum(r io.Reader) (BackupInfo, string, error) {
	sum := sha256.New()
	info, _, err := statefile.ReadBackup(r, io.Discard, sum)
	if err != nil {
		return BackupInfo{}, "", err
	}
	return info, hex.EncodeToString(sum.Sum(nil)), nil
}

// ReadBackup checks an archive like InspectBackup, and also returns the state of its
// machine. It refuses a backup of any other machine than the named one, and a state of
// more than bytesMax bytes.
func ReadBackup(r io.Reader, machine string, bytesMax int) (BackupInfo, []byte, error) {
	switch info, state, more, err := statefile.ReadState(r, bytesMax); {
	case err != nil:
		return BackupInfo{}, nil, stagingError(err)
	case info.MachineName != machine:
		return BackupInfo{}, nil, engine.ErrInvalid.Because("the backup is of machine %q, the group's machine is %q; nothing was changed", info.MachineName, machine)
	case more:
		return info, nil, engine.ErrTooLarge.Because("the state in the backup has more than %d bytes; nothing was changed", bytesMax)
	default:
		return info, state, nil
	}
}

// BackupInfo describes an archive. Its fields are Group, GroupID, Taken, Members, Played, Consumers, and those of
// [service.SnapshotReport].
type BackupInfo = statefile.BackupInfo

// DamagedError reports stored bytes that differ from those written.
type DamagedError = codec.DamagedError
