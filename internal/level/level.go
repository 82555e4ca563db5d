// Package level defines the feature levels. The nodes of a cluster are upgraded one after
// the other. So for a while, older and newer releases share logs, snapshots and messages.
// If an older release could not read a new format, the format belongs to a new feature
// level. No node writes the format before the cluster has reached that level.
//
// The catalogue has the cluster's level. This level rises when all nodes support the next
// one (framework/internal/metadata). Then each group raises its own level by an entry in its
// log, so that all replicas change their behaviour at the same command. CONTRIBUTING.md
// describes how to add a level.
package level

import "fmt"

// The lowest and the highest level that this release supports.
const (
	Min = 1 // the formats of commit 1c9bfe5, from before there were levels
	Max = 10
)

// Previous is the highest level of the previous release. A rolling upgrade is only from that release, so a node refuses
// a peer that does not support this level, and a new cluster begins at it or a higher one. Stored data may have any level.
const Previous = 9

// The level to which each new format or behaviour belongs. Code that uses such a format or
// behaviour must first check the current level.
const (
	// InSnapshots: each group has its own level, which is in its log and its snapshots.
	InSnapshots = 2
	// RaftJournal: new replicas on raft keep their log in a journal by default.
	RaftJournal = 2
	// MachineLimits: machines get the limits of their group (fsm.Limited). This applies to
	// groups that were created at this level or a higher one.
	MachineLimits = 2
	// SaysExecuted: if a result is too large, the error says that the command was executed. This
	// applies to the same groups as MachineLimits.
	SaysExecuted = 2
	// Drain: nodes can be drained, which removes them from the cluster for good.
	Drain = 2
	// Zones: the catalogue has the zones of nodes.
	Zones = 2
	// LeaderPlaces: the catalogue has the preferred node or zone of each group's leader.
	LeaderPlaces = 2
	// AccessRules: the catalogue has tokens and certificates with access rules.
	AccessRules = 2
	// CreatedNumbers: the catalogue has the number of the command that created each group.
	CreatedNumbers = 2
	// RestoreEmpty: there is a log entry that restores a group only if the group has no data. If
	// the group has executed a command before this entry, the replicas refuse the restore.
	RestoreEmpty = 2
	// FullKeepsNames: a node that a full cluster refuses does not take over another node's name.
	FullKeepsNames = 2

	// NumbersJump: after a restore and after a recovery from a lost quorum, command numbers
	// continue from the leader's clock, so that none is given out twice.
	NumbersJump = 3
	// BackupIDs: the names of backups have the cluster's id.
	BackupIDs = 3
	// RaftStock: groups on raft may have the option "stock".
	RaftStock = 3
	// Moves: the catalogue has the move of a replica that is under way, and which replicas are meant to
	// be learners.
	Moves = 3
	// StaysOut: the catalogue has the nodes that have left for good, and refuses them.
	StaysOut = 3
	// Quotas: groups can have a quota, which is in the catalogue, and in their logs and snapshots.
	Quotas = 3
	// SessionOwners: a session belongs to who opened it, and entries name the sender of a command in a session.
	SessionOwners = 3
	// GrantSettings: a grant may have a rate limit, and the name of another owner for its sessions.
	GrantSettings = 3

	// BackupReads: a backup of a group on vsr may ask its primary for the position of a read.
	BackupReads = 4
	// LongPipeline: groups on vsr that were created at this level or a higher one have more batches in flight.
	LongPipeline = 4
	// OptionUnits: sizes in the options of a group on vsr may have a unit.
	OptionUnits = 4
	// Callers: sessions have a number, a name and perhaps a timeout, machines get notices and may answer
	// later, and snapshots and digests cover calls and events.
	Callers = 4
	// Eras: a group can switch its engine. The catalogue and group.json have its eras, and logs have seals.
	Eras = 4
	// TimeReturns: a restore sets a group's time back, if that is far ahead of the cluster's.
	TimeReturns = 4

	// SwitchesEnd: a leader can call off a decided switch whose engine does not work. A recovery that may have
	// missed the end of a switch raises the group's terms, also in its first era.
	SwitchesEnd = 5
	// Skips: a group can skip a command that throws, by itself. The catalogue says which groups do, and
	// a decision in the log can have the exception's text.
	Skips = 5
	// UpgradeTerms: the entry that changes a group's machine may name fields to drop, and may let the new
	// machine replay the log in place of taking over the state.
	UpgradeTerms = 5
	// Capturing: a follower in a long capture reports its machine as running, because all leaders know the condition "capturing".
	Capturing = 5
	// Deploys: the catalogue lists deployed programs, and nodes send them to each other.
	Deploys = 5

	// TriedOn: the entries of restores and upgrades name the machine that they were tried on.
	TriedOn = 6
	// SkipsRestores: a decision in the log can skip a restore whose backup the machine cannot load.
	SkipsRestores = 6
	// HandoverNotes: a leader of a group that skips writes to the log which commands it has left unanswered.
	HandoverNotes = 6
	// Reverts: a log entry returns a group to the machine and the state from before its last upgrade.
	Reverts = 6
	// Lineage: nodes show each other their pasts, in handshakes and calls, and so notice a copy of a data directory.
	Lineage = 6
	// ArchiveForks: a leader that finds another past of its group in the continuous backup begins a second line there.
	ArchiveForks = 6
	// RestoreFirst: the catalogue says which groups a restore has created. These refuse commands until they are loaded.
	RestoreFirst = 6
	// Rebalancing: the cluster can choose moves itself. The catalogue says whether it does so unasked, and which
	// groups are tied to their nodes. The system group can grow.
	Rebalancing = 6
	// Sites: zones can be the standby, or out after a take-over. Leaders can have an order of zones, and a default.
	Sites = 6
	// LateTimers: timers that can be late fire only in ticks, whose entry says how many.
	LateTimers = 6
	// Untouched: a deployed program may have the signature of a security key that nobody has touched.
	Untouched = 6
	// StateChecks: the log has checks of the replicas' whole states, and snapshots have their verdict.
	StateChecks = 6
	// Compiled: the catalogue has the engines and built-in machines of each node's program.
	Compiled = 6

	// NodeExpiry: the catalogue drops dead nodes without replicas, and lets them register again.
	NodeExpiry = 7
	// VotesReturn: the catalogue counts the votes that a group has given up for lack of nodes, and they return with the nodes.
	VotesReturn = 7

	// NewTickTimes: the time of a tick is later than that of every earlier entry, and with notices late enough for a new ID.
	NewTickTimes = 8
	// NarrowRights: access rules may have the rights "command", "query" and "consume".
	NarrowRights = 8
	// Reservations: the catalogue has the one node whose server may be terminated.
	Reservations = 8
	// IdempotencyKeys: commands in the log may have keys, snapshots have their table, and groups have limits for it.
	IdempotencyKeys = 8
	// LimitChanges: the catalogue and a group's log can change its limits, and snapshots have them.
	LimitChanges = 8
	// Consumers: a group's log and snapshots have durable consumers, and groups have a limit for their backlog.
	Consumers = 8
	// SessionBatches: one entry can open and close several sessions.
	SessionBatches = 8

	// RefusedDowngrades: every node passes on a request to refuse a lower version of a state machine, and every leader honors it.
	RefusedDowngrades = 9
	// PartialEngines: the catalogue has what each node's engines cannot do, and refuses to record that.
	PartialEngines = 9
	// RaftPacked: groups that were created at this level or a higher one have raft's option "packed" by default.
	RaftPacked = 9
	// SharedLog: a node's journals may have their newest writes only in the node's shared log.
	SharedLog = 9
	// EmptyBackups: a cluster whose groups were destroyed is still saved, and no node counts such a backup towards "keep".
	EmptyBackups = 9
	// ResultLifetime: snapshots have the times of the sessions' results, and a log entry drops old results of sessions and calls.
	ResultLifetime = 9
	// Purges: a group can begin an era with unchanged settings, and a log entry begins a purge.
	Purges = 9

	// QuotedKeys: every leader removes the quotes around an idempotency key.
	QuotedKeys = 10
	// FormerWriters: snapshots have the versions of the state machine that have written the state before the present one.
	FormerWriters = 10
	// UsedNames: the catalogue has the names of destroyed groups, and the numbers of a new group with such a name jump.
	// It needs GroupSpec.InheritAccess if an access rule has the name.
	UsedNames = 10
	// HistoryRight: access rules may have the right "history", and a grant has the time before which it reads nothing without that.
	HistoryRight = 10
	// Seeds: a log entry gives a state machine a secret seed for its identifiers and random numbers, and snapshots have it.
	Seeds = 10
	// QuorumReads: for a read, a follower may ask other voters for their terms. On raft, it may ask its leader for the read index.
	QuorumReads = 10
	// MembersByEras: a group whose engine has fixed members switches without a minority, and changes its members by a new era.
	MembersByEras = 10
	// LeaderPlacesEnd: a node that leaves the cluster is no longer the place of any group's leader.
	LeaderPlacesEnd = 10
)

// Check returns an error if this release does not support the given level. The error begins
// with the given subject, such as "group orders".
func Check(what string, l int) error {
	switch {
	case l > Max:
		return fmt.Errorf("%s is at feature level %d, and this release works at levels up to %d: use a newer release", what, l, Max)
	case l < Min:
		return fmt.Errorf("%s is at feature level %d, and this release works at levels from %d: upgrade with a release in between first", what, l, Min)
	}
	return nil
}

// PeersKnow reports whether the engines on all other nodes can decode the messages of level l. The other arguments are
// ClusterLevel and Level of engine.Config.
func PeersKnow(l int, clusterLevel func() int, nodeLevel int) bool {
	if clusterLevel != nil {
		return clusterLevel() >= l
	}
	return nodeLevel == 0 || nodeLevel >= l
}
