package service

import (
	"fmt"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// A Leadership is a change of leader as one replica saw it. Fields that the replica
// could not know are zero.
type Leadership struct {
	Term   engine.Term   `json:"term"`
	Leader engine.NodeID `json:"leader"`
	// Before is the previous leader, or "" if this replica knew of none.
	Before engine.NodeID `json:"before,omitempty"`
	// At is when this replica learned of the change, by its own clock.
	At time.Time `json:"at"`
	// Gap is the time between the previous leader's last message and At. On a leader that has handed over,
	// it counts from the beginning of the hand-over.
	Gap time.Duration `json:"gap,omitempty"`
	// Handed is true if the previous leader handed over, and false if it failed. Why is
	// the reason for the hand-over. Only the previous leader's replica knows the reason.
	Handed bool   `json:"handed,omitempty"`
	Why    string `json:"why,omitempty"`
}

// GroupStatus is the status of a group according to its leader. If no leader is known, the
// status comes from the node that answered.
type GroupStatus struct {
	GroupInfo
	Leader     engine.NodeID     `json:"leader"`
	Term       engine.Term       `json:"term"`
	Membership engine.Membership `json:"membership"`
	Replicas   []ReplicaStatus   `json:"replicas"`
	// Problems has a sentence for each problem of the group.
	Problems []string    `json:"problems"`
	Health   GroupHealth `json:"health"`
}

// ReplicaStatus is the status of one replica.
type ReplicaStatus struct {
	Node engine.NodeID `json:"node"`
	Name string        `json:"name"`
	// Reachable is false if the replica did not answer. The other fields are then empty.
	Reachable bool            `json:"reachable"`
	Role      string          `json:"role"`
	Suffrage  string          `json:"suffrage"`
	Term      engine.Term     `json:"term"`
	Leader    engine.NodeID   `json:"leader"`
	Commit    engine.Position `json:"commit"`
	Last      engine.Position `json:"last"`
	First     engine.Position `json:"first"`
	Snapshot  engine.Position `json:"snapshot"`
	// Applied is the newest position that the replica has applied. Number is the number of
	// the newest command that it has applied. History identifies the group's history, which
	// changes when a backup is restored.
	Applied engine.Position `json:"applied"`
	Number  uint64          `json:"number"`
	History engine.UUID     `json:"history"`
	Time    time.Time       `json:"time"`
	// RecoveredAfter is the last command before the group's last recovery. It is nil unless the replica has executed that
	// recovery since it started.
	RecoveredAfter *uint64 `json:"recovered_after,omitempty"`
	// PerEntry is how many log positions each entry takes, if that is more than one.
	PerEntry int `json:"per_entry,omitempty"`
	// Level is the group's feature level, as far as the replica has applied the log.
	Level int `json:"level,omitempty"`
	// Lag is the number of entries that the replica is behind its leader, or -1 if that
	// number is unknown. LagAge is the age of this information.
	Lag     int64         `json:"lag"`
	LagAge  time.Duration `json:"lag_age"`
	Machine MachineStatus `json:"machine"`
	// Era is zero until the group first switches its engine.
	Era EraStatus `json:"era,omitzero"`
	// Usage is zero until the machine has started.
	Usage Usage `json:"usage,omitzero"`
	// Consumers are the group's durable consumers, sorted by name.
	Consumers []ConsumerStatus `json:"consumers,omitempty"`
	// Condition is the replica's health. CatchUp is how long it takes to store what the group has
	// committed. Both are set in a GroupStatus only.
	Condition Condition     `json:"condition,omitempty"`
	CatchUp   time.Duration `json:"catch_up,omitempty"`
	// Disk describes the disk of the replica's node. It is zero for a group in memory.
	Disk DiskStatus `json:"disk,omitzero"`
	// Impaired is true if the engine has a warning.
	Impaired bool `json:"impaired,omitempty"`
	// AwaitsRepair is true if the replica's log is damaged, and it cannot vote until other replicas have repaired it.
	AwaitsRepair bool `json:"awaits_repair,omitempty"`
	// Clock is the time of the replica's own clock when the replica answered. ClockAhead is
	// how far this clock was ahead of the clock of the node that asked, or nil if unknown.
	Clock      time.Time      `json:"clock"`
	ClockAhead *time.Duration `json:"clock_ahead,omitempty"`
	// Warning describes a problem of a replica that still runs. Err says why the replica has
	// stopped, and is empty while the replica runs.
	Warning string `json:"warning,omitempty"`
	Err     string `json:"error,omitempty"`
	// Retry is set while the replica is down and its node tries to reopen it.
	Retry *Retry `json:"retry,omitempty"`
	// SnapshotProgress is the number of bytes written of the current snapshot, or -1 if no
	// snapshot is being written.
	SnapshotProgress int64 `json:"snapshot_progress"`
	// Capture is zero unless the replica writes a state, or has reserved the right to.
	Capture CaptureStatus `json:"capture,omitzero"`
	// Digests is nil until the machine has started.
	Digests *DigestReport `json:"digests,omitempty"`
	// States is the replica's own part in the checks of the whole states. Their verdict is in Digests.
	States StateStatus `json:"states,omitzero"`
	// Skipped are the numbers of the newest commands that were not executed, because the group
	// or an operator decided to skip them.
	Skipped []uint64 `json:"skipped,omitempty"`
	// SkipsCrashes is true if the replica knows that its group has the setting Skip. LastSkip is the
	// newest command that the group has skipped by itself, if this replica keeps one.
	SkipsCrashes bool            `json:"skips_crashes,omitempty"`
	LastSkip     *SkippedCommand `json:"last_skip,omitempty"`
	// Leaderships are the newest changes of leader that the replica saw, oldest first.
	Leaderships []Leadership `json:"leaderships,omitempty"`
	// Latency is nil until a command is proposed on the replica.
	Latency *Latency `json:"latency,omitempty"`
	// Overload is zero unless the replica keeps rejecting or delaying requests.
	Overload Overload `json:"overload,omitzero"`
	// Archived is set on a leader that keeps a continuous backup from which the group can be restored.
	Archived *Archived `json:"archived,omitempty"`
	// ArchiveLag is set on a leader that keeps a continuous backup, and on followers whose leader says nothing of it.
	ArchiveLag *ArchiveLag `json:"archive_lag,omitempty"`
	// ArchiveCheck is set on a leader that has read its continuous backup.
	ArchiveCheck *ArchiveCheck `json:"archive_check,omitempty"`
}

// CaptureStatus says who holds a replica's capture slot. A replica writes one state at a time, so its
// other snapshots, backups and upgrades wait meanwhile.
type CaptureStatus struct {
	// For is the holder's purpose in words, such as "a backup".
	For string `json:"for"`
	// Lasted is how long it has held the slot.
	Lasted time.Duration `json:"lasted"`
}

// Retry describes a node's attempts to reopen a stopped replica.
type Retry struct {
	// Tries counts the failed attempts since the replica last ran well.
	Tries int `json:"tries"`
	// InVain is true if no attempt can succeed until an operator acts. See
	// engine.BeyondRepair.
	InVain bool `json:"in_vain,omitempty"`
	// In is the time until the next attempt, or 0 during an attempt.
	In time.Duration `json:"in"`
}

// Latency is a histogram of the time from a command's proposal to its result, for the
// commands proposed on this replica while it led. Counts only grow: subtract two
// readings to get the latency between them.
type Latency struct {
	// Counts[i] is the number of commands that took at most replica.LatencyBound(i), and
	// more than LatencyBound(i-1). The last element counts the commands above all bounds.
	Counts []uint64 `json:"counts"`
	// Seconds is the sum of the times of all commands.
	Seconds float64 `json:"seconds"`
}

// HaltedCommand is a command that crashes the state machine. The replica has stopped before
// this command.
type HaltedCommand struct {
	Position engine.Position `json:"position"`
	Number   uint64          `json:"number"`
	// Tick is true if the machine crashes not on the command itself, but on the tick before
	// it, which tells the machine that time has passed. Bytes and File are then empty.
	Tick bool `json:"tick,omitempty"`
	// Restore is true if what comes before the command is a restore, whose backup the machine cannot load. Tick is
	// true too. The replica tries again by itself.
	Restore bool `json:"restore,omitempty"`
	// Bytes is the command's length, and File the file with the node's copy of it.
	Bytes int64  `json:"bytes"`
	File  string `json:"file,omitempty"`
	// Cause is the error of the newest crash.
	Cause string `json:"cause"`
	// ByNewBuild is true if a new program in the same plugin block has crashed on what was in the log before it.
	// Clients may have the former program's answer, which a skip would take back.
	ByNewBuild bool `json:"by_new_build,omitempty"`
	// NodeFault is what the crash blames on the node: "disk or operating system", "memory" or "libraries". The replica
	// then tries the command again by itself. It is "" if the crash blames the command, or nothing.
	NodeFault string `json:"node_fault,omitempty"`
	// Unexplained is true if the crash has named no cause, as when the process was killed. It may not happen every time.
	Unexplained bool `json:"unexplained,omitempty"`
	// TimedOut is true if the plugin was killed because it had not answered within its time limit.
	TimedOut bool `json:"timed_out,omitempty"`
	// Unanswered is true if this replica has proposed the command, and has told nobody of its effect.
	Unanswered bool `json:"unanswered,omitempty"`
	// InReplay is true if the command was in the replica's log when the replica started, and the halt came after that.
	InReplay bool `json:"in_replay,omitempty"`
}

// What names the command: "command 7", "the tick before command 7", or "the restore before command 7".
func (h *HaltedCommand) What() string {
	if h.Restore {
		return "the restore before " + CommandOrTick(h.Number, false)
	}
	return CommandOrTick(h.Number, h.Tick)
}

// MachineStatus is the state of a replica's machine.
type MachineStatus struct {
	// State is starting, replaying, running, slow (a call has not returned for a while),
	// quarantined, down, halted or stopped.
	State   string `json:"state"`
	Name    string `json:"name"`
	Version string `json:"version"`
	// Machine is the name of the running machine, as in GroupSpec. Upgrade is set while
	// the group decides about an upgrade.
	Machine    string          `json:"machine"`
	UpgradedAt engine.Position `json:"upgraded_at,omitempty"`
	Upgrade    *UpgradeStatus  `json:"upgrade,omitempty"`
	Since      time.Time       `json:"since"`
	Restarts   int             `json:"restarts"`
	// Trial is set while another version is tried here. Kept is set if this replica has switched since it was opened,
	// or had the backup of the last upgrade then.
	Trial *TrialStatus `json:"trial,omitempty"`
	Kept  *KeptStatus  `json:"kept,omitempty"`
	// Backlog is how many committed positions are not applied yet, and CatchUp how long the machine
	// takes to apply them.
	Backlog int64         `json:"backlog"`
	CatchUp time.Duration `json:"catch_up,omitempty"`
	// Err is the reason why the machine is down, or the progress while it restores a
	// snapshot.
	Err string `json:"error,omitempty"`
	// PID, SHA256 and Started describe the plugin's process. They are zero for a
	// machine that runs within the node.
	PID     int       `json:"pid,omitempty"`
	SHA256  string    `json:"sha256,omitempty"`
	Started time.Time `json:"started,omitzero"`
	// Interpreter is what runs the plugin, such as "CPython 3.11.2", if the plugin reports it.
	Interpreter string `json:"interpreter,omitempty"`
	// TypedCalls is that of fsm.Capabilities.
	TypedCalls bool `json:"typed_calls,omitempty"`
	// LibraryBug names a known bug that can lose data, in the copy of Diarchy's library that the plugin was built with.
	LibraryBug string `json:"library_bug,omitempty"`
	// Build is that of the last machine that the replica has opened, even if none runs now.
	Build *Build `json:"build,omitempty"`
	// Replay is set if the machine has changed or computes differently, until that is mended or accepted.
	Replay *Replay `json:"replay,omitempty"`
	// Lost says why the previous instance of the machine ended, and LostAt when.
	Lost   string    `json:"lost,omitempty"`
	LostAt time.Time `json:"lost_at,omitzero"`
	// Aside is set from when the replica has closed its machine for lack of memory until one runs again.
	Aside bool `json:"aside,omitempty"`
	// Skipping is set while the machine is started again in order to skip a command. Requests wait meanwhile.
	Skipping bool `json:"skipping,omitempty"`
	// Capturing is set on a follower during a long capture of the state, and until the machine has made up for it.
	Capturing bool `json:"capturing,omitempty"`
	// Halted is set while the machine is halted before a command that crashes it.
	Halted *HaltedCommand `json:"halted,omitempty"`
	// SnapshotFailure is set while the machine cannot write its state.
	SnapshotFailure *SnapshotFailure `json:"snapshot_failure,omitempty"`
	// Timers is zero unless some fail or are overdue.
	Timers TimerStatus `json:"timers,omitzero"`
	// NoticeFailure describes the newest failure of a notice's handler, for an hour after that notice.
	NoticeFailure string `json:"notice_failure,omitempty"`
	// Exception is the text of the newest exception that a plugin has reported, whether or not it went on.
	Exception   string    `json:"exception,omitempty"`
	ExceptionAt time.Time `json:"exception_at,omitzero"`
}

// TimerStatus says what is wrong with a machine's timers.
type TimerStatus struct {
	// Failing counts the timers whose last attempt has failed. Failure describes the newest failure, unless the machine
	// was started after that.
	Failing int64  `json:"failing,omitempty"`
	Failure string `json:"failure,omitempty"`
	// Lag is for how long the earliest timer has been overdue.
	Lag time.Duration `json:"lag,omitempty"`
}

// A SnapshotFailure says why a replica takes no snapshots, so that its log grows.
type SnapshotFailure struct {
	// Cause is what the machine said at the last try, or how it ended.
	Cause string `json:"cause"`
	// Tries have failed in a row, the first at Since.
	Tries int       `json:"tries"`
	Since time.Time `json:"since"`
	// Fatal is true if the last try cost a restart of the machine.
	Fatal bool `json:"fatal,omitempty"`
}

// NodeInfo is a node of the cluster.
type NodeInfo struct {
	ID   engine.NodeID `json:"id"`
	Name string        `json:"name"`
	// Status is the node's status according to gossip: "alive", "suspect", "failed" or "left".
	// In a cluster without gossip, Status is "unknown".
	Status     string      `json:"status"`
	PeerAddr   string      `json:"peer_addr"`
	ClientAddr string      `json:"client_addr"`
	GossipAddr string      `json:"gossip_addr"`
	Version    string      `json:"version"`
	Groups     []string    `json:"groups"`
	Self       bool        `json:"self,omitempty"`
	Cluster    engine.UUID `json:"cluster"`
	// Engines are the names of the node's engines; nil if it has not reported them.
	Engines []string `json:"engines,omitempty"`
	// Deploy is nil for a node that takes no deployed programs.
	Deploy *DeployStatus `json:"deploy,omitempty"`
	// Zone is the node's zone according to the catalogue. Only Service.Nodes sets it.
	Zone string `json:"zone,omitempty"`
	// Level is the highest feature level that the node's release works at. The value 0 stands
	// for level 1, or for an unknown level. DataLevel is the feature level of the node's data:
	// releases that only work at lower levels cannot start with the data. ManualUpgrade is true
	// if the node keeps the cluster at its feature level until an operator finishes the upgrade.
	Level     int `json:"level,omitempty"`
	DataLevel int `json:"data_level,omitempty"`
	// Leads is how many groups the node leads; 0 if it has not answered lately.
	Leads         int  `json:"leads,omitempty"`
	ManualUpgrade bool `json:"manual_upgrade,omitempty"`
	// Unseen lists the nodes of the cluster that this node considers dead according to
	// gossip. It is nil if this node has not answered lately, or has no gossip.
	Unseen []engine.NodeID `json:"unseen"`
	// Downtime has how long such nodes have been gone, as it counts for replace_after. Nodes tell it only to each other.
	Downtime map[engine.NodeID]time.Duration `json:"downtime,omitempty"`
	// Disk is zero if the node has not reported it.
	Disk DiskStatus `json:"disk,omitzero"`
	// Short has the resources that the node is short of.
	Short []Room `json:"short,omitempty"`
	// Memory and Space, the room on its disk, are zero if the node has not reported them.
	Memory Room `json:"memory,omitzero"`
	Space  Room `json:"space,omitzero"`
	// ClockAhead is how far the node's clock is ahead of the cluster's time. It is 0 unless the clock is so
	// far off that the node does not use it.
	ClockAhead time.Duration `json:"clock_ahead,omitempty"`
	// Copy is nil unless the node is a copy of another, has lately met one, or would not notice one.
	Copy *CopyStatus `json:"copy,omitempty"`
	// Narrow is nil unless the node has found that some of its links are narrow.
	Narrow *NarrowLinks `json:"narrow,omitempty"`
	// DyingLinks has the nodes whose connections with this one keep dying.
	DyingLinks []engine.NodeID `json:"dying_links,omitempty"`
	// Outages has the recent outages that the node knows of: those of other nodes, and its own.
	Outages []Outages `json:"outages,omitempty"`
	// StandsAside is true if its followers close their machines in a shortage of memory. Those of earlier
	// releases do not, nor those of a node without a data directory.
	StandsAside bool `json:"stands_aside,omitempty"`
	// HasBackups is true if the node has a schedule for backups. Releases below feature level 6 do not report it.
	HasBackups bool `json:"has_backups,omitempty"`
	// BackupRecipients are the public keys for which the node encrypts backups. Releases below feature level 10 report none.
	BackupRecipients []string `json:"backup_recipients,omitempty"`
	// Unloadable is set on the node that takes the scheduled backups.
	Unloadable []UnloadableBackup `json:"unloadable,omitempty"`
	// BackupFailures and PruneFailures are set on that node too. They are the counts of its BackupStreak.
	BackupFailures int `json:"backup_failures,omitempty"`
	PruneFailures  int `json:"prune_failures,omitempty"`
	// BackupStreak is the newest that the node knows. It keeps that for the next leader.
	BackupStreak BackupStreak `json:"backup_streak,omitzero"`
	// TakenOver is true if the continuous backup shows a take-over by the standby, which does not answer.
	TakenOver bool `json:"taken_over,omitempty"`
	// SecondCluster has the gossip addresses of some nodes that belong to another cluster, although they have this node's
	// gossip key or are among its join addresses.
	SecondCluster []string `json:"second_cluster,omitempty"`
	// Outdated has a sentence for each node that this one refuses because its release is too old.
	Outdated []string `json:"outdated,omitempty"`
	// NameProblems says why names in the node's advertise settings give no address that other nodes can use.
	NameProblems []string `json:"name_problems,omitempty"`
	// RefusedGroups are the groups of the node's configuration that it has not created at its start, because they
	// would have got a destroyed group's access rules.
	RefusedGroups []string `json:"refused_groups,omitempty"`
	// DroppedLogLines is how many lines the node has lately dropped, because its log's reader hung or was too slow.
	DroppedLogLines int `json:"dropped_log_lines,omitempty"`
	// SharedLogErr says why the node's replicas cannot share their syncs, if that is due to a failure.
	SharedLogErr string `json:"shared_log_error,omitempty"`
	// DataDirErr says why the node cannot write to its data directory, unless the disk is only full.
	DataDirErr string `json:"data_dir_error,omitempty"`
	// Secrets is nil if the node has not reported them.
	Secrets *NodeSecrets `json:"secrets,omitempty"`
	// Files is zero if the node has not reported a limit.
	Files OpenFiles `json:"files,omitzero"`
}

// OldCopy is part of the error of a replica that stays closed because of its node's CopyStatus.
const OldCopy = "an old copy of its data directory"

// CopyStatus is what a node knows of copies of its data directory, such as a cloned virtual machine.
type CopyStatus struct {
	// Proof says why the node counts as a copy. It is empty once no replica is closed for that.
	Proof string `json:"proof,omitempty"`
	// Refused: no operator has chosen this directory yet, so the node takes part in no group.
	Refused bool `json:"refused,omitempty"`
	// Conflicts are those of the last minutes in which the node did not count as the copy. Each continues "node NAME".
	Conflicts []string `json:"conflicts,omitempty"`
	// Unsaved says why the node has long been unable to store its marks, by which a copy is noticed.
	Unsaved string `json:"unsaved,omitempty"`
}

// OpenFiles describes the file descriptors of a node's process.
type OpenFiles struct {
	// Used includes those that starting replicas are about to open.
	Used  int `json:"used"`
	Limit int `json:"limit"`
}

// NodeSecrets describes a node's keys and certificates without revealing them. Each key
// and each certificate authority is named by the beginning of its SHA-256 hash.
type NodeSecrets struct {
	// GossipKeys has the names of the keys that the node accepts, and "plain" if it accepts
	// gossip without encryption.
	GossipKeys []string `json:"gossip_keys"`
	// LacksToken is true if the node has a client port without an administrator token.
	LacksToken bool `json:"lacks_token,omitempty"`
	// TokenFileErr says why a token file cannot be used as it is now.
	TokenFileErr string `json:"token_file_error,omitempty"`
	// Certificate is nil without TLS.
	Certificate *CertificateInfo `json:"certificate,omitempty"`
}

// CertificateInfo describes a node's certificate. Other nodes refuse the certificate once
// it or its authority has expired.
type CertificateInfo struct {
	Expires          time.Time `json:"expires"`
	Authority        string    `json:"authority"`
	AuthorityExpires time.Time `json:"authority_expires"`
	// Trusted are the authorities from which the node accepts certificates.
	Trusted []string `json:"trusted"`
	// RenewalDue is true if a certificate of the chain is near its end, and Expired if one is past it, by the node's clock.
	RenewalDue bool `json:"renewal_due,omitempty"`
	Expired    bool `json:"expired,omitempty"`
	// ReloadErr says why the node does not use the TLS files that are on its disk now.
	ReloadErr string `json:"reload_error,omitempty"`
}

// SnapshotReport describes a snapshot or backup.
type SnapshotReport struct {
	Number         uint64          `json:"number"`
	Position       engine.Position `json:"position"`
	History        engine.UUID     `json:"history"`
	MachineName    string          `json:"machine_name"`
	MachineVersion string          `json:"machine_version"`
	Bytes          int64           `json:"bytes"`
	// Skipped are the numbers of the newest commands that were skipped.
	Skipped []uint64 `json:"skipped,omitempty"`
	// Catalogue says what was restored from a backup of the system group. It is nil for other
	// groups.
	Catalogue *CatalogueReport `json:"catalogue,omitempty"`
	// Export is set only for an export. The other fields then describe the state at its end.
	Export *ExportReport `json:"export,omitempty"`
	// NotTried says why a backup was restored without a trial on a spare state machine. It is usually empty.
	NotTried string `json:"not_tried,omitempty"`
	// After a restore, Kept is the backup of the replaced state, as NODE:PATH, and KeptNumber its last command. Otherwise
	// NotKept says why there is none. All are empty if the group had executed no command.
	Kept       string `json:"kept,omitempty"`
	KeptNumber uint64 `json:"kept_number,omitempty"`
	NotKept    string `json:"not_kept,omitempty"`
}

// CatalogueReport says what was restored from a backup of the system group. Created are the
// groups that the cluster lacked. These groups are empty until their own backups are
// restored. Existed are the groups that the cluster had already; they were not changed.
// Access has the names of the restored access rules.
type CatalogueReport struct {
	Created []string `json:"created,omitempty"`
	Existed []string `json:"existed,omitempty"`
	Access  []string `json:"access,omitempty"`
}

// Checksum is a hash of a replica's machine state.
type Checksum struct {
	Number  uint64      `json:"number"`
	History engine.UUID `json:"history"`
	SHA256  string      `json:"sha256"`
}

// UpgradeStatus is an upgrade that is not decided yet.
type UpgradeStatus struct {
	// At is the upgrade's position in the log. Machine is the new machine, named as in
	// GroupSpec.
	At      engine.Position `json:"at"`
	Machine string          `json:"machine"`
	// Ready is true if the new machine has loaded the state on this replica. Err says why
	// loading failed.
	Ready bool   `json:"ready,omitempty"`
	Err   string `json:"error,omitempty"`
}

// Between returns the maximum number of entries between two positions.
func (s *ReplicaStatus) Between(low, high engine.Position) int64 {
	return max(0, int64(high)-int64(low)) / int64(max(1, s.PerEntry))
}

// CommandOrTick names a command, or the tick before it.
func CommandOrTick(number uint64, tick bool) string {
	if tick {
		return fmt.Sprintf("the tick before command %d", number)
	}
	return fmt.Sprintf("command %d", number)
}

// PassedBy reports whether the replica with the status r has applied the command's position. Its
// machine has then executed the command, or an operator has skipped the command.
func (h *HaltedCommand) PassedBy(r ReplicaStatus) bool { return r.Applied >= h.Position }
