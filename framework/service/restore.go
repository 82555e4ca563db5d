package service

// RestoreOptions are the settings of Service.Restore.
type RestoreOptions struct {
	// OnlyEmpty refuses the restore like RestoreEmpty. The system group ignores it: its restore only creates groups, which
	// stay empty until they are restored too (see GroupSpec.ForRestore).
	OnlyEmpty bool
	// AnyVersion restores a backup whichever version of the machine wrote it. Without it, a backup
	// of a newer version than the group's is refused with ErrUnsupported, and so is one whose
	// version cannot be compared with the group's.
	AnyVersion bool
	// FromGroup names the group that the backup is of. A group that has data or awaits a restore refuses another
	// group's backup without it, and every group refuses a backup that does not match it. The error is ErrConflict.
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
