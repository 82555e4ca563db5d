package service

import (
	"context"
	"io"
	"time"
)

// Service is what a node offers to package server, which serves clients over the network. Only framework.Node
// implements it, and any release may add or change methods.
//
// Every method may be called on any node. A request that only the group's leader can execute is forwarded to the
// leader once, over the peer service, even if this node does not host the group. With NoForward the node returns
// ErrNotLeader with the leader's client address instead. All errors are *engine.Error.
type Service interface {
	// # Commands and queries
	//
	// Propose executes a command, and returns its result.
	Propose(ctx context.Context, group string, c Command) (Receipt, error)
	// ProposeAsync proposes many commands at once, for streams. It calls the given function
	// once for each command, from any goroutine, with the command's index in cs. The
	// function must not block. If ctx ends first, the function gets an error for each
	// command that has no result yet.
	ProposeAsync(ctx context.Context, group string, cs []Command, done func(i int, r Receipt, err error))
	// Query reads the state machine.
	Query(ctx context.Context, group string, q ReadQuery) (Answer, error)
	// QueryAsync runs many queries at once, for streams. It calls the given function once for
	// each query, from any goroutine, with the query's index. The function must not block. If ctx
	// ends first, the function gets an error for each query that has no answer yet.
	QueryAsync(ctx context.Context, group string, queries []ReadQuery, done func(i int, a Answer, err error))
	// HonorsKeys reports whether this node knows that every node of the cluster honors Command.Key, which then stays so.
	HonorsKeys() bool
	// CheckKeys asks the cluster unless HonorsKeys is true. It returns nil, ErrUnsupported, or another error without an answer.
	CheckKeys(ctx context.Context) error

	// # Sessions and calls
	//
	// A call is a command that the machine answers later.
	//
	// OpenSession may be repeated with the same id.
	OpenSession(ctx context.Context, group string, id SessionID, o SessionOptions) error
	// CloseSession removes a session. For another owner's session the error is ErrDenied.
	CloseSession(ctx context.Context, group string, id SessionID, owner Owner) error
	// KeepAlive starts a session's timeout anew. If it returns nil, the session does not time out until
	// SessionOptions.Timeout after KeepAlive was called. If the session has ended, or belongs to another
	// owner, the error is ErrSessionExpired. It writes nothing to the log.
	KeepAlive(ctx context.Context, group string, id SessionID, owner Owner) error
	// AwaitCalls waits until some of the calls have ended, and returns those, or as many as fit into
	// CallEndsBytes. If ctx ends first, it returns none, and no error. It works on any node, and may be
	// repeated. The errors are those of WaitAfter.
	AwaitCalls(ctx context.Context, group string, c Calls) ([]CallEnd, error)
	// GiveUp tells the machine that nobody waits for one call, and returns how that call has ended: it
	// may have been answered before. It may be repeated.
	GiveUp(ctx context.Context, group string, c Calls) (CallEnd, error)

	// # Following a group
	//
	// After a restore or a recovery, and in a new group of the same name, a number means another command. So the first
	// two methods take a Token, whose zero history stands for the present one.
	//
	// TailFrom passes the committed commands to the given function, in order. It begins with the command from.Number;
	// 0 means the next command. It ends when ctx ends or the function returns an error. If the log no longer has that
	// command, the error is ErrCompacted, and its Index is the oldest number that the log has. For a subscriber that is
	// too slow, the error is ErrBusy, and its Index is the first number that the subscriber did not receive. TailFrom
	// also ends with the errors of WaitAfter.
	TailFrom(ctx context.Context, group string, from Token, each func(TailEntry) error) error
	// WaitAfter waits until this node has applied a command with a higher number than the given one, or until ctx ends.
	// In both cases it returns the state reached, without an error. The errors say that no such command will come: the
	// history has ended (ErrOtherHistory), the group was destroyed (ErrNoSuchGroup), or this node has had no leader
	// (ErrNoQuorum) or no machine (ErrMachineDown) for some seconds.
	WaitAfter(ctx context.Context, group string, after Token) (Token, error)
	// NextEvents waits for events of the group's machine, and returns the first of them, in order. Call it
	// again with the page's Position, on any node. A waiting call costs nothing until an event matches.
	//
	// The page is empty, without an error, if the query has no position, if ctx has ended, or if the
	// position has become old and should be replaced. The errors are those of WaitAfter, ErrCompacted if
	// events after the position are no longer kept, and ErrUnsupported if the machine has no events.
	NextEvents(ctx context.Context, group string, q EventQuery) (EventPage, error)

	// # Durable consumers
	//
	// From its creation, a consumer gets every matching event of its group, in order and at least once. The group's
	// leader answers. Besides the errors of a read or a command, the methods return ErrNoSuchConsumer, and
	// ErrUnsupported below feature level 8.
	//
	// ListConsumers returns the group's consumers, sorted by name.
	ListConsumers(ctx context.Context, group string) ([]ConsumerStatus, error)
	// ChangeConsumer makes a change through the group's log. Each may be repeated, but a repeated ConsumerDelete gets
	// ErrNoSuchConsumer.
	ChangeConsumer(ctx context.Context, group string, c ConsumerChange) error
	// SkipEvents makes a ConsumerSkip, and returns how many events it has dropped. That leaves out those of an earlier
	// attempt whose response was lost.
	SkipEvents(ctx context.Context, group, consumer string, through EventID) (dropped int, err error)
	// FetchEvents makes the caller the consumer's active process if no other is, and returns the next events. It
	// acknowledges nothing, and may be repeated. A batch that begins with the same event as the one before has half
	// as many events, and batches grow again after it. Further errors, of which the last two have Error.LastEvent:
	//   - ErrConsumerReplaced: Fetch.Turn has ended.
	//   - ErrConsumerRewound: a restore, revert or recovery has stopped the consumer, or has undone Fetch.After.
	//   - ErrCompacted: events after Fetch.After were acknowledged already, so the caller's store has lost them. Or a
	//     corrected restore has stopped the consumer, and has brought back acknowledged events that the store has undone.
	FetchEvents(ctx context.Context, group string, f Fetch) (Delivery, error)

	// # Status and health
	//
	// Groups lists the groups of the catalogue.
	Groups(ctx context.Context) ([]GroupInfo, error)
	// GroupStatus describes a group and each of its replicas.
	GroupStatus(ctx context.Context, group string) (GroupStatus, error)
	// LocalStatus describes only this node's replica. It is cheap and never forwarded.
	LocalStatus(group string) (ReplicaStatus, error)
	// Nodes lists the nodes of the cluster.
	Nodes(ctx context.Context) ([]NodeInfo, error)
	// Self describes this node.
	Self() NodeInfo
	// ClusterHealth asks every node once. It needs no quorum.
	ClusterHealth(ctx context.Context) (ClusterHealth, error)
	// Unready returns the reasons why this node answers a question with no; none for yes.
	Unready(ctx context.Context, q Question) []string
	// HasCatalogue reports whether the node has any state of the catalogue, however old.
	HasCatalogue() bool
	// Incarnation is 0 until the first failover or forced recovery of the system group that this node knows of, and
	// rises with each. It does not block.
	Incarnation() uint32

	// # Looking into a machine
	//
	// State and Activity work for a halted group too. A replica collects nothing until somebody asks, and stops soon
	// afterwards.
	//
	// State returns a part of the machine's state. All callers share the leader's capture, so it may be old. The error is
	// ErrUnsupported if the machine's snapshots cannot be read, and ErrInvalid if the state has no such path.
	State(ctx context.Context, group string, q StateQuery) (State, error)
	// Activity returns what the machine of this node's replica has done lately, or without one the leader's. So
	// a caller misses nothing when a crash moves the leadership.
	Activity(ctx context.Context, group string, q ActivityQuery) (Activity, error)
	// Select runs a statement that only reads on the leader's machine. It ends with ctx, or after
	// SelectTimeMax. The error is ErrUnsupported if the machine is no database, and ErrInvalid if the statement fails or takes too long.
	Select(ctx context.Context, group string, q SelectQuery) (Selection, error)

	// # Groups and their settings
	//
	// CreateGroup creates an empty group.
	CreateGroup(ctx context.Context, spec GroupSpec) (GroupInfo, error)
	// DestroyGroup removes the group and its data on all nodes. As a confirmation, the
	// argument "confirm" must repeat the group's name.
	DestroyGroup(ctx context.Context, group, confirm string) error
	// SetLimits changes the limits that are not zero, as far as Limits.CheckChange allows. When it returns nil, all later
	// commands are executed with them.
	SetLimits(ctx context.Context, group string, change Limits) error
	// CommandBytes returns a group's Limits.CommandBytes, or 0 if this node does not know the group.
	CommandBytes(group string) int
	// ResultBytes is the same for Limits.ResultBytes.
	ResultBytes(group string) int
	// SetQuota changes GroupSpec.Quota; 0 removes the quota. When it returns nil, all later commands
	// are executed with the new quota. It may be below the size of the state, which can then only shrink.
	SetQuota(ctx context.Context, group string, bytes int64) error
	// SetOnCrash changes GroupSpec.OnCrash. It returns nil when the group's replicas that can be reached follow the new
	// value. It does not end a halt.
	SetOnCrash(ctx context.Context, group string, do OnCrash) error
	// SwitchEngine moves a running group to another engine, or to other settings of its engine. The
	// cluster carries the switch out by itself. The same request may be repeated. If something stands in
	// the way, nothing is changed, and the error says what; a dry run lists it in the report instead.
	SwitchEngine(ctx context.Context, group string, r SwitchRequest) (SwitchReport, error)

	// # Programs and their versions
	//
	// A program travels as a bundle of package programs, and belongs to one name of a group, which need not exist yet.
	// CopyProgram and CreateGroupFrom hand one group's program to another, so the caller must have checked the rights
	// to both. The program keeps its signature, which each node checks again.
	//
	// PutProgram gives a program to the group's nodes, and then lists it in the catalogue. CreateGroup, Upgrade and
	// Resolve take its name from then on. It changes no group, and may be repeated, also with another signature.
	// "by" names the sender in the list. The report has Machine and Key also after most errors.
	PutProgram(ctx context.Context, group, by string, bundle io.Reader) (ProgramReport, error)
	// GetProgram writes a bundle. The caller must check it.
	GetProgram(ctx context.Context, group, machine string, w io.Writer) error
	// Programs lists a group's programs.
	Programs(ctx context.Context, group string) (Programs, error)
	// CopyProgram is PutProgram for a program of the group "source".
	CopyProgram(ctx context.Context, group, by, source, machine string) (ProgramReport, error)
	// CreateGroupFrom creates an empty group with the machine that the group "source" runs. The spec names no machine,
	// and the settings that it leaves out are the source's, except its nodes.
	//
	// It may be repeated, also after either group was upgraded: a group of that name is returned as if just created,
	// if it runs any build of the same program and has the settings that the spec gives.
	CreateGroupFrom(ctx context.Context, spec GroupSpec, by, source string) (GroupInfo, error)
	// Upgrade changes a group's machine to another version without stopping the group.
	// Every replica that can be reached tries the new version first; these must include a
	// majority of the voters. Then either all replicas switch at the same position of the
	// log, or none does (CodeNotUpgraded). Upgrade can be repeated.
	Upgrade(ctx context.Context, group, machine string, o UpgradeOptions) (UpgradeReport, error)
	// RefusesDowngrades reports whether every leader refuses a lower version, at least if it is asked to. Once true, it
	// stays so.
	RefusesDowngrades() bool
	// Revert returns a group to the machine and the state from before its last upgrade, which discards all commands
	// since. Otherwise it is like a restore. It returns ErrConflict if no member has that state.
	Revert(ctx context.Context, group string, o RevertOptions) (RevertReport, error)

	// # Snapshots, backups and exports
	//
	// TakeSnapshot makes this node's replica take a snapshot now.
	TakeSnapshot(ctx context.Context, group string) (SnapshotReport, error)
	// Backup writes an archive of the group's state to w.
	Backup(ctx context.Context, group string, w io.Writer) (SnapshotReport, error)
	// BackupHere writes an archive of the state of this node's replica. It needs no
	// quorum, so acknowledged commands may be missing. Use it for a group that has lost
	// its quorum.
	BackupHere(ctx context.Context, group string, w io.Writer) (SnapshotReport, error)
	// Restore replaces the group's state by the archive's. For the system group it only adds what the cluster lacks:
	// see CatalogueReport.
	Restore(ctx context.Context, group string, r io.Reader, o RestoreOptions) (SnapshotReport, error)
	// Export writes the oldest state that the group's leader still has, and the log since. That includes
	// every command that was answered before the call. It needs no machine, so it works for a halted group.
	Export(ctx context.Context, group string, w io.Writer) (SnapshotReport, error)
	// Play runs an export on machines of this node, and writes a backup of the state at which it stops. That has a
	// PlayReport. No group changes, and the named one need not exist: it only says whose deployed programs may run.
	// All errors mean "did not happen".
	Play(ctx context.Context, group string, export io.Reader, until Until, backup io.Writer) error

	// # Checks and repairs
	//
	// Checksum hashes the machine's state on this node's replica, as of the last command
	// that the replica applied.
	Checksum(ctx context.Context, group string) (Checksum, error)
	// CheckStates has a group's replicas compare their states and check their files now, and waits for the verdict. That
	// has the same effects as one of the checks that the group makes by itself. The error is ErrUnsupported if the
	// machine cannot be checked.
	CheckStates(ctx context.Context, group string) (StateReport, error)
	// Accept ends the problems that a group's replicas report in MachineStatus.Replay. If replays have differed,
	// the leader's present state becomes the group's, and the other replicas are rebuilt from it. That is refused
	// with ErrConflict while a voter still serves the former state. If Accept is interrupted, replicas may stay
	// quarantined until Rebuild.
	Accept(ctx context.Context, group string) error
	// Rebuild replaces the state of a node's replica by the leader's state and ends the
	// replica's quarantine. If Rebuild is interrupted, the quarantine remains, and Rebuild
	// can be repeated.
	Rebuild(ctx context.Context, group, node string) error
	// Resolve carries out a decision about the command at which the group's machine is
	// halted (MachineStatus.Halted). For an upgrade, every reachable replica first
	// tries the new machine. If one of them fails, nothing is changed.
	// The argument "dropFields" is as in UpgradeOptions.
	Resolve(ctx context.Context, group string, r Resolution, dropFields ...string) error
	// Shrink has a node's replica build its machine's files anew from a snapshot, which frees the room of deleted data.
	// The machine runs meanwhile, and then restarts; a leader hands over just before. The state stays the same, so after any
	// error the call may be repeated.
	//
	// The error is ErrUnsupported for a machine that is not durable. It is ErrConflict if the replica's state is in doubt,
	// or if it leads and none of the other voters can take over.
	Shrink(ctx context.Context, group, node string) (ShrinkReport, error)
	// Purge removes from the nodes what the group's state machine has deleted. A dry run only reports. After ErrMaybe
	// the purge is incomplete, and has to be repeated. After any other error nothing was deleted.
	Purge(ctx context.Context, group string, dryRun bool) (PurgeReport, error)

	// # Members and their places
	//
	// A node is given by its name or id.
	//
	// ChangeMembership makes one step of a membership change.
	ChangeMembership(ctx context.Context, group string, r ChangeRequest) error
	// Replace moves a group's replica from one node to another.
	Replace(ctx context.Context, group, oldNode, newNode string, force bool) error
	// Transfer makes another member the leader.
	Transfer(ctx context.Context, group, toNode string) error
	// PlaceLeader says where a group's leader should be. As soon as a member in that place
	// is ready, it becomes the leader. Until then, any other member may lead.
	PlaceLeader(ctx context.Context, group string, at LeaderPlace) error
	// Rebalance makes the next few moves, each of another group, and returns when they have ended.
	// Repeat the call until Done is set. It may be interrupted at any time. A dry run changes
	// nothing, and reports all moves.
	Rebalance(ctx context.Context, dryRun bool) (RebalanceReport, error)
	// SetAutoMoves says whether the cluster makes by itself the moves that let a group survive more.
	SetAutoMoves(ctx context.Context, on bool) error
	// SetTied says whether a group is left out of those moves, and of Rebalance.
	SetTied(ctx context.Context, group string, tied bool) error

	// # Draining, terminating and upgrading nodes
	//
	// DrainNode takes one step: it moves one replica from the node to another, or makes
	// the node leave the cluster if it has no replicas left. Repeat the call until Done is
	// set. The call may be interrupted at any time. The node may be dead.
	DrainNode(ctx context.Context, r DrainRequest) (DrainReport, error)
	// ReserveTermination returns the reasons why the server of a node, given by name or id, must not be terminated now. If
	// there are none, no other server is approved for the given time. Repeating the call checks again, and extends that time.
	ReserveTermination(ctx context.Context, node string, d time.Duration) (obstacles []string, err error)
	// ReleaseTermination ends a node's reservation, if it has one.
	ReleaseTermination(ctx context.Context, node string) error
	// ReleaseStatus describes how far the upgrade of the nodes is.
	ReleaseStatus(ctx context.Context) (ReleaseStatus, error)
	// FinishUpgrade raises the cluster's feature level. Afterwards no node can go back to
	// the previous release. The call is only needed if a node is configured with ManualUpgrade.
	FinishUpgrade(ctx context.Context) error

	// # Sites
	//
	// SetStandby says which zones are the standby; none for no standby. It returns when the catalogue has that. The
	// cluster then moves their votes to the other zones, and gives every group learners there. So naming the zones that
	// vote now exchanges the two sides. It refuses if tied groups would keep votes there, unless keepTied is true. It also
	// refuses a zone that is out, while one of its nodes does not answer.
	SetStandby(ctx context.Context, zones []string, keepTied bool) error
	// TakeOver recovers all groups on this node's side, and marks the other side as out. A repeat, on any node of this
	// side, finishes the same take-over. Without acceptLoss it changes nothing, and reports what it would do.
	TakeOver(ctx context.Context, acceptLoss bool) (TakeOverReport, error)
	// SetLeaderZones says where the leaders of the groups without a LeaderPlace should be, the best zone first.
	SetLeaderZones(ctx context.Context, zones []string) error

	// # Access rules
	//
	// They say which tokens and client certificates may do what. Package server applies them.
	//
	// AccessRules returns the rules that this node knows, and a channel that is closed
	// when they change. The list must not be changed.
	AccessRules() (list []Grant, changed <-chan struct{})
	// KnowsAccessRules reports whether AccessRules returns those of the cluster. It is false until the node has the
	// catalogue, and after a restart until it has the changes that it missed.
	KnowsAccessRules() bool
	// SetAccess adds a grant, or changes an existing one: its rules if g has any, and its rate
	// limit if g has one. It is idempotent.
	SetAccess(ctx context.Context, g Grant) error
	// RemoveAccess removes a grant. It returns when the grant no longer applies on this
	// node.
	RemoveAccess(ctx context.Context, name string) error
}
