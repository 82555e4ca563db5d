package engine

import (
	"context"

	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/sharedlog"
)

// Driver is one kind of engine. Programs register drivers by name.
type Driver struct {
	New func(ctx context.Context, c Config) (Engine, error)
	// Check validates options and durability before anything starts.
	Check func(durability string, options map[string]string) error
	// CheckConfig returns an error if New would refuse the combination of Durability,
	// Options, EntryBytesMax, Heartbeat and Election. It also returns an error if nodes of
	// an earlier release would refuse the combination, as long as Level shows that the cluster may
	// have such nodes. It reads no other fields, and may be nil.
	CheckConfig func(c Config) error
	// Recover rewrites the membership of a stopped replica after its group has lost its
	// quorum for ever. It reads only Cluster, Group, Self, Dir, FS, Durability, Options,
	// EntryBytesMax and Logger of c. It removes whatever would keep the replica from
	// starting. If several survivors are recovered with the same members, the group must
	// continue with the most complete of their logs.
	//
	// The framework calls Recover on a copy of the replica's directory, also for a dry run.
	// It keeps the original, and makes the copy durable. So Recover need not survive a crash.
	Recover  func(ctx context.Context, c Config, members []Member) (RecoverReport, error)
	Features Features
	// SupportsFS reports whether a replica with these options keeps all its files on Config.FS.
	// Only then can package enginetest cut its power, and so test its durability. nil means no.
	SupportsFS func(options map[string]string) bool
	// ApplyBacklog is needed by an engine that uses Config.SharedLog, and may be nil otherwise. It writes to a closed
	// replica's files what they may lack, as journal.ApplyBacklog does. The node calls it after a crash, also for copies of
	// Config.Dir and for the directories of other engines, which it must ignore.
	ApplyBacklog func(fsys storage.Files, dir string, b *sharedlog.Backlog) error
	// Timeouts are the options that decide how soon the engine replaces a failed leader,
	// with their defaults. Comparisons of engines show these options. The map may be nil.
	Timeouts map[string]string
}

// RecoverReport says what a recovered replica contributes to its group.
type RecoverReport struct {
	// Term and Last rank the survivors' logs: the highest Term wins, then the highest Last.
	Term Term
	// Snapshot is the position of the newest readable snapshot, or 0. The log is readable
	// without a gap from there to Last. Last does not count entries that Recover adds.
	Last, Snapshot Position
	Old, New       []Member
	// UnusableEntries counts the entries after Last of which the replica knows. The first of
	// them is damaged or missing.
	UnusableEntries uint64
	// EndUnknown: the log may have had even more entries.
	EndUnknown bool
	// DamagedSnapshots counts the snapshots that cannot be read.
	DamagedSnapshots int
}
