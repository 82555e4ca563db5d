package vsr

import (
	"errors"
	"fmt"
)

// Config holds a replica's settings. Times are in ticks of the owner's clock. Ticks of
// 10 ms suit a local network.
type Config struct {
	ID   ID
	Seed uint64 // what the function [Seed] returns for the cluster and the group

	// The next three settings must be the same on all replicas of the group (D1).
	Memory        bool // durability = "memory"
	PipelineMax   int  // largest number of uncommitted ops
	BatchBytesMax int  // largest body of one batch

	// Jitter seeds the generator that spreads timeouts.
	Jitter uint64

	HeartbeatTicks  int // interval of the primary's heartbeats
	SuspectTicksMin int // bounds of the adaptive timeout after which a backup suspects the primary
	SuspectTicksMax int
	LossTicks       int // how long lost packets may stall a connection, besides three round trips; silence counts only after that (patience.go). 0: the other timeouts alone decide
	BlurTicks       int // how much longer than such a stall the silence may seem to a backup (patience.go)
	RestTicks       int // longest time that an idle group goes without ticks and heartbeats (see Rest); 0: idle groups keep both, which is necessary if the owner cannot tell when another node falls silent
	ResendTicks     int // interval at which a message without an answer is sent again
	ViewChangeTicks int // timeout of one view change; doubled after each failed one
	SyncTicksMax    int // a primary hands over if its oldest write takes this long (D13)
	StallTicksMax   int // a primary hands over if it lacks an entry of its own log for this long

	RepairBytesMax int // largest answer to a repair request
	ChunkBytes     int // largest snapshot chunk
	ReadsMax       int // largest number of waiting reads
	LagOpsMax      int // a new primary gives up its view if its log is behind the best log by more ops than this (D9)
	PinBytes       int // the log that is kept for a replica that catches up may have twice the snapshot's size, plus this (D26)
	ApplyMax       int // largest number of entries in one Output.Apply

	// LargeCommit is a number of commands. A primary that commits so many at once tells the backups
	// immediately. They learn of other commits from the next Prepare or heartbeat. 0: no commit is large.
	LargeCommit int
	// LoneTicks: a primary also tells the backups immediately of its first commit after so many ticks without one.
	// Probably no Prepare follows it, and a client may wait for it on a backup. 0: it does not.
	LoneTicks int

	// Defect reintroduces a known mistake, to prove that tests find it. Always zero
	// outside of tests.
	Defect Defect
}

// DefaultConfig returns the default settings. ID, Seed, Jitter and RestTicks are not set.
func DefaultConfig() Config {
	return Config{
		PipelineMax: 8, BatchBytesMax: 1 << 20,
		HeartbeatTicks: 2, SuspectTicksMin: 10, SuspectTicksMax: 50, ResendTicks: 4, ViewChangeTicks: 20,
		SyncTicksMax: 100, StallTicksMax: 100,
		RepairBytesMax: 1 << 20, ChunkBytes: 1 << 20, ReadsMax: 1 << 16, LagOpsMax: 1 << 14, PinBytes: 32 << 20, ApplyMax: 1 << 12,
		LargeCommit: 128,
	}
}

func (c *Config) check() error {
	for _, x := range []struct {
		name string
		n    int
	}{
		{"PipelineMax", c.PipelineMax}, {"BatchBytesMax", c.BatchBytesMax}, {"HeartbeatTicks", c.HeartbeatTicks},
		{"SuspectTicksMin", c.SuspectTicksMin - c.HeartbeatTicks}, {"SuspectTicksMax", c.SuspectTicksMax - c.SuspectTicksMin + 1},
		{"ResendTicks", c.ResendTicks}, {"ViewChangeTicks", c.ViewChangeTicks}, {"SyncTicksMax", c.SyncTicksMax},
		{"StallTicksMax", c.StallTicksMax}, {"RepairBytesMax", c.RepairBytesMax}, {"ChunkBytes", c.ChunkBytes},
		{"ReadsMax", c.ReadsMax}, {"LagOpsMax", c.LagOpsMax}, {"PinBytes", c.PinBytes + 1}, {"ApplyMax", c.ApplyMax},
		{"LossTicks", c.LossTicks + 1}, {"BlurTicks", c.BlurTicks + 1},
	} {
		if x.n <= 0 {
			return fmt.Errorf("vsr: configuration: %s is out of range", x.name)
		}
	}
	if c.ID == 0 {
		return errors.New("vsr: configuration: ID is not set")
	}
	return nil
}

// Errors of New and Recovered: the replica must not start. Nothing was written.
var (
	ErrWiped   = errors.New("vsr: no format mark: this disk is new or was wiped; " + useNewID)
	ErrNoCopy  = errors.New("vsr: a committed entry is damaged, and a group of one has no other copy")
	ErrRemoved = errors.New("vsr: this replica is no longer a member of its group")
)

const useNewID = "it cannot vote under its old id, add it as a learner under a new one"

// Errors of refused calls. In every case the request did not happen.
var (
	ErrNotPrimary = errors.New("vsr: not the primary")
	ErrBusy       = errors.New("vsr: the primary cannot take more requests now; try again")
	ErrTooLarge   = errors.New("vsr: the batch is larger than the group's limit")
	ErrChanging   = errors.New("vsr: another membership change is in progress")
	ErrBasedOn    = errors.New("vsr: the membership has changed since it was read; read it again")
	ErrChange     = errors.New("vsr: the membership does not allow this change")
	ErrBehind     = errors.New("vsr: too few of the remaining voters respond and have the whole log, so committed commands could be lost; try again when they are up and have caught up")
	ErrTarget     = errors.New("vsr: the target is not a voter, or is the primary already")
)

// Defect is a known mistake that tests can reintroduce.
type Defect uint8
