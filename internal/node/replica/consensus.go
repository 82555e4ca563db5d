package replica

import (
	"cmp"
	"context"
	"io"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/eras"
	"github.com/diarchy/diarchy/internal/node/replica/internal/applyqueue"
	"github.com/diarchy/diarchy/internal/node/replica/internal/export"
	"github.com/diarchy/diarchy/internal/node/replica/internal/pending"
	"github.com/diarchy/diarchy/internal/node/replica/internal/turns"
	"github.com/diarchy/diarchy/storage"
	"github.com/prometheus/client_golang/prometheus"
)

// consensus is the group's replicated log, as the rest of the package sees it. It alone holds the
// engine, and everything passes through it in both directions: the package's calls, and the engine's
// reports, because it is the engine's Host. No other file knows what an engine is configured with, or
// which optional functions it has. The engine is an eras.Log, behind which the real one can be switched.
// A test in internal/testkit/arch keeps it so.
//
// Its methods are safe for concurrent use. Where one has no comment, see logSource or engine.Engine.
type consensus struct {
	log      *eras.Log
	shared   *shared
	queue    *applyqueue.Queue[applier] // gets the committed entries
	pending  *pending.Table             // gets the outcomes of proposals
	turns    *turns.Queue               // gets the proposals first
	exporter *export.Exporter           // reads the log
}

// startConsensus starts the engine of a replica. The engine may report before this function returns.
func startConsensus(ctx context.Context, s *shared) (*consensus, error) {
	c, cfg := &consensus{shared: s, queue: s.queue, pending: s.pending}, s.cfg
	c.turns = turns.New(s.ctx, turns.Config{
		Node: cfg.Neighbours, Engine: func(batch []engine.Proposal) { c.log.Propose(batch) },
		KeepAwaited: c.keepAwaited, AwaitedMax: cfg.Queues.Proposals, AwaitedBytesMax: cfg.Queues.ProposalBytes,
	})
	var err error
	first := c.era(EraConfig{Era: cfg.Era, Driver: cfg.Engine, Durability: cfg.Durability, Options: cfg.EngineOptions, Bootstrap: cfg.Bootstrap})
	first.MayEnd, first.Outside, first.NoTransfer = cfg.EraMayEnd, cfg.OutsideEra, cfg.NoTransfer
	c.log, err = eras.Open(ctx, c, cfg.Metrics, first)
	c.exporter = export.New(export.Config{
		Log: c.log, Scan: c.scan, Describe: s.describeExport, Staged: s.staged, BytesPerSec: cfg.Snapshots.BytesPerSec, FirstMachine: cfg.MachineName,
	})
	return c, err
}

func (c *consensus) era(e EraConfig) eras.Era {
	s, cfg := c.shared, c.shared.cfg
	snapshotFits := cfg.SnapshotFits
	if e.Durability == "memory" {
		snapshotFits = nil
	}
	lacksMemory := cfg.shortOf(service.Memory)
	shortOfMemory := func() bool { return lacksMemory() || s.isCuttingLog.Load() } // the log may be in memory
	return eras.Era{Era: e.Era, InMemory: e.Durability == "memory", MayEnd: e.MayEnd, Outside: e.Outside, NoTransfer: e.NoTransfer, Start: func(ctx context.Context, h engine.Host, metrics prometheus.Registerer) (engine.Engine, error) {
		if err := storage.MkdirAll(s.dataDir.FS, EraDir(s.dataDir.Root, e.ID), 0o700); err != nil {
			return nil, err
		}
		conf := engine.Config{
			Cluster: cfg.Cluster, Group: EraIdentity(cfg.Identity, e.ID), Self: cfg.Self, Dir: EraDir(cfg.Dir, e.ID), FS: cfg.FS, Bootstrap: e.Bootstrap, Streams: cfg.Streams, Host: h,
			Durability: e.Durability, Gone: cfg.Gone, Withhold: s.isDistrusted, IsFenced: cfg.isFenced, Retain: s.retention.forEngine(),
			Level: max(cfg.NodeLevel, e.Level), CreatedLevel: cmp.Or(e.Level, cfg.CreatedLevel), OriginalLevel: cfg.CreatedLevel, Options: e.Options,
			ShortOfMemory: shortOfMemory, ShortOfDisk: s.keepsLogShort, MayGrow: cfg.MayGrow, SnapshotFits: snapshotFits,
			Heartbeat: cfg.Heartbeat, Election: cfg.Election, StallAfter: cfg.StallAfter, DiskFaults: cfg.DiskFaults, ClusterLevel: cfg.ClusterLevel,
			EntryBytesMax: cfg.Limits.EntryBytesMax(), QueueBytesMax: cfg.Queues.ProposalBytes, QueueMax: cfg.Queues.Proposals,
			Logger: cfg.Logger, Metrics: metrics, LogSynced: func(took time.Duration) { s.metrics.syncs.Observe(took.Seconds()) },
		}
		if e.Driver.ApplyBacklog != nil {
			conf.SetSharedLog(cfg.SharedLog)
		}
		return e.Driver.New(ctx, conf)
	}}
}

func (c *consensus) logBytes(after, through engine.Position) int64 {
	return c.log.LogBytes(after, through)
}

func (c *consensus) checkFiles() error { return c.log.CheckFiles() }

// volatile reports whether the present engine has the durability "memory".
func (c *consensus) volatile() bool { return c.log.InMemory() }

// errNoState is the error of openSnapshot if only Group.TakeState can help.
var errNoState = eras.ErrNoState

// Announce implements engine.Host.
func (c *consensus) Announce(entries []engine.Entry, through engine.Position) {
	c.shared.leases.NoteCommitted(entries)
	c.shared.valves.commands.Committed(entries)
	if c.queue.Announce(entries, through) && c.pending.Len() > 0 {
		c.queue.EndGathering()
	}
	c.turns.Committed(entries)
}

// Install implements engine.Host.
func (c *consensus) Install(at engine.Position) { c.queue.AnnounceInstall(at) }

// Resolve implements engine.Host.
func (c *consensus) Resolve(outcomes []engine.Outcome) {
	c.pending.NoteCommitted(outcomes)
	c.turns.Resolved(len(outcomes))
	c.shared.valves.commands.Resolved(len(outcomes), len(outcomes) > 0 && outcomes[0].Err == nil)
	for i := range outcomes {
		if o := &outcomes[i]; o.Err != nil { // otherwise the caller is answered when the entry is applied
			c.pending.Complete(o.Ref, service.Receipt{}, o.Err)
		}
	}
}

func (c *consensus) propose(batch []engine.Proposal) {
	c.shared.valves.commands.Proposed(len(batch))
	c.turns.Propose(batch)
}

// keepAwaited drops the proposals whose callers have gone. They will have no outcome.
func (c *consensus) keepAwaited(batch []engine.Proposal) []engine.Proposal {
	kept := c.pending.KeepAwaited(batch)
	c.shared.valves.commands.Resolved(len(batch)-len(kept), false)
	return kept
}

// readIndex asks a quorum for the position of a linearizable read, and returns at once. It calls the
// given function once, at the latest when ctx ends. The function must not block.
func (c *consensus) readIndex(ctx context.Context, done func(engine.Position, error)) {
	c.askWithin(ctx, false, done)
}

// readsAtFollowers reports whether readIndexAtFollower may succeed.
func (c *consensus) readsAtFollowers() bool { return c.log.ReadsAtFollowers() }

// readIndexAtFollower is like readIndex, but asks the leader.
func (c *consensus) readIndexAtFollower(ctx context.Context, done func(engine.Position, error)) {
	c.askWithin(ctx, true, done)
}

// watchSeal is eras.Log.WatchSeal.
func (c *consensus) watchSeal() (isSealed func() bool) { return c.log.WatchSeal() }

// askWithin passes on the engine's answer, or an error when ctx ends.
func (c *consensus) askWithin(ctx context.Context, atFollower bool, done func(engine.Position, error)) {
	var over atomic.Bool // the quorum has answered, or the context has ended
	unwatch := context.AfterFunc(ctx, func() {
		if !over.Swap(true) {
			done(0, engine.ErrNoQuorum.Because("no majority of the group confirmed this leader: %v", ctx.Err()))
		}
	})
	c.log.Read(ctx, atFollower, func(at engine.Position, err error) {
		if !over.Swap(true) {
			unwatch()
			done(at, err)
		}
	})
}

// awaitReadIndex is like readIndex, but waits for the answer.
func (c *consensus) awaitReadIndex(ctx context.Context) (engine.Position, error) {
	return c.log.ReadIndex(ctx)
}

func (c *consensus) entries(from engine.Position, maxBytes int) ([]engine.Entry, engine.Position, error) {
	return c.log.Entries(from, maxBytes)
}

// scan passes the committed entries from a position on to a function, until the function returns
// false or the log cannot be read further. It returns the position at which a later scan goes on.
func (c *consensus) scan(from engine.Position, visit func(*engine.Entry) bool) (next engine.Position, err error) {
	for {
		entries, through, err := c.log.Entries(from, catchUpBytes)
		if err != nil {
			return from, err
		}
		for i := range entries {
			if !visit(&entries[i]) {
				return entries[i].Position, nil
			}
		}
		if through < from {
			return from, nil
		}
		from = through + 1
	}
}

func (c *consensus) storeSnapshot(ctx context.Context, at engine.Position, payload io.WriterTo) error {
	c.shared.retention.at.Store(uint64(at))
	return c.log.Snapshot(ctx, at, payload)
}

func (c *consensus) openSnapshot() (engine.Position, io.ReadCloser, error) {
	return c.log.OpenSnapshot()
}

func (c *consensus) canUndo(at engine.Position) bool { return c.status().Snapshot < at }

func (c *consensus) openOldestSnapshot() (engine.Position, io.ReadCloser, error) {
	return c.log.OpenOldestSnapshot()
}

func (c *consensus) snapshotDropper() engine.SnapshotDropper { return c.log.SnapshotDropper() }

// checkChange returns ErrUnsupported if the present engine has fixed members.
func (c *consensus) checkChange() error { return c.log.Features().CheckChange() }

// checkTransfer returns ErrUnsupported if the present engine cannot transfer leadership.
func (c *consensus) checkTransfer() error { return c.log.Features().CheckTransfer() }

// trimsLog reports whether snapshots can make the present engine's log shorter.
func (c *consensus) trimsLog() bool { return !c.log.Features().UntrimmedLog }

func (c *consensus) change(ctx context.Context, change engine.Change, basedOn uint64) error {
	if frozen := c.shared.cfg.MembersFrozen; frozen != nil && frozen() {
		return eras.ErrFrozen
	}
	return c.log.Change(ctx, change, basedOn)
}

func (c *consensus) transfer(ctx context.Context, to engine.NodeID) error {
	if err := c.checkTransfer(); err != nil { // before "leave" fails the commands in flight
		return err
	}
	defer c.leave(ctx)()
	return c.log.Transfer(ctx, to)
}

func (c *consensus) status() engine.Status { return c.log.Status() }

func (c *consensus) isSealed(t engine.Term) bool { return c.log.IsSealed(t) }

func (c *consensus) changed() <-chan struct{} { return c.log.Changed() }

func (c *consensus) close(ctx context.Context) error { return c.log.Close(ctx) }
