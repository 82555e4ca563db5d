package framework

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/framework/internal/helm"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/storage"
	"github.com/prometheus/client_golang/prometheus"
)

// replicaHost is what all replicas of a node share.
type replicaHost struct {
	nodeEnv
	neighbours *replica.Neighbours // tells each replica how busy the others are
	helms      *helm.Config
	recovering turns
}

// hosted is this node's replica of one group. It exists from the time when the group is
// placed on this node until its method "halt" is called. The loop that keeps it running is
// in node_reopen.go.
type hosted struct {
	*replicaHost
	id          engine.UUID
	newUntil    time.Time       // see health.Report.New
	life        context.Context // ends at the call of the method "halt"
	endLife     context.CancelFunc
	done        chan struct{} // closed when the method "run" has returned
	erasChanged chan struct{} // buffers one signal that the record has other eras
	recordMu    sync.Mutex    // held by ChangeRecord
	// live has the same value as the field "group" while the replica takes requests, and is
	// nil otherwise.
	live     atomic.Pointer[replica.Group]
	closing  atomic.Pointer[replica.Group] // no longer live, but a lone voter still logs its last digest
	logGate  logGate
	recovery recoveryOrder
	helm     *helm.Helm

	mu         sync.Mutex
	record     datadir.Record
	group      *replica.Group
	err        error                    // why the group is not running
	lastReport health.Report            // the last report before the engine failed; other nodes still get parts of it
	tries      int                      // failures in a row; the count restarts after the replica has run for a minute (reopenResetAfter)
	nextTry    time.Time                // when the replica is opened again after a failure
	noRetry    bool                     // the replica stays closed until the node restarts
	stuck      map[engine.NodeID]string // on a leader: the followers that make no progress, each with the reason; never modified
	closeCtx   context.Context          // limits how long closing may take
	metrics    *scopedMetrics           // the group's metrics, or nil; accessed only by the method "run"

	contradictionStored bool // the contradiction is durable; accessed only by the method "run"

	unlisted sync.Once // for the message that the catalogue lacks the group, which is logged once
}

func (rs *replicaSet) newReplica(record datadir.Record) *hosted {
	r := &hosted{
		replicaHost: rs.replicaHost, id: record.Group.ID, record: record, done: make(chan struct{}),
		erasChanged: make(chan struct{}, 1), logGate: logGate{restart: make(chan struct{}, 1)},
		recovery: recoveryOrder{given: make(chan struct{}, 1)},
	}
	r.life, r.endLife = context.WithCancel(context.Background())
	r.helm = helm.New(rs.helms, r.id, r)
	if len(record.Founders) > 0 && !record.Started {
		r.newUntil = time.Now().Add(health.NewFor)
	}
	return r
}

// running returns the open group, or an error that says why there is none.
func (r *hosted) running() (*replica.Group, error) {
	if g := r.live.Load(); g != nil {
		return g, nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.halted():
		return nil, engine.ErrStopped.Because("this node's replica of group %q is being stopped", r.record.Group.Name)
	case r.err != nil:
		return nil, engine.ErrStopped.Because("this node's replica of group %q does not run: %s", r.record.Group.Name, r.err)
	}
	return nil, engine.ErrStopped.Because("this node's replica of group %q is starting", r.record.Group.Name)
}

// Record returns the content of group.json.
func (r *hosted) Record() datadir.Record {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.record
}

func (r *hosted) info() service.GroupInfo {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.record.Group
}

func (r *hosted) stuckFollowers() map[engine.NodeID]string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.stuck
}

func (r *hosted) setStuckFollowers(stuck map[engine.NodeID]string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stuck = stuck
}

func (r *hosted) open(ctx context.Context) (*replica.Group, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.life, cancel)() // halt also cancels a slow start
	g, err := r.openSafely(ctx)
	if err != nil {
		r.metrics.unregister()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.group, r.err = g, err
	if !r.halted() {
		r.live.Store(g)
	}
	return g, err
}

func (r *hosted) tryOpen(ctx context.Context) (*replica.Group, error) {
	if _, err := r.lineage.MayOpen(r.id); err != nil {
		return nil, err
	}
	if err := r.recoverIfDue(ctx); err != nil {
		return nil, err
	}
	record := r.Record()
	if record.Unreadable {
		var err error
		if record, err = r.rereadRecord(); err != nil {
			return nil, err
		}
	}
	if err := r.checkContradiction(record.Group.Incarnation); err != nil {
		return nil, err
	}
	fsys, dir, err := r.dir.PrepareReplica(record)
	if err != nil {
		return nil, err
	}
	c, err := r.config(record, fsys, dir)
	if err != nil {
		return nil, err
	}
	if r.cfg.Metrics != nil {
		r.metrics = &scopedMetrics{under: prometheus.WrapRegistererWith(prometheus.Labels{"group": record.Group.Name}, r.cfg.Metrics)}
		c.Metrics = r.metrics
	}
	g, err := replica.OpenGroup(ctx, c)
	if err != nil {
		return nil, err
	}
	if !record.Started && dir != "" {
		if err := r.ChangeRecord(func(now *datadir.Record) { now.Started = true; now.NoteRan(record.Group.Era.ID) }); err != nil {
			r.closeFully(g)
			return nil, err
		}
	}
	return g, nil
}

func (r *hosted) config(record datadir.Record, fsys storage.FS, dir string) (replica.GroupConfig, error) {
	info := record.Group
	driver, ok := r.cfg.Engines[info.Engine]
	if !ok {
		return replica.GroupConfig{}, fmt.Errorf("%s %q; the replica's data is kept", health.NoEngine, info.Engine)
	}
	machine, err := r.machine(info)
	if err != nil {
		return replica.GroupConfig{}, fmt.Errorf("machine %s: %w", info.Machine, err)
	}
	var bootstrap []engine.Member
	if !record.Started && info.Era.ID == 0 {
		for _, id := range record.Founders {
			bootstrap = append(bootstrap, engine.Member{ID: id, Suffrage: engine.Voter})
		}
	}
	id, shortages, mayGrow, snapshotFits := r.id, r.room.Shortages, r.mayGrow, r.snapshotFits
	borrow := func(ctx context.Context, from engine.NodeID, q replica.LoanRequest, w io.Writer) (replica.Loan, error) {
		return r.others.Borrow(ctx, id, from, q, w)
	}
	if info.System { // it is small, and the operator needs it to end a shortage
		shortages, mayGrow, snapshotFits, borrow = nil, nil, nil, nil
	}
	return replica.GroupConfig{
		Cluster: r.identity.cluster(), Durability: info.Durability, Gone: r.gossip.Gone, Disk: r.room.DiskStatus, Shortages: shortages, MayGrow: mayGrow, SnapshotFits: snapshotFits,
		Identity: engine.GroupIdentity{ID: id, Incarnation: info.Incarnation, Name: info.Name},
		Self:     r.cfg.ID, FS: fsys, Dir: dir, Bootstrap: bootstrap, RestoreFirst: info.RestoreFirst,
		CreatedLevel: info.Level, NodeLevel: r.identity.level(), ClusterLevel: func() int { return r.views.Get().State.FeatureLevel() },
		Engine: driver, Era: info.Era, Switching: info.Switch != nil, MembersFrozen: func() bool { return r.info().Switch != nil }, EngineOptions: info.Options,
		Machine: machine, MachineName: info.OriginalMachine(), Limits: info.OriginalLimits(), FirstQuota: info.OriginalQuota(), Streams: r.cfg.Streams,
		Heartbeat: r.cfg.Heartbeat, Election: r.cfg.Election, Snapshots: r.cfg.Snapshots, Queues: r.cfg.Queues, Neighbours: r.neighbours, TempBudget: r.room.Temp,
		MachineBudget: r.room.Machines,
		StallAfter:    r.cfg.StallAfter, MachineStallAfter: r.cfg.MachineStallAfter, DiskFaults: r.cfg.DiskFaults, Now: r.cfg.Now,
		ClusterTime: func(now time.Time) (time.Time, bool) {
			now, ok := r.rollCall.ClusterTime(now, cmp.Or(r.live.Load(), r.closing.Load()))
			return now, ok && r.rollCall.Witness(id, info.Incarnation) == "" && !r.isOut()
		},
		Machines:   func(name string) (fsm.Factory, error) { return r.cfg.Machines(info.Name, name) },
		PeerState:  func(peer engine.NodeID) (service.ReplicaStatus, bool) { return r.others.Heard.Replica(id, peer) },
		MayLead:    r.mayLead,
		LeaderRank: r.leaderRank,
		ShortLog:   func() bool { return r.views.Get().Crowded[info.Name] },
		SkipsCrashes: func() bool {
			if g := r.views.Get().ByID[id]; g != nil {
				return g.OnCrash == service.Skip
			}
			return r.info().OnCrash == service.Skip
		},
		AskPeer: func(ctx context.Context, peer engine.NodeID) { r.others.AskReplica(ctx, id, peer); r.room.Publish() },
		FreshPeerState: func(ctx context.Context, peer engine.NodeID) (service.ReplicaStatus, bool) {
			return r.others.FreshReplica(ctx, id, peer)
		},
		NameOf: func(node engine.NodeID) string { return r.views.Get().State.NameOf(node) },
		FetchPayload: func(ctx context.Context, from engine.NodeID, hash [32]byte) (io.ReadCloser, error) {
			return r.others.FetchPayload(ctx, id, from, hash)
		},
		SendState:     func(ctx context.Context, to engine.NodeID) error { return r.others.SendState(ctx, id, to) },
		SnapshotBytes: func() int64 { return r.dir.SizeOf(id).LargestSnapshot },
		Borrow:        borrow, Logger: r.log,
	}, nil
}

// machine returns the factory for the machine that a group was created with. The factory
// looks the machine up at each start. If this node does not have the machine, the
// replica still stores entries and votes, and the machine starts once it has been
// configured.
func (h *replicaHost) machine(info service.GroupInfo) (fsm.Factory, error) {
	if !info.System {
		name := info.OriginalMachine()
		if name == catalogue.MachineName {
			return nil, errors.New("it is reserved for the system group")
		}
		return func(ctx context.Context) (fsm.Machine, error) {
			factory, err := h.cfg.Machines(info.Name, name)
			if err != nil {
				return nil, err
			}
			return factory(ctx)
		}, nil
	}
	incarnation := info.Incarnation
	return func(context.Context) (fsm.Machine, error) {
		return catalogue.New(func(s *catalogue.State) { h.views.OfferApplied(incarnation, s) }), nil
	}, nil
}

// ChangeRecord changes the record, durably.
func (r *hosted) ChangeRecord(change func(*datadir.Record)) error {
	r.recordMu.Lock()
	defer r.recordMu.Unlock()
	record := r.Record()
	before := record.Group.Eras
	change(&record)
	err := r.writeRecord(record)
	if err == nil && record.Group.Supersedes(&before) {
		notify.Poke(r.erasChanged)
	}
	return err
}

// writeRecord replaces group.json and the record in memory. An unreadable group.json is
// left alone, because the operator may repair it.
func (r *hosted) writeRecord(record datadir.Record) error {
	if record.Unreadable {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.record.Unreadable {
			r.record = record
		}
		return nil
	}
	if err := r.dir.WriteGroup(record); err != nil {
		return err
	}
	r.mu.Lock()
	r.record = record
	r.mu.Unlock()
	return nil
}

func (r *hosted) close(g *replica.Group) {
	r.mu.Lock()
	ctx := r.closeCtx
	r.mu.Unlock()
	r.closing.Store(g)
	defer r.closing.Store(nil)
	if err := g.Close(ctx); err != nil {
		r.log.Warn("close replica", "group", r.info().Name, "err", err)
	}
	r.metrics.unregister()
}

// halt begins to stop the replica, and ctx bounds how long that may take. r.done is
// closed when the replica has ended.
func (r *hosted) halt(ctx context.Context) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.halted() {
		r.closeCtx = ctx
		r.live.Store(nil)
		r.endLife()
	}
}

func (r *hosted) halted() bool { return r.life.Err() != nil }

// rereadRecord tries again to read a record that was unreadable.
func (r *hosted) rereadRecord() (datadir.Record, error) {
	found, err := r.dir.RereadGroup(r.id)
	if err != nil {
		return datadir.Record{}, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.record = *found
	return *found, nil
}

// applied returns the position that the replica's machine has reached, or 0 if the replica does not run.
func (r *hosted) applied() engine.Position {
	if g := r.live.Load(); g != nil {
		return g.Status().Applied
	}
	return 0
}
