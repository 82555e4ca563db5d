package replica

import (
	"cmp"
	"context"
	"io"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// consensus is the group's replicated log, as the rest of the package sees it. It alone holds the
// engine, and everything passes through it in both directions: the package's calls, and the engine's
// reports, because it is the engine's Host. No other file knows what an engine is configured with, or
// which optional functions it has. A test in internal/testkit/arch keeps it so.
//
// Its methods are safe for concurrent use. Where one has no comment, see engine.Engine.
type consensus struct {
	engine  engine.Engine
	ring    *ring    // gets the committed entries
	pending *pending // gets the outcomes of proposals
	turns   *turns   // gets the proposals first
}

// startConsensus starts the engine of a replica. The engine may report before this function returns.
func startConsensus(ctx context.Context, s *shared) (*consensus, error) {
	c, cfg := &consensus{ring: s.ring, pending: s.pending}, s.cfg
	c.turns = &turns{
		ctx: s.ctx, node: cmp.Or(cfg.Neighbours, NewNeighbours()), pending: s.pending, settled: make(chan struct{}, 1),
		engine: func(batch []engine.Proposal) { c.engine.Propose(batch) },
	}
	var err error
	c.engine, err = cfg.Engine.New(ctx, engine.Config{
		Cluster: cfg.Cluster, Group: cfg.Identity, Self: cfg.Self, Dir: EngineDir(cfg.Dir), FS: cfg.FS, Bootstrap: cfg.Bootstrap, Streams: cfg.Streams, Host: c,
		Durability: cfg.Durability, Gone: cfg.Gone, Withhold: s.quarantined.Load, Level: cfg.NodeLevel, Options: cfg.EngineOptions,
		ShortOfMemory: cfg.shortOf(service.Memory), ShortOfDisk: cfg.shortOf(service.Disk),
		Heartbeat: cfg.Heartbeat, Election: cfg.Election, StallAfter: cfg.StallAfter, DiskFaults: cfg.DiskFaults,
		EntryBytesMax: cfg.Limits.EntryBytesMax(), QueueBytesMax: cfg.Queues.ProposalBytes, QueueMax: cfg.Queues.Proposals,
		Logger: cfg.Logger, Metrics: cfg.Metrics, LogSynced: func(took time.Duration) { s.metrics.syncs.Observe(took.Seconds()) },
	})
	return c, err
}

// Announce implements engine.Host.
func (c *consensus) Announce(entries []engine.Entry, through engine.Position) {
	if c.ring.announce(entries, through) && c.pending.waiting() > 0 {
		c.ring.endGathering()
	}
	c.turns.committed(entries)
}

// Install implements engine.Host.
func (c *consensus) Install(at engine.Position) { c.ring.announceInstall(at) }

// Resolve implements engine.Host.
func (c *consensus) Resolve(outcomes []engine.Outcome) {
	c.pending.committed(outcomes)
	c.turns.resolved(len(outcomes))
	for i := range outcomes {
		if outcomes[i].Err == nil {
			continue // the caller is answered when the entry is applied
		}
		if w, ok := c.pending.take(outcomes[i].Ref); ok {
			w.caller.complete(w.index, service.Receipt{}, outcomes[i].Err)
		}
	}
}

func (c *consensus) propose(batch []engine.Proposal) { c.turns.propose(batch) }

// readIndex asks a quorum for the position of a linearizable read, and returns at once. It calls the
// given function once, at the latest when ctx ends. The function must not block.
func (c *consensus) readIndex(ctx context.Context, done func(engine.Position, error)) {
	e, ok := c.engine.(engine.AsyncReader)
	if !ok {
		go func() { done(c.engine.ReadIndex(ctx)) }()
		return
	}
	var over atomic.Bool // the quorum has answered, or the context has ended
	unwatch := context.AfterFunc(ctx, func() {
		if !over.Swap(true) {
			done(0, engine.ErrNoQuorum.Because("no majority of the group confirmed this leader: %v", ctx.Err()))
		}
	})
	e.ReadIndexAsync(func(at engine.Position, err error) {
		if !over.Swap(true) {
			unwatch()
			done(at, err)
		}
	})
}

// awaitReadIndex is like readIndex, but waits for the answer.
func (c *consensus) awaitReadIndex(ctx context.Context) (engine.Position, error) {
	return c.engine.ReadIndex(ctx)
}

func (c *consensus) entries(from engine.Position, maxBytes int) ([]engine.Entry, engine.Position, error) {
	return c.engine.Entries(from, maxBytes)
}

// scan passes the committed entries from a position on to a function, until the function returns
// false or the log cannot be read further. It returns the position at which a later scan goes on.
func (c *consensus) scan(from engine.Position, visit func(*engine.Entry) bool) (next engine.Position, err error) {
	for {
		entries, through, err := c.engine.Entries(from, catchUpBytes)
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
	return c.engine.Snapshot(ctx, at, payload)
}

func (c *consensus) openSnapshot() (engine.Position, io.ReadCloser, error) {
	return c.engine.OpenSnapshot()
}

func (c *consensus) change(ctx context.Context, change engine.Change, basedOn uint64) error {
	return c.engine.Change(ctx, change, basedOn)
}

func (c *consensus) transfer(ctx context.Context, to engine.NodeID) error {
	return c.engine.Transfer(ctx, to)
}

func (c *consensus) status() engine.Status { return c.engine.Status() }

func (c *consensus) changed() <-chan struct{} { return c.engine.Changed() }

func (c *consensus) close(ctx context.Context) error { return c.engine.Close(ctx) }
