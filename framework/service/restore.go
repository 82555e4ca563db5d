package service

import (
	"context"
	"io"
)

// EmptyRestorer is for services that can restore a backup only if the group has no data that the
// backup would replace. *Node implements it.
type EmptyRestorer interface {
	// RestoreEmpty works like RestoreBackup, but only if the group has never executed a
	// command. Otherwise it returns ErrConflict and changes nothing. While the cluster is still at
	// feature level 1, a command that arrives at the same moment as the restore can be lost.
	RestoreEmpty(ctx context.Context, group string, r io.Reader) (SnapshotReport, error)
}

// RestoreOptions are the settings of Restorer.Restore.
type RestoreOptions struct {
	// OnlyEmpty refuses the restore like RestoreEmpty. The system group ignores it: its restore only creates groups, which
	// stay empty until they are restored too (see GroupSpec.ForRestore).
	OnlyEmpty bool
	// AnyVersion restores a backup whichever version of the machine wrote it. Without it, a backup
	// of a newer version than the group's is refused with ErrUnsupported, and so is one whose
	// version cannot be compared with the group's.
	AnyVersion bool
	// FromGroup names the group that the backup is of. A group with data refuses another group's backup without it,
	// and every group refuses a backup that does not match it. The error is ErrConflict.
	FromGroup string
	// AcceptLoss restores even if the leader cannot save the present state first. Without it, that is ErrConflict.
	AcceptLoss bool
	// Access says whether a restore of the system group adds the backup's access rules, with tokens that may have been
	// revoked since. With nil, another cluster's backup that has rules is refused with ErrConflict. A backup never gives
	// rules back to its own cluster.
	Access *bool
	// InheritAccess is that setting for the groups that a restore of the system group creates.
	InheritAccess bool
}

// Restorer is for services that can restore a backup with options. *Node implements it.
type Restorer interface {
	// Restore works like RestoreBackup if the options are zero.
	Restore(ctx context.Context, group string, r io.Reader, o RestoreOptions) (SnapshotReport, error)
}
