package service

import "time"

// UpgradeOptions are the options of a change of a group's machine.
type UpgradeOptions struct {
	// DropFields are the fields of a JSON snapshot that the new version is meant to lose, each as its
	// name or as the end of its path, or "*" for any. The loss of another field stops the upgrade.
	// In a database, they are tables, columns, or TABLE.COLUMN.
	DropFields []string
	// DryRun only tries the new version, and compares its answers with those of the old one.
	DryRun bool
	// Replay is the last resort if the group's machine cannot write its state. The new version starts from the last
	// snapshot, and executes the log since. Its answers may differ from those that clients got only from the
	// command AcceptFrom on; with 0 none may.
	Replay     bool
	AcceptFrom uint64
	// AllowDowngrade accepts that a migration may run twice. Without it, the trial fails with ErrInvalid if the new
	// fsm.Opened.Version has written the group's state before, is lower than one that has, or follows a downgrade.
	AllowDowngrade bool
}

// A TrialReport says how the new version has fared with a copy of the leader's state.
type TrialReport struct {
	// FieldsCompared: both versions write JSON snapshots. InvariantChecked: the new one has an invariant.
	FieldsCompared   bool `json:"fields_compared"`
	InvariantChecked bool `json:"invariant_checked"`
	// Migrated: the new version is a database, and has run NewSteps migrations. If there were any, the values of each
	// column were compared (FieldsCompared), and it has loaded a snapshot of its own (Reloaded).
	Migrated bool `json:"migrated,omitempty"`
	NewSteps int  `json:"new_steps,omitempty"`
	Reloaded bool `json:"reloaded,omitempty"`
	// Pause is how long commands will wait at the switch, by the trial. Only a dry run without Replay has it.
	Pause *UpgradePause `json:"pause,omitempty"`
	// Warnings do not stop the upgrade.
	Warnings []string `json:"warnings,omitempty"`

	// The other fields are for a dry run. Faults are lost fields, a broken invariant, or a crash.
	Faults []string `json:"faults,omitempty"`
	// Both versions have executed so many recent Commands, with Differing results. Differences has the first.
	Commands    int      `json:"commands"`
	Differing   int      `json:"differing"`
	Differences []string `json:"differences,omitempty"`
	// With UpgradeOptions.Replay, those three are of the log since the last snapshot, also without a dry run.
	// FirstDiffering is then the earliest command whose answer differs, or 0.
	FirstDiffering uint64 `json:"first_differing,omitempty"`
}

// An UpgradePause has the parts of the time for which commands wait at an upgrade.
type UpgradePause struct {
	// Copy is for starting the new version and giving it the state. Steps is for a database's new migrations.
	Copy      time.Duration `json:"copy"`
	Steps     time.Duration `json:"steps"`
	Invariant time.Duration `json:"invariant"`
}

// TrialStatus says how far a replica has come with the trial of another version of its machine.
type TrialStatus struct {
	Machine string `json:"machine"`
	// Stage is in words, such as "running the new steps". Bytes have been copied in it.
	Stage string `json:"stage"`
	Bytes int64  `json:"bytes,omitempty"`
}

// KeptStatus describes a replica's backup of the state from before an upgrade. While it is being written,
// both fields are empty.
type KeptStatus struct {
	// File is on the disk. Err says why there is none.
	File string `json:"file,omitempty"`
	Err  string `json:"error,omitempty"`
}

// RevertOptions are the settings of Service.Revert.
type RevertOptions struct {
	// From is the state machine to leave, as in GroupSpec. The error is ErrConflict if the group runs another.
	From string
	// DryRun only reports, and needs no From. Without one it returns ErrConflict if a later build was sent and
	// never ran: the caller may mean that failed deploy.
	DryRun bool
	// AcceptLoss is as in RestoreOptions.
	AcceptLoss bool
}

// A RevertReport describes a return to the time before an upgrade.
type RevertReport struct {
	// The group changes From one machine To another, each as in GroupSpec.
	From string `json:"from"`
	To   string `json:"to"`
	// Number is the last command before the upgrade. Saved is when that state was written.
	Number uint64    `json:"number"`
	Saved  time.Time `json:"saved"`
	// Discarded is the number of commands since. It is -1 after a restore or a recovery, where the numbers jump.
	Discarded int64 `json:"discarded"`
	// Begins is the state with which the new history begins. It is zero in a dry run.
	Begins Token `json:"begins,omitzero"`
	// Kept is the backup of the discarded state, as NODE:PATH, and KeptNumber its last command. Otherwise NotKept says why
	// there is none. All are empty in a dry run.
	Kept       string `json:"kept,omitempty"`
	KeptNumber uint64 `json:"kept_number,omitempty"`
	NotKept    string `json:"not_kept,omitempty"`
	// NotTried is as in SnapshotReport.
	NotTried string `json:"not_tried,omitempty"`
}
