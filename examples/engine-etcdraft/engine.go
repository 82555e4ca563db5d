package etcdraft

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit"
	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// Driver returns the entry for a program's table of engines.
func Driver() engine.Driver { return driverWith(openFile) }

// driverWith lets tests wrap the log's files.
func driverWith(open opener) engine.Driver {
	return engine.Driver{
		New: func(ctx context.Context, c engine.Config) (engine.Engine, error) {
			if err := ctx.Err(); err != nil {
				return nil, err
			}
			e, err := start(c, open)
			if err != nil {
				return nil, fmt.Errorf("engine etcdraft: %w", err)
			}
			return e, nil
		},
		Check: Check, Features: features,
		SupportsFS: func(map[string]string) bool { return true },
	}
}

type replica struct {
	*enginekit.Lifecycle
	*enginekit.Inbox
	*enginekit.Reads
	conf  engine.Config
	set   settings
	id    uint64
	host  engine.Host
	log   *slog.Logger
	disk  *diskLog
	snaps *snapshots
	net   *transport

	unregister func() // removes the metrics

	wakeUp  chan struct{} // buffers one signal
	in      inputs
	writes  writes
	applied atomic.Uint64 // the last position announced to the host

	loop loopState // used only by the goroutine that owns raft

	mu     sync.Mutex // guards status
	status engine.Status

	loopDone chan struct{}
	loops    sync.WaitGroup
}

func start(c engine.Config, open opener) (*replica, error) {
	set, err := settingsOf(&c)
	if err != nil {
		return nil, err
	}
	if c.Dir == "" {
		return nil, errors.New("it keeps its log on disk and needs a directory")
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	e := &replica{
		conf: c, set: set, id: raftID(c.Self), host: c.Host, log: c.Logger,
		wakeUp: make(chan struct{}, 1), loopDone: make(chan struct{}),
	}
	e.Lifecycle = enginekit.NewLifecycle("etcdraft", e.log, e.end)
	e.Inbox, e.Reads = enginekit.NewInbox(&c, set.entryBytes, e.wake), enginekit.NewReads(e.wake)
	e.writes.wake = make(chan struct{}, 1)
	fsys, dir := c.Storage()
	if e.snaps, err = openSnapshots(fsys, dir, e.Stop); err != nil {
		return nil, err
	}
	if e.disk, err = openLog(fsys, dir, set.segmentBytes, withFaults(c.DiskFaults, open)); err != nil {
		return nil, err
	}
	if err = e.startRaft(); err == nil {
		e.unregister, err = e.registerMetrics()
	}
	if err == nil {
		if e.net, err = newTransport(e); err != nil {
			e.unregister()
		}
	}
	if err != nil {
		return nil, errors.Join(err, e.disk.close())
	}
	if at := e.applied.Load(); at > 0 {
		e.host.Install(engine.Position(at))
	}
	e.publishStatus()
	go e.run()
	e.loops.Go(e.write)
	e.net.serve()
	return e, nil
}

// startRaft starts raft with the data on disk. A new group's log begins with one entry for each
// member, and is the same on all members.
func (e *replica) startRaft() (err error) {
	newest := e.snaps.newest.Load()
	first, last := e.disk.bounds()
	switch {
	case newest == nil && first > 1:
		return errors.New("the beginning of the log is missing, and there is no snapshot in its place: replace this replica")
	case newest == nil && last == 0 && e.conf.Bootstrap != nil:
		if err := checkBootstrap(e.conf.Bootstrap, e.conf.Self); err != nil {
			return err
		}
		if err := e.disk.store(firstEntries(e.conf.Bootstrap), hardState(1, 0, uint64(len(e.conf.Bootstrap)))); err != nil {
			return err
		}
	case newest != nil:
		// A crash may have interrupted the replacement of the log by a new snapshot.
		if !e.disk.holds(newest.place()) {
			if err := e.disk.restart(newest.place()); err != nil {
				return err
			}
		}
		e.loop.memberships = []engine.Membership{newest.Membership}
		e.applied.Store(uint64(newest.Position))
	}
	_, e.loop.last = e.disk.bounds()
	e.loop.contacts = map[uint64]time.Time{}
	defer catchPanic(&err)
	e.loop.node, err = raft.NewRawNode(&raft.Config{
		ID: e.id, Storage: &raftStorage{e.disk, e.snaps, e.conf.Withhold}, Applied: e.applied.Load(),
		ElectionTick: e.set.electionTick, HeartbeatTick: 1, CheckQuorum: true, PreVote: true, StepDownOnRemoval: true,
		AsyncStorageWrites: true, DisableProposalForwarding: true,
		MaxSizePerMsg: appendBytes, MaxInflightMsgs: 256, MaxInflightBytes: inflightBytes, MaxCommittedSizePerReady: applyBytes,
		Logger: logger{e.log},
	})
	return err
}

// catchPanic returns a panic of raft as an error. The error stops only this replica. A panic
// would stop the process with all its groups.
func catchPanic(err *error) {
	if p := recover(); p != nil {
		*err = fmt.Errorf("raft: %v", p)
	}
}

// raftStorage implements raft.Storage with the log and the snapshots.
type raftStorage struct {
	*diskLog
	snaps    *snapshots
	withhold func() bool
}

// InitialState implements raft.Storage.
func (s *raftStorage) InitialState() (*pb.HardState, *pb.ConfState, error) {
	h, c := s.hard, &pb.ConfState{}
	if newest := s.snaps.newest.Load(); newest != nil {
		h = hardState(h.GetTerm(), h.GetVote(), max(h.GetCommit(), uint64(newest.Position)))
		c = confState(newest.Membership)
	}
	return h, c, nil
}

// Snapshot implements raft.Storage. raft calls it for a follower that needs deleted entries.
// The payload is sent separately (lane.go).
func (s *raftStorage) Snapshot() (*pb.Snapshot, error) {
	newest := s.snaps.newest.Load()
	if newest == nil || s.withhold != nil && s.withhold() {
		return nil, raft.ErrSnapshotTemporarilyUnavailable
	}
	return newest.message(), nil
}

// Features implements engine.Engine.
func (e *replica) Features() engine.Features { return features }

var features = engine.Features{DiskFaults: true}

// end stops everything. It first reports the outcomes of all proposals, because a disk that
// hangs must not delay them.
func (e *replica) end() error {
	e.net.close()
	<-e.loopDone
	e.endLeadership(e.WhyStopped())
	e.showStopped()
	e.unregister()
	e.snaps.close()
	e.loops.Wait()
	return e.disk.close()
}
