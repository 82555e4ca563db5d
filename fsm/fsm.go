// Package fsm defines the contract of a replicated state machine. Package fsmtest tests
// a machine against it. Most authors start with package fsm/typed, which implements it.
//
// Every replica gives its machine the same commands in the same order. The machine must
// reach the same state and return the same results on each replica. So it must not read
// the clock, use random numbers, depend on the order of a map, or read anything from
// outside. Each [Entry] supplies a replicated time instead, and a [Generator] identifiers and
// random numbers.
//
// The package contains no engine, opens no connections and starts no processes. The same
// machine runs inside the host, or in its own process behind plugins/sdk. Read fsm.go first,
// then base.go (optional methods) and typed.go (commands as Go types). timers.go, output.go and
// calls.go are for machines that act without a command, or tell their clients something later.
package fsm

import (
	"context"
	"errors"
	"io"
	"time"
)

// A Machine is one replica's copy of a user's state. One host calls it. Open is the
// first call and Close the last one. Apply, Snapshot, Restore and Digest never run at
// the same time, but Query may run during Apply and Snapshot.
//
// An error from Apply, Restore or Snapshot means that the machine is lost, except for
// [ErrUnsupported] and [ErrUnsavable] from Snapshot. The host closes a lost machine, makes a
// new one with its [Factory], restores the newest snapshot and replays the later commands. To
// reject a command, return a [Result] with Err set instead.
type Machine interface {
	// Open prepares the machine and describes it. A durable machine keeps its data in
	// [Dir] and returns the newest Batch.Host bytes that it has stored. The host resumes the
	// replay after that batch.
	Open(ctx context.Context) (Opened, error)

	// Apply executes b.Entries in order and writes one result for each into results.
	// The effects may depend only on the machine's state and on b.
	//
	// b.Entries and their Data belong to the host. Copy whatever must outlive the call.
	// The host reads results[i].Value until the next Apply returns, or longer, and
	// never writes to it. So Value may share memory with the machine's state if that
	// memory never changes.
	//
	// A batch without entries is a tick: the group's time has advanced to b.Time. Only
	// machines with Capabilities.Ticks get ticks, and those with Capabilities.Callers get the
	// ones with b.Notices. results then has one element, and the host reads only its Due and Out.
	Apply(ctx context.Context, b Batch, results []Result) error

	// Query reads the state and changes nothing. Many goroutines call it, also during
	// Apply and Snapshot. It must never see a half-executed command, but it may see the
	// state between two commands of a batch. The caller may keep the answer and must
	// not modify it.
	Query(ctx context.Context, q Query) ([]byte, error)

	// Snapshot captures the current state and returns at once. It is never called during
	// Apply. Later Apply calls run while the host writes the snapshot out. They must not
	// change the snapshot: copy the state, or use copy-on-write.
	Snapshot(ctx context.Context) (Snapshot, error)

	// Restore replaces the whole state with the snapshot in r. Another process, another
	// computer or an older version of the machine may have written that snapshot. Restore
	// must read r until r returns io.EOF: without io.EOF, the snapshot may be incomplete.
	// Restore need not check the data: instead of damaged data, r returns an error. After an
	// error of Restore, the host does not use the machine again.
	Restore(ctx context.Context, info SnapshotInfo, r io.Reader) error

	// Digest returns a hash of the state. Equal states must give equal hashes on every
	// replica. Digest is called only with Capabilities.Digest set, and never during Apply.
	// It must be cheap: let Apply keep the hash up to date.
	Digest(ctx context.Context) ([]byte, error)

	// Close releases everything. No call follows it. A Query, a hanging Apply or a
	// Snapshot's WriteTo may still be running.
	Close() error
}

// A Factory makes a new, empty machine that shares no state with any other. The host calls it at the start, after a machine is lost,
// and for spares beside the live one, as to try a backup or an upgrade. One replica's calls never overlap. The host closes the machines.
type Factory func(ctx context.Context) (Machine, error)

// Opened describes a machine. A plugin sends every field to the host except Lost and
// Process.
type Opened struct {
	// Name and Version identify the machine and the format of its commands and
	// snapshots. Every snapshot records both. A machine never gets a snapshot written
	// under another Name.
	Name, Version string

	Capabilities Capabilities

	// Host is for machines with Capabilities.Durable: the Batch.Host bytes stored with
	// the newest batch, nil if no batch is stored.
	Host []byte

	// Waiting is for machines with Capabilities.Waiting. It has the Entry.Index of each command whose result
	// was [Later], and that was neither answered nor ended by a notice, in the state that Host belongs to.
	// They are ascending.
	Waiting []uint64 `json:"-"`

	// Size, if set, returns the size of the state in bytes, and promises that the machine enforces
	// Entry.Quota (see [Entry.CheckQuota]). The machine decides what it counts, but equal states
	// must have equal sizes, so it cannot measure its memory or its files. The host calls Size after
	// each batch, and never during Apply or Restore. It must be cheap.
	Size func() int64 `json:"-"`

	// SnapshotCopies is how much further memory a Snapshot or Restore takes, in multiples of the state's own: 1 with
	// [SnapshotJSON], and 0 for a machine that streams its state. If the machine is a plugin, its node keeps that
	// much free, and rejects commands rather than let the state outgrow its snapshots.
	SnapshotCopies int `json:"-"`

	// FailingTimers is for machines that try a timer again after it has failed. The host calls it after each batch, and
	// never during Apply or Restore. It must be cheap.
	FailingTimers func() FailingTimers `json:"-"`

	// NoticeFailure is for machines that continue after a notice's handler has failed. It describes such a failure in the
	// last batch for an operator, or returns "". The host calls it like FailingTimers.
	NoticeFailure func() string `json:"-"`

	// Commands and Queries, if set, generate examples of what clients send. The tests of
	// fsmtest and 'diarchy plugin verify' run these examples. Without examples the tests can
	// only try random bytes. A node calls them for the form on its page, on an empty machine of their own.
	Commands, Queries Examples `json:"-"`

	// Next, if set, is like Commands, but reads the state, and makes commands that suit it: a report on a
	// job that is running. With them a test gets further. Equal states and seeds must give equal
	// commands. It is never called during Apply or Restore.
	Next Examples `json:"-"`

	// Invariant, if set, says what must always hold.
	Invariant Invariant `json:"-"`

	// Select is set by machines with Capabilities.SQL.
	Select Select `json:"-"`

	// CheckFile, if set, looks for damage in a durable machine's files.
	CheckFile CheckFile `json:"-"`

	// TakeOver, if set, lets an upgrade pass the machine's files on. It needs Capabilities.Durable.
	TakeOver TakeOver `json:"-"`

	// Lost is closed when the machine is lost between two calls, because its process
	// ended. It is nil for a machine within the host's process. Only the host sets it.
	Lost <-chan struct{} `json:"-"`

	// Process is the machine's own process, nil for a machine within the host's
	// process. Only the host sets it.
	Process *Process `json:"-"`
}

// A Process describes the process in which a plugin runs.
type Process struct {
	PID int
	// SHA256 is the program's checksum, in hex.
	SHA256  string
	Started time.Time
	// FilesSHA256 is a checksum of the other files in the plugin's configuration, or "" if it has none.
	FilesSHA256 string
	// Interpreter is what runs the program, such as "CPython 3.11.2", or "" if the plugin does not say.
	Interpreter string
	// Limits describes the limits that the process runs under. When they change, a halted replica retries its command.
	Limits string
}

// Capabilities lists the optional features of a machine; the zero value has none. Query,
// Snapshot and Restore are optional too, but need no flag: a machine without them returns
// [ErrUnsupported] (see [Base]).
type Capabilities struct {
	// Digest: the Digest method works.
	Digest bool
	// Durable: the machine keeps its state on disk. Each Apply stores its effects and
	// Batch.Host in one transaction, and Open returns the newest Batch.Host.
	Durable bool
	// Ticks: the state can change at a set time, without a command; see Result.Due and [Timers].
	Ticks bool
	// LateTimers: the machine has Ticks, and heeds Batch.Late.
	LateTimers bool
	// QueriesIgnoreTime: queries need no recent Query.Time, because they do not look at it, or because
	// whatever expires has a tick. Without it, a linearizable read of an idle group first commits a newer time.
	QueriesIgnoreTime bool
	// Events: results may have an [Event] in Out.
	Events bool
	// Callers: the machine gets Entry.Caller and Batch.Notices, and may answer commands [Later].
	Callers bool
	// Waiting: the machine is Durable, has Callers, and reports Opened.Waiting. Its calls then outlive restarts.
	Waiting bool
	// SQL: the state is a SQLite database. The machine has Opened.Select, heeds [WantsPages], and restores both
	// kinds of its snapshots.
	SQL bool
	// KeepsValues: the machine has SQL, and an upgrade to it is refused if its migrations lose values that the operator
	// has not named. Without it, the host only warns.
	KeepsValues bool
	// CanonicalSnapshots: replicas that run the same program and interpreter, and have executed the same commands, write
	// the same bytes in a snapshot. That holds however the commands were divided into batches, and whichever of the
	// replicas were restored on the way. The host then compares hashes of snapshots, and may quarantine a replica
	// whose hash differs. So leave it unset in doubt. It says nothing about pages, or about a [Handover].
	CanonicalSnapshots bool
	// Fingerprints is for a machine without CanonicalSnapshots. It heeds [WantsFingerprint], and makes the same
	// promise for its fingerprints.
	Fingerprints bool
	// TypedCalls: each command and query is a JSON object {"NAME": ARGUMENTS}, whose NAME alone selects what is executed.
	// Access rules can then allow single commands and queries. A wrapper that interprets requests itself must clear it.
	TypedCalls bool
	// BatchedNotices: the machine has Callers, and asks for several notices in one tick, which makes short sessions cheaper.
	// They then have the same time, and so the same Entry.ID and Entry.Rand, and a skip of the tick drops them all.
	// It is only a hint: every machine must handle all of Batch.Notices.
	BatchedNotices bool
	// RejectionsChangeState: a rejected command may change the state on purpose, as to count failed logins. Without it,
	// 'diarchy plugin verify' takes such a change for a bug. A node ignores it.
	RejectionsChangeState bool
	// Seeded: the machine derives its identifiers and random numbers from Batch.Seed, as [Typed] does. A group gets a seed
	// when it is created with such a machine, or upgraded to one. A replica whose machine then lacks it stops executing.
	Seeded bool
}

// A Batch is a sequence of consecutive committed commands, in log order.
type Batch struct {
	// Entries are the commands, oldest first.
	Entries []Entry
	// Time is the group's time after the batch, in Unix nanoseconds. It is equal on all
	// replicas and never decreases, with the same exception as Entry.Time.
	Time int64
	// Host is at most [HostBytesMax] bytes, opaque to the machine. A durable machine stores a
	// copy of Host in the same transaction as the effects of this batch. Other machines
	// ignore Host.
	Host []byte
	// Notices are set only in a tick. Its Time is then later than that of every earlier batch.
	Notices []Notice
	// Late is set only for machines with Capabilities.LateTimers.
	Late Late
	// Seed is set only for machines with Capabilities.Seeded, in a group that has one. It is equal on all replicas.
	Seed Seed
}

// HostBytesMax is the largest size of Batch.Host.
const HostBytesMax = 4096

// An Entry is one command.
type Entry struct {
	// Index numbers the group's commands 1, 2, 3, … and is equal on all replicas. It
	// jumps forward after a backup is restored or the group is recovered, and stays below 2^53.
	Index uint64
	// Time is when the leader received the command, in Unix nanoseconds. It is equal on
	// all replicas and never decreases, except that the restore of a backup corrects a time that is far
	// in the future. Machines use this time and Batch.Time, never a clock.
	Time int64
	// Data is the command as the client sent it.
	Data []byte
	// Quota is the group's limit on the size of the state, in bytes; 0 for none. It is equal on all
	// replicas. Only machines with Opened.Size heed it.
	Quota int64
	// Caller is who sent the command. It is set only for machines with Capabilities.Callers.
	Caller Caller
}

// A Result is the outcome of one command. Value, Err and Out must be equal on all replicas.
type Result struct {
	// Value is the answer. nil and empty mean the same.
	Value []byte
	// Err, if not empty, is an application error: the machine executed the command and
	// rejected it. The machine itself is healthy. Value may be set too. [Later] is no
	// rejection, but says that the answer comes later.
	Err string
	// Due is the next time, in Unix nanoseconds, at which the state must change without a
	// command; 0 for never. The host sends a tick once the group's time reaches it. The host
	// reads Due only from the last result of a batch, and only with Capabilities.Ticks set.
	// Due is not part of the answer.
	Due int64
	// Out has events, and answers to earlier commands, in their order. It counts even if Err is set.
	Out []Output
}

// A Query is one read.
type Query struct {
	// Data is the query as the client sent it.
	Data []byte
	// Index and Time are the group's command number and time when the query was admitted. The
	// machine has applied the command numbered Index, and perhaps later ones. Compare
	// deadlines with Time. It is always a committed time. For a linearizable read it is at most a
	// second old, unless the group can store nothing, or the machine has Capabilities.QueriesIgnoreTime.
	Index uint64
	Time  int64
}

// Limited is for machines that derive limits on their values from the group's limits.
// SetLimits is called once, before Open, with the same numbers on every replica.
type Limited interface {
	SetLimits(commandBytes, resultBytes int)
}

// Brief is for machines that know which of their commands have short results. The results of a call
// of Apply are in memory at once, so a call usually gets at most 32 commands, or 512 if the machine is
// durable. Commands with short results do not count, so a call can get thousands.
type Brief interface {
	// MayAnswerMuch returns false only if the command's result has at most a few kilobytes, whatever
	// the state is. It gets any bytes that a client sends. It must not read the state, and must be cheap.
	MayAnswerMuch(command []byte) bool
}

// A Snapshot is a captured state. WriteTo is called at most once, by one goroutine,
// while Apply and Query may run. Equal states should write equal bytes. Release frees
// the captured state and is called exactly once, even if WriteTo was never called.
type Snapshot interface {
	io.WriterTo
	Release()
}

// SnapshotInfo describes a snapshot that Restore reads.
type SnapshotInfo struct {
	// Index and Time are the group's command number and time. They are at least those of the last
	// command in the snapshot, and the next command has a higher Index.
	Index uint64
	Time  int64
	// Name and Version identify the machine that wrote the snapshot.
	Name, Version string
	// Size is the number of bytes in the snapshot, -1 if unknown.
	Size int64
	// Host is for machines with Capabilities.Durable. After the restore, Open must return
	// these bytes until the next Apply replaces them.
	Host []byte
}

var (
	// ErrLost marks errors that make a machine unusable: its process ended, it broke
	// the protocol, or Apply returned an error.
	ErrLost = errors.New("fsm: machine lost")

	// ErrHung accompanies ErrLost when the host ended the machine because a call timed
	// out.
	ErrHung = errors.New("fsm: machine hung")

	// ErrDetached accompanies ErrLost when a plugin under a debugger has ended. People end those at
	// breakpoints, so the host does not blame the command.
	ErrDetached = errors.New("fsm: the attached plugin has ended")

	// ErrUnsavable marks an error of Snapshot that has left the machine unharmed, such as a value
	// that the format lacks. The machine is not lost, and the host tries again later.
	ErrUnsavable = errors.New("the state cannot be saved")

	// ErrUnsupported is returned by an optional method that the machine does not have.
	// The machine is not lost.
	ErrUnsupported = errors.New("fsm: not supported by this machine")
)
