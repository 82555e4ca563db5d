package engine

import (
	"context"
	"io"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/memfs"
)

// NodeID identifies a node: a UUID in canonical text form, created once in the node's
// data directory. Memberships list nodes by this id.
type NodeID string

// Position is a place in an engine's log. Positions increase strictly and are equal on
// all replicas. There may be gaps, so the position after n need not be n+1.
type Position uint64

// Term is a number that increases with each new leader of a group. It never decreases,
// not even after a restore.
type Term uint64

// Kind says what an entry is for. Entries that the engine writes for itself have no kind,
// because they never leave the engine.
type Kind uint8

// The kinds of entry that an engine carries for the framework.
const (
	// KindCommand is a command of a client.
	KindCommand Kind = 1
	// KindControl is an entry of the framework: sessions, ticks, restores.
	KindControl Kind = 2
)

// An Entry is one committed entry. Data is shared and must not be modified.
type Entry struct {
	Position Position
	// Term is the same on all replicas, and never falls along the log: no entry has a lower
	// Term than an entry before it.
	Term Term
	Kind Kind
	Data []byte
}

// A Proposal is one entry to be replicated. The engine keeps Data, so the caller must not
// modify it afterwards (but see Features.CopiesData).
type Proposal struct {
	Kind Kind
	Data []byte
	// Ref identifies the proposal in its Outcome. It has no meaning to the engine or on
	// other replicas.
	Ref uint64
}

// An Outcome is the result of one Proposal. Each proposal gets exactly one.
type Outcome struct {
	Ref uint64
	// Position is where the entry was committed, if Err is nil.
	Position Position
	// Err is nil if the entry was committed. Otherwise it is an *Error whose Happened is
	// No or Maybe.
	Err error
}

// Engine is one replica of a replicated log. It never calls a state machine. Its methods
// are safe for concurrent use.
type Engine interface {
	// Propose accepts a batch and returns at once. Each proposal gets exactly one Outcome
	// through Host.Resolve, perhaps before Propose returns. Proposals that do not fit
	// into the queue get ErrBusy. On a replica that does not lead, all get ErrNotLeader.
	// The caller may reuse the slice after the call.
	Propose(batch []Proposal)

	// ReadIndex returns a position for a linearizable read. Once the machine has applied
	// the log up to this position, its state includes every command that completed before
	// the call. One quorum round serves all waiting calls. Errors: ErrNotLeader,
	// ErrStopped, and ErrNoQuorum when ctx ends. A failed call does not change the log.
	ReadIndex(ctx context.Context) (Position, error)

	// Entries returns committed entries from the given position on, oldest first: about
	// maxBytes of data, but at least one entry if there is any. The answer is complete up
	// to the position "through". The engine's own entries leave gaps, so "through" can
	// advance without any entry. If the log no longer has the entry asked for, the error is
	// a *CompactedError. Every entry above the newest durable snapshot is kept. After Close
	// the error is ErrStopped, even if the engine still has the entries in memory.
	//
	// The host may call Snapshot for the last position of an answer of Entries or of an Announce. So
	// each answer and each Announce must end where the engine can take a snapshot. For example, an
	// engine that stores many commands as one entry of its log must never split such an entry.
	Entries(from Position, maxBytes int) (entries []Entry, through Position, err error)

	// Snapshot stores payload: the host's state after it has applied the log up to the
	// given position. Snapshot returns once the snapshot is durable. Then the engine may
	// discard older entries, and decides how many of them it keeps for slow followers.
	// Snapshot is not called concurrently. If the engine already has a newer snapshot,
	// Snapshot does nothing and returns nil.
	Snapshot(ctx context.Context, at Position, payload io.WriterTo) error

	// OpenSnapshot opens the payload of the newest durable snapshot. It may be called at
	// any time, for example to restore a machine that has crashed. Without a snapshot the
	// error is ErrNoSnapshot. Reading damaged data returns an error.
	OpenSnapshot() (at Position, payload io.ReadCloser, err error)

	// Change makes one membership change and returns when it is committed. It is refused if
	// the current Membership.ID differs from the parameter "basedOn"; 0 accepts any ID.
	// ErrNotLeader, ErrMembershipChanged and ErrChangeInProgress mean that nothing
	// happened. ErrMaybe means that the change may still take effect. See also Features.FixedMembers.
	Change(ctx context.Context, change Change, basedOn uint64) error

	// Transfer hands leadership over to the given node. For "" the engine chooses the
	// node. Transfer returns when another replica leads, or when the transfer has failed.
	// After a failure the old leader may still lead. See also Features.NoTransfer.
	Transfer(ctx context.Context, to NodeID) error

	// Status is cheap and never blocks.
	Status() Status

	// Changed returns a channel that is closed at the next important change of Status:
	// role, term, leader, membership or failure, but not positions. To miss no change,
	// get the channel before calling Status.
	Changed() <-chan struct{}

	// Features says which optional functions the engine has.
	Features() Features

	// Close stops the replica. When it has returned nil, no goroutine of the engine runs,
	// every proposal has its outcome, and Host is not called any more. If a storage call
	// hangs, Close returns soon after ctx has ended, with an error that wraps ctx's error.
	// Another call of Close then waits until everything has ended.
	//
	// After Close, Status reports RoleStopped. ReadIndex, Entries, Snapshot, OpenSnapshot, Change
	// and Transfer return ErrStopped.
	Close(ctx context.Context) error
}

// AsyncReader is an optional interface of an Engine. With it, the host needs no waiting goroutine
// for each read.
type AsyncReader interface {
	// ReadIndexAsync is like ReadIndex, but passes the answer to the given function. It calls the
	// function once. That may be before ReadIndexAsync returns, or much later if the group has no
	// quorum at first. The function must not block.
	ReadIndexAsync(done func(Position, error))
}

// FollowerReader is an optional interface of an Engine. With it, a follower serves linearizable reads
// from its own machine, and the host need not forward them to the leader.
type FollowerReader interface {
	// ReadIndexAtFollower is like AsyncReader.ReadIndexAsync, but works on any replica that follows a
	// leader, and on the leader too. The position may be one that this replica has not announced yet.
	// If the replica cannot get a position now, the error is ErrNotLeader, and the host asks the leader.
	// The leader heeds Config.IsFenced.
	ReadIndexAtFollower(done func(Position, error))
}

// SnapshotKeeper is an optional interface of an Engine that keeps more than its newest snapshot. With it,
// the export of a group reaches further back.
type SnapshotKeeper interface {
	// OpenOldestSnapshot is like OpenSnapshot, for the oldest snapshot. The log need not reach back to it.
	OpenOldestSnapshot() (at Position, payload io.ReadCloser, err error)
}

// SnapshotDropper is an optional interface of an Engine that keeps more than its newest snapshot. With it, a
// follower whose disk has no room for another snapshot can still take one, and so shorten its log.
type SnapshotDropper interface {
	// OlderSnapshotBytes returns the size of all snapshots but the newest.
	OlderSnapshotBytes() int64
	// DropOlderSnapshots deletes them, and leaves the log as it is. Their room may become free a moment later.
	DropOlderSnapshots() error
}

// Host receives the reports of an engine. The framework's applier implements it, and so
// do the hosts of package enginetest. No method blocks, and none calls the engine.
type Host interface {
	// Announce passes newly committed entries, in order. The parameter "through" is the
	// position up to which the log is committed. It increases with each call. Positions
	// between the last entry and "through" belong to entries of the engine itself. The
	// host may drop entries and read them again with Entries. The engine may reuse the
	// slice after the call, but must not modify the entries' Data.
	Announce(entries []Entry, through Position)

	// Install reports the position of the newest durable snapshot (see OpenSnapshot). The
	// engine has received this snapshot from another replica, or found it at start.
	// Announcements continue from the snapshot's position. Install may be called before New
	// returns.
	Install(at Position)

	// Resolve passes outcomes of proposals. The engine may reuse the slice after the
	// call.
	Resolve(outcomes []Outcome)
}

// Role is a replica's current role in its group.
type Role uint8

// Roles.
const (
	RoleFollower Role = iota
	RoleCandidate
	RoleLeader
	RoleLearner
	// RoleStopped: the replica has failed, and works again only after it has been closed
	// and reopened. Status.Err says why.
	RoleStopped
)

func (r Role) String() string {
	return [...]string{"follower", "candidate", "leader", "learner", "stopped"}[r]
}

// Suffrage says whether a member votes.
type Suffrage uint8

// Suffrages.
const (
	Voter Suffrage = iota
	Learner
)

func (s Suffrage) String() string { return [...]string{"voter", "learner"}[s] }

// A Member is one replica of a group.
type Member struct {
	ID       NodeID   `json:"id"`
	Suffrage Suffrage `json:"suffrage"`
}

// Membership is the set of a group's members. ID grows with every change.
type Membership struct {
	ID      uint64   `json:"id"`
	Members []Member `json:"members"`
	// Committed is false while the newest change is not committed yet.
	Committed bool `json:"committed"`
}

// Find returns the member with this id.
func (m Membership) Find(id NodeID) (Member, bool) {
	for _, x := range m.Members {
		if x.ID == id {
			return x, true
		}
	}
	return Member{}, false
}

// Voters returns the number of voting members.
func (m Membership) Voters() int {
	n := 0
	for _, x := range m.Members {
		if x.Suffrage == Voter {
			n++
		}
	}
	return n
}

// ChangeOp is a kind of membership change.
type ChangeOp uint8

// Membership changes.
const (
	AddLearner ChangeOp = iota + 1
	Promote
	Demote
	Remove
)

func (o ChangeOp) String() string {
	return [...]string{"none", "add-learner", "promote", "demote", "remove"}[o]
}

// A Change is one membership change.
type Change struct {
	Op   ChangeOp
	Node NodeID
}

// The beginnings of Status.Warning for a replica whose own log does not list it as a member.
const (
	WarningNoMembers = "this replica knows no member of the group"
	WarningNotMember = "this replica is not a member of the group"
)

// PeerProgress is a leader's knowledge of another replica.
type PeerProgress struct {
	Node NodeID `json:"node"`
	// Match is the highest position known to be stored on that replica; 0 if unknown.
	Match Position `json:"match"`
	// Contact is when the replica last answered; zero if it never has.
	Contact time.Time `json:"contact"`
	// Transferred is how many bytes have been sent of the snapshot or the batch of entries that is
	// under way; 0 if unknown. It shows progress over a slow link, while Match stands still.
	Transferred int64 `json:"-"`
}

// Status is the state of a replica and its view of the group.
type Status struct {
	Role Role
	Term Term
	// Leader is empty when unknown.
	Leader NodeID
	// Last is the position of the newest entry stored on this replica. Commit is the
	// newest position known to be committed, and First the oldest position that Entries
	// can return. Snapshot is the position of the newest durable snapshot, 0 if there is
	// none.
	Last, Commit, First, Snapshot Position
	// Unused is set if Last is 0 because the group has had no entry yet. Without it, such a replica
	// counts as one that has yet to get the log. It is for engines whose own entries take no positions.
	Unused bool
	// PerEntry is how many positions each entry takes, if that is more than one. The
	// number of entries between two positions is smaller by this factor.
	PerEntry   int
	Membership Membership
	// LeaderContact is when a follower last heard from its leader.
	LeaderContact time.Time
	// Peers is set on the leader only.
	Peers []PeerProgress
	// Handed is set on a leader to which the previous leader transferred leadership. It is
	// not set if the previous leader failed.
	Handed bool
	// Warning describes a problem of a replica that still runs, such as a disk call that
	// hangs. While there is one, the node does not count on the replica.
	Warning string
	// AwaitsRepair is set on a running replica that cannot help to elect a leader until a leader has repaired its log.
	AwaitsRepair bool
	// Err is why the replica has stopped, nil while it runs. The node closes and reopens
	// a stopped replica by itself, unless Forgot is set.
	Err error
	// Forgot is set on a stopped replica whose storage has lost votes or entries that it
	// had confirmed to other members: the disk was wiped, rolled back or copied. The node
	// does not reopen such a replica, because it could vote twice.
	Forgot bool
}

// How Status.Warning begins if the disk is the problem.
const (
	WarningDiskHangs = "a storage call has not returned"
	WarningDiskFull  = "the disk is full"
)

// WarningNoRoomForSnapshot is the whole warning of a replica that has refused a snapshot because of Config.SnapshotFits.
const WarningNoRoomForSnapshot = WarningDiskFull + ": it has no room for the snapshot that this replica needs"

// WarningNoQuorum is how Status.Warning ends if the replica lacks only its peers.
const WarningNoQuorum = "out of contact with a quorum"

// Features lists optional functions. For a function that the engine lacks, the framework
// returns ErrUnsupported. Driver.Features and Engine.Features must agree.
type Features struct {
	// MemoryMode: the engine supports durability "memory".
	MemoryMode bool
	// DiskFaults: the engine obeys Config.DiskFaults.
	DiskFaults bool
	// CopiesData: the engine copies Proposal.Data, so the host may reuse that memory once
	// the entry has been announced.
	CopiesData bool

	// A partial engine declares here what it cannot do. Nodes then refuse operations that need it,
	// and packages enginetest and clustersim skip them. Snapshots are not optional.

	// FixedMembers: an engine keeps the members of Config.Bootstrap, which are all voters. Engine.Change is never called.
	// To change a group's members, nodes start the engine again with an empty Dir and another Bootstrap.
	FixedMembers bool
	// UntrimmedLog: the engine never discards an entry, so it need not send snapshots to other replicas.
	// It still stores its own, and reports the newest to Host.Install when it starts.
	UntrimmedLog bool
	// NoTransfer: only an election changes the leader. Engine.Transfer is never called.
	// It implies FixedMembers, because a leader hands over before it is removed.
	NoTransfer bool
}

// Config configures one replica of an engine.
type Config struct {
	// Cluster is the cluster that the group belongs to.
	Cluster UUID
	Group   GroupIdentity
	Self    NodeID
	// Dir is an existing directory for this replica alone. If Dir is "", nothing is kept on
	// disk. An engine may refuse that.
	Dir string
	// FS is the file system that Dir is on; nil is the real one. Engines get both from
	// [Config.Storage]. See also Driver.SupportsFS.
	FS storage.FS
	// Bootstrap is the first membership of a new group, the same on every member. It is
	// nil for a replica that joins a group, and ignored if the replica has state already.
	Bootstrap []Member
	Streams   Streams
	Host      Host
	// Durability is "disk" or "memory"; "" means "disk". "memory" needs Features.MemoryMode.
	Durability string
	// Level is the node's feature level. If it is below the newest level that the engine
	// knows, the engine must not store or send anything that older releases cannot read.
	// 0 means the newest.
	Level int
	// CreatedLevel is the cluster's feature level when the group was created, or began its last switch of engines. It is
	// the same on all replicas and never changes for Dir, so a default on which they must agree may depend on it. 0 means 1.
	CreatedLevel int
	// OriginalLevel is like CreatedLevel, but stays when the group switches. It is for a default that an old group never gets.
	OriginalLevel int
	// ClusterLevel returns the cluster's present feature level, which may rise while the engine runs.
	// The engines on all other nodes understand the messages of that level. It does not block. If it is
	// nil, Level counts.
	ClusterLevel func() int
	// Options are the engine's own settings from the group's configuration. New returns
	// an error for an unknown key or a bad value.
	Options map[string]string
	// Heartbeat and Election are the engine's base timeouts; zero means its defaults.
	Heartbeat, Election time.Duration
	// EntryBytesMax bounds Proposal.Data. QueueBytesMax and QueueMax bound the proposals
	// that are not committed yet.
	EntryBytesMax, QueueBytesMax, QueueMax int
	// StallAfter is how long a storage call may take before the replica stops taking part
	// in the group: if a leader's disk hangs, the leader hands leadership over. Zero means
	// 2 s.
	StallAfter time.Duration
	// DiskFaults injects faults into the replica's storage; nil injects none. See also
	// Features.DiskFaults.
	DiskFaults *DiskFaults
	// Gone reports whether a source outside the group, such as gossip, counts a node as gone.
	// It is only a hint: it may make a replica start an election earlier, but never replaces
	// a vote. It is quick, and may be nil.
	Gone func(NodeID) bool
	// Withhold returns true while this replica must not send its snapshots to other
	// replicas, because its machine's state is known to be wrong. It is quick, and may be
	// nil.
	Withhold func() bool
	// IsFenced returns true while this node must acknowledge nothing, for example because the group was recovered without it.
	// A FollowerReader that leads then gives followers no position. ReadIndex is not affected. It is quick, may call
	// Engine.Status, and may be nil.
	IsFenced func() bool
	// ShortOfMemory and ShortOfDisk return true while the node is short of these. The engine should
	// then keep as little as it can, in its caches and of the entries before its snapshots. ShortOfDisk
	// is also true while another replica has no room for those entries, or they hold on to too many deployed programs.
	// They are quick, and may be nil.
	ShortOfMemory, ShortOfDisk func() bool
	// Retain may be asked during Snapshot by an engine that can keep more than two snapshots. It gets them all, oldest
	// first, and the last is the new one. It returns the indexes of those to keep, with their log, besides the two newest.
	// It is quick, and nil if the operator has chosen the interval of snapshots.
	Retain func([]StoredSnapshot) []int
	// MayGrow is to be asked before the log takes more disk space, with its present size and the bytes that
	// it wants. While the answer is no, the engine should act as on a full disk, and ask again about once
	// a second. Snapshots need no permission. It may call Status and wait for the disk, and may be nil.
	MayGrow func(size, more int64) bool
	// SnapshotFits is to be asked before this replica receives a snapshot, with Self and the bytes that it has yet
	// to store. If the answer is no, the engine should store nothing of it, and report WarningNoRoomForSnapshot until
	// it takes another or needs none. An engine that sends snapshots unasked also asks for their receiver.
	// It is quick, and may be nil.
	SnapshotFits func(receiver NodeID, bytes int64) bool
	Logger       *slog.Logger
	// LogSynced is called after each write that made log entries durable, with the time
	// that the write took. It is quick, and may be nil.
	LogSynced func(took time.Duration)
	// Trace gets the steps of the protocol, for diagrams. It is quick, safe for concurrent use, and does
	// not call the engine. It is nil in production, where tracing must cost nothing. An engine may ignore it.
	Trace func(TraceEvent)
	// Metrics may be nil.
	Metrics prometheus.Registerer

	shared sharedLog
}

// Storage returns the file system and the directory in which the replica keeps its files.
// If Dir is "", each call returns an empty directory on a new file system in memory.
func (c *Config) Storage() (storage.FS, string) {
	switch {
	case c.Dir == "":
		return memfs.New(), "."
	case c.FS == nil:
		return storage.OS, c.Dir
	}
	return c.FS, c.Dir
}

// SnapshotBytesPerSec is the default speed limit for writing snapshots. It is low enough
// to hardly delay commands on a small machine.
const SnapshotBytesPerSec = 64 << 20
