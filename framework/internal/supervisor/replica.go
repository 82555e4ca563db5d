package supervisor

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/framework/internal/engineswitch"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/prometheus/client_golang/prometheus"
)

// shared is what all replicas of a node share.
type shared struct {
	cfg        Config
	neighbours *replica.Neighbours // tells each replica how busy the others are
	recovering recoverySlots
}

// Replica is this node's replica of one group. It exists from the time when the group is
// placed on this node until BeginStop is called. The loop that keeps it running is
// in reopen.go.
type Replica struct {
	*shared
	GroupID     engine.UUID
	newUntil    time.Time       // see health.Report.New
	lifetime    context.Context // ends at the call of BeginStop
	endLifetime context.CancelFunc
	done        chan struct{} // closed when the method "run" has returned
	erasChanged chan struct{} // buffers one signal that the record has other eras
	stepDown    chan struct{} // buffers one signal of StepDown
	recordMu    sync.Mutex    // held by ChangeRecord
	// live has the same value as the field "group" while the replica takes requests, and is
	// nil otherwise.
	live     atomic.Pointer[replica.Group]
	closing  atomic.Pointer[replica.Group] // no longer live, but a lone voter still logs its last digest
	logGate  logGate
	recovery recoveryRequest
	switcher *engineswitch.Switcher

	gone      atomic.Pointer[error] // set once, if the replica's files are gone (files.go)
	goneFound chan struct{}         // buffers one signal of that
	lastCheck lastCheck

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

	UnlistedWarning sync.Once // for the message that the catalogue lacks the group, which is logged once
}

func (sup *Supervisor) newReplica(record datadir.Record) *Replica {
	r := &Replica{
		shared: sup.shared, GroupID: record.Group.ID, record: record, done: make(chan struct{}),
		erasChanged: make(chan struct{}, 1), stepDown: make(chan struct{}, 1), logGate: logGate{restart: make(chan struct{}, 1)},
		recovery: recoveryRequest{signal: make(chan struct{}, 1)}, goneFound: make(chan struct{}, 1),
	}
	r.lifetime, r.endLifetime = context.WithCancel(context.Background())
	r.switcher = engineswitch.New(sup.cfg.Switcher, r.GroupID, r)
	if len(record.Founders) > 0 && !record.Started {
		r.newUntil = time.Now().Add(health.NewFor)
	}
	return r
}

// Live returns the open group while it takes requests, and nil otherwise. It never blocks.
func (r *Replica) Live() *replica.Group { return r.live.Load() }

// Running returns the open group, or an error that says why there is none.
func (r *Replica) Running() (*replica.Group, error) {
	if g := r.Live(); g != nil {
		return g, nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.isStopping():
		return nil, engine.ErrStopped.Because("this node's replica of group %q is being stopped", r.record.Group.Name)
	case r.err != nil:
		return nil, engine.ErrStopped.Because("this node's replica of group %q does not run: %s", r.record.Group.Name, r.err)
	}
	return nil, engine.ErrStopped.Because("this node's replica of group %q is starting", r.record.Group.Name)
}

// Record returns the content of group.json.
func (r *Replica) Record() datadir.Record {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.record
}

// Info returns the group as the replica's record has it.
func (r *Replica) Info() service.GroupInfo {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.record.Group
}

func (r *Replica) open(ctx context.Context) (*replica.Group, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.lifetime, cancel)() // BeginStop also cancels a slow start
	g, err := r.openSafely(ctx)
	if err != nil {
		r.metrics.unregister()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.group, r.err = g, err
	if !r.isStopping() {
		r.live.Store(g)
	}
	return g, err
}

func (r *Replica) tryOpen(ctx context.Context) (*replica.Group, error) {
	if err := r.FilesGone(); err != nil {
		return nil, err
	}
	if _, err := r.cfg.Lineage.MayOpen(r.GroupID); err != nil {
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
	fsys, dir, err := r.cfg.Dir.PrepareReplica(record)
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
		err := r.ChangeRecord(func(now *datadir.Record) {
			now.Started = true
			if !c.OutsideEra {
				now.NoteRan(record.Group.Era.ID)
			}
		})
		if err != nil {
			r.closeFully(g)
			return nil, err
		}
	}
	return g, nil
}

// ChangeRecord changes the record, durably.
func (r *Replica) ChangeRecord(change func(*datadir.Record)) error {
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
func (r *Replica) writeRecord(record datadir.Record) error {
	if record.Unreadable {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.record.Unreadable {
			r.record = record
		}
		return nil
	}
	if r.FilesGone() == nil { // an operator may want to put the directory back
		if err := r.cfg.Dir.WriteGroup(record); err != nil {
			return err
		}
	}
	r.mu.Lock()
	r.record = record
	r.mu.Unlock()
	return nil
}

func (r *Replica) close(g *replica.Group) {
	r.mu.Lock()
	ctx := r.closeCtx
	r.mu.Unlock()
	r.closing.Store(g)
	defer r.closing.Store(nil)
	if err := g.Close(ctx); err != nil {
		r.cfg.Log.Warn("close replica", "group", r.Info().Name, "err", err)
	}
	r.metrics.unregister()
}

// BeginStop begins to stop the replica, and ctx bounds how long that may take. r.done is
// closed when the replica has ended.
func (r *Replica) BeginStop(ctx context.Context) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.isStopping() {
		r.closeCtx = ctx
		r.live.Store(nil)
		r.endLifetime()
	}
}

func (r *Replica) isStopping() bool { return r.lifetime.Err() != nil }

// rereadRecord tries again to read a record that was unreadable.
func (r *Replica) rereadRecord() (datadir.Record, error) {
	found, err := r.cfg.Dir.RereadGroup(r.GroupID)
	if err != nil {
		return datadir.Record{}, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.record = *found
	return *found, nil
}
