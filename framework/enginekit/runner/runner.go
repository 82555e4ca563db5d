// Package runner makes an engine of a protocol that does no I/O (package protocol):
//
//	cli.Main(cli.Options{Engines: map[string]engine.Driver{"paxos": runner.Driver(paxos.Spec)}})
//
// An embedded node takes the same map as diarchy.Config.Engines. A group chooses the engine by its key.
//
// Audience: authors of engines.
//
// It provides the loop, batching, connections, a checksummed log, snapshots and their transfer, trimming, the outcomes
// of proposals, status, metrics and the trace. A replica whose disk hangs or is full is silent until the disk works again.
//
// The engine is partial: it has engine.Features.FixedMembers, and NoTransfer unless the protocol is a protocol.Campaigner.
// It has no options and no memory mode, and repairs no files.
// It keeps the log since its newest snapshot in memory too.
//
// Read runner.go first, then loop.go. links.go carries messages, and transfer.go snapshots. handover.go transfers leadership.
package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit"
	"github.com/diarchy/diarchy/framework/enginekit/internal/codec"
	"github.com/diarchy/diarchy/framework/enginekit/internal/node"
	"github.com/diarchy/diarchy/framework/enginekit/internal/store"
	"github.com/diarchy/diarchy/framework/enginekit/protocol"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

const (
	defaultElection   = 500 * time.Millisecond
	defaultStallAfter = 2 * time.Second
	defaultEntryBytes = 4 << 20
	// messageBytes is the limit of a message, besides one entry.
	messageBytes = 64 << 20
)

// keepBeforeSnapshot spares a follower that is a little behind the transfer of a snapshot.
var keepBeforeSnapshot = node.Keep{Entries: 4096, Bytes: 16 << 20}

// Driver returns the engine for a protocol. If the Spec is invalid, the driver's Check and New say why.
func Driver(spec protocol.Spec) engine.Driver {
	messages, invalid := node.Check(spec)
	features := engine.Features{DiskFaults: true, CopiesData: true, FixedMembers: true, NoTransfer: invalid != nil || !node.CanCampaign(spec, messages)}
	check := func(durability string, options map[string]string) error {
		switch {
		case invalid != nil:
			return invalid
		case durability != "" && durability != "disk":
			return fmt.Errorf("engine %s: durability %q is not supported: use \"disk\"", spec.Name, durability)
		case len(options) > 0:
			return fmt.Errorf("engine %s has no options: remove them", spec.Name)
		}
		return nil
	}
	return engine.Driver{
		New: func(_ context.Context, c engine.Config) (engine.Engine, error) {
			if err := check(c.Durability, c.Options); err != nil {
				return nil, err
			}
			r, err := start(c, spec, messages, features)
			if err != nil {
				return nil, fmt.Errorf("engine %s: %w", spec.Name, err)
			}
			return r, nil
		},
		Check: check, Features: features, ApplyBacklog: store.ApplyBacklog,
		SupportsFS: func(map[string]string) bool { return true },
	}
}

// replica implements engine.Engine.
type replica struct {
	*enginekit.Lifecycle
	*enginekit.Inbox
	*enginekit.Reads

	conf       engine.Config
	features   engine.Features
	codec      *codec.Codec
	tick       time.Duration
	store      *store.Store
	links      *links
	transfers  *transfers
	unregister func()

	started chan struct{} // closed when the fields above are set, as far as they will be
	wakeUp  chan struct{}
	arrived chan arrival
	running sync.WaitGroup
	// isSuspended is set while the disk hangs or is full.
	isSuspended atomic.Bool
	// handover is set during a call of Transfer.
	handover atomic.Pointer[handover]

	mu      sync.Mutex
	status  engine.Status // without the positions that "history" has
	history node.History
}

func start(c engine.Config, spec protocol.Spec, messages *codec.Codec, features engine.Features) (*replica, error) {
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	c.EntryBytesMax, c.StallAfter = cmp.Or(c.EntryBytesMax, defaultEntryBytes), cmp.Or(c.StallAfter, defaultStallAfter)
	r := &replica{
		conf: c, features: features, codec: messages, tick: max(time.Millisecond, cmp.Or(max(c.Heartbeat, c.Election), defaultElection)/protocol.ElectionTicks),
		unregister: func() {}, started: make(chan struct{}), wakeUp: make(chan struct{}, 1), arrived: make(chan arrival, arrivalsMax),
	}
	r.Lifecycle = enginekit.NewLifecycle(spec.Name, c.Logger, r.end)
	r.Inbox, r.Reads = enginekit.NewInbox(&c, c.EntryBytesMax, r.wake), enginekit.NewReads(r.wake)
	err := r.open(spec)
	close(r.started)
	if err != nil {
		return nil, errors.Join(err, r.Close(context.Background()))
	}
	return r, nil
}

func (r *replica) open(spec protocol.Spec) (err error) {
	var stored node.Stored
	if r.store, stored, err = store.Open(&r.conf, spec.Name, store.Callbacks{Changed: r.wake, Failed: r.Stop}); err != nil {
		return err
	}
	n, err := node.Open(node.Config{
		New: spec.New, Codec: r.codec, Members: r.store.Members, Self: r.idOf(r.conf.Self),
		Rand: rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64())), MessageBytesMax: r.messageBytesMax(), Trace: r.conf.Trace,
	}, stored)
	if err != nil {
		return store.Corrupt(err)
	}
	if err := n.Err(); err != nil {
		return err
	}
	r.unregister, err = enginekit.RegisterMetrics(&r.conf, spec.Name, r.Status,
		enginekit.Counter("journal_syncs_total", "Fsyncs by the journal, without those of snapshots.", nil, func() uint64 { return r.store.Stats().Syncs }),
		enginekit.Counter("journal_written_bytes_total", "Bytes written to the journal.", nil, func() uint64 { return r.store.Stats().Bytes }))
	if err != nil {
		return err
	}
	r.links, r.transfers = newLinks(r), &transfers{r: r, sending: map[protocol.ID]uint64{}}
	l := newLoop(r, n)
	l.act()
	if err := errors.Join(r.listen(engine.PlaneRaft, r.links.receive), r.listen(engine.PlaneBulk, r.transfers.receive)); err != nil {
		return err
	}
	r.running.Go(l.run)
	return nil
}

func (r *replica) wake() { notify.Poke(r.wakeUp) }

func (r *replica) messageBytesMax() int { return messageBytes + r.conf.EntryBytesMax }

// idOf returns protocol.None for a node that is no member.
func (r *replica) idOf(n engine.NodeID) protocol.ID {
	return protocol.ID(slices.Index(r.store.Members, n) + 1)
}

func (r *replica) nodeOf(id protocol.ID) engine.NodeID {
	if id == protocol.None {
		return ""
	}
	return r.store.Members[id-1]
}

// end stops all parts. The replica's context has ended, which closes its connections.
func (r *replica) end() (err error) {
	<-r.started
	r.running.Wait()
	r.Inbox.Refuse(r.WhyStopped())
	r.Reads.Refuse(r.WhyStopped())
	r.unregister()
	if r.store != nil {
		err = r.store.Close()
	}
	return err
}

// Status implements engine.Engine.
func (r *replica) Status() engine.Status {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.status
	s.First, s.Commit, s.Snapshot = engine.Position(r.history.Trimmed()+1), engine.Position(r.history.Last()), engine.Position(r.history.Snapshot.Index)
	return s
}

// Features implements engine.Engine.
func (r *replica) Features() engine.Features { return r.features }

// CheckFiles implements engine.FileChecker.
func (r *replica) CheckFiles() error { return r.store.CheckFiles() }

// Change implements engine.Engine.
func (r *replica) Change(context.Context, engine.Change, uint64) error {
	return cmp.Or(r.CheckRunning(), r.features.CheckChange())
}

// Entries implements engine.Engine.
func (r *replica) Entries(from engine.Position, maxBytes int) ([]engine.Entry, engine.Position, error) {
	if err := r.CheckRunning(); err != nil {
		return nil, 0, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.history.Entries(from, maxBytes)
}

// Snapshot implements engine.Engine.
func (r *replica) Snapshot(ctx context.Context, at engine.Position, payload io.WriterTo) error {
	if err := cmp.Or(r.CheckRunning(), ctx.Err()); err != nil {
		return err
	}
	s, err := r.describe(uint64(at))
	if err != nil || s.Index == 0 {
		return err
	}
	err = r.store.SaveSnapshot(ctx, s, func(w io.Writer) error { _, err := payload.WriteTo(w); return err })
	if err != nil {
		return cmp.Or(r.CheckRunning(), fmt.Errorf("snapshot at position %d: %w", at, err))
	}
	keep := keepBeforeSnapshot
	keep.After = r.transfers.oldest()
	if isTrue(r.conf.ShortOfMemory) || isTrue(r.conf.ShortOfDisk) {
		keep = node.Keep{}
	}
	r.mu.Lock()
	r.history.Trim(s, keep)
	r.mu.Unlock()
	r.wake()
	return nil
}

func isTrue(optional func() bool) bool { return optional != nil && optional() }

// describe returns the zero Snapshot if there is one at or after the index already.
func (r *replica) describe(index uint64) (node.Snapshot, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch h := &r.history; {
	case index > h.Last():
		return node.Snapshot{}, engine.ErrInvalid.Because("a snapshot at position %d: %d is the last that is committed here", index, h.Last())
	case index <= h.Snapshot.Index:
		return node.Snapshot{}, nil
	}
	return r.history.Describe(index), nil
}

// OpenSnapshot implements engine.Engine.
func (r *replica) OpenSnapshot() (engine.Position, io.ReadCloser, error) {
	for {
		if err := r.CheckRunning(); err != nil {
			return 0, nil, err
		}
		at := r.Status().Snapshot
		if at == 0 {
			return 0, nil, engine.ErrNoSnapshot
		}
		payload, _, err := r.store.OpenSnapshot(uint64(at))
		switch {
		case err == nil:
			return at, payload, nil
		case r.Status().Snapshot == at: // otherwise a newer one has replaced it
			return 0, nil, cmp.Or(r.CheckRunning(), err)
		}
	}
}
