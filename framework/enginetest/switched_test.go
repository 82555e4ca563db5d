package enginetest

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/eras"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/prometheus/client_golang/prometheus"
)

// switchover takes the place of the catalogue and the nodes for the one switch of a test case. The switch is
// decided before the case begins, and sealed in its course.
type switchover struct {
	from, to Start
	// cluster is nil in a case without machines. Such a case counts snapshots, so the driver takes none until
	// it must: when a change of members waits for the finish.
	cluster     atomic.Pointer[cluster]
	countdown   atomic.Int64 // calls of Propose until the seal is due
	due         chan struct{}
	makeDue     func()
	hurry       atomic.Bool
	sealed      atomic.Bool
	transferred atomic.Bool
	finished    atomic.Pointer[service.Era]

	mu       sync.Mutex
	aligned  engine.NodeID // has led both eras
	anchored map[engine.NodeID]time.Time
}

func newSwitchover(from, to Start) *switchover {
	o := &switchover{from: from, to: to, due: make(chan struct{}), anchored: map[engine.NodeID]time.Time{}}
	o.makeDue = sync.OnceFunc(func() { close(o.due) })
	return o
}

func (o *switchover) isDue() bool {
	select {
	case <-o.due:
		return true
	default:
		return false
	}
}

func (o *switchover) isReady() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.aligned != ""
}

// switched is an engine that changes from one kind to the other.
type switched struct {
	*eras.Log
	o        *switchover
	config   engine.Config
	snapshot chan struct{} // has an element while one is stored
	stop     func()
}

func (o *switchover) start(ctx context.Context, c engine.Config) (_ engine.Engine, err error) {
	e := &switched{o: o, config: c, snapshot: make(chan struct{}, 1)}
	first := e.era(service.Era{}, o.from)
	if in := o.finished.Load(); in != nil {
		first = e.era(*in, o.to)
	}
	first.MayEnd = first.ID == 0
	if e.Log, err = eras.Open(ctx, c.Host, c.Metrics, first); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	var steering sync.WaitGroup
	steering.Go(func() { e.steer(ctx) })
	e.stop = func() { cancel(); steering.Wait() }
	return e, nil
}

func (e *switched) era(of service.Era, s Start) eras.Era {
	return eras.Era{Era: of, Start: func(ctx context.Context, h engine.Host, metrics prometheus.Registerer) (engine.Engine, error) {
		c := e.config
		c.Host, c.Metrics, c.Options, c.Group, c.Dir = h, metrics, s.Options, replica.EraIdentity(c.Group, of.ID), filepath.Clean(replica.EraDir(c.Dir, of.ID))
		if e.o.isReady() {
			c.Bootstrap = nil
		}
		if err := os.MkdirAll(c.Dir, 0o700); err != nil {
			return nil, err
		}
		return s.Driver.New(ctx, c)
	}}
}

func (e *switched) steer(ctx context.Context) {
	for due := e.o.due; ctx.Err() == nil && !e.step(ctx); {
		select {
		case <-time.After(25 * time.Millisecond):
		case <-due:
			due = nil
		case <-ctx.Done():
		}
	}
}

// step reports whether nothing is left to do. What fails is tried again.
func (e *switched) step(ctx context.Context) (settled bool) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	switch s, finished := e.State(), e.o.finished.Load(); {
	case s.Now.ID == 0 && s.Next == 0:
		_ = e.Prepare(ctx, e.era(service.Era{Number: 1, ID: 1}, e.o.to))
	case finished != nil && (s.Now.ID == 0 || s.HasBefore):
		_ = e.Finish(ctx, *finished)
	case s.Now.ID == 0 && s.NextStatus.Err != nil:
		_ = e.Cancel(ctx)
	case s.Now.ID == 0:
		if e.o.sealed.Load() || !e.Warm(ctx) || s.NextStatus.Role != engine.RoleLeader || e.Status().Role != engine.RoleLeader {
			return false
		}
		e.o.mu.Lock()
		e.o.aligned = e.config.Self
		e.o.mu.Unlock()
		if e.o.isDue() && e.Seal(ctx) == nil {
			e.o.sealed.Store(true)
		}
	case !s.Anchored:
		e.o.sealed.Store(true)
		e.anchor(ctx, s)
	case finished == nil:
		e.o.mu.Lock()
		defer e.o.mu.Unlock()
		if e.o.anchored[e.config.Self].IsZero() {
			e.o.anchored[e.config.Self] = time.Now()
		}
		have, voters := len(e.o.anchored), e.Status().Membership.Voters()
		enough := have >= voters || have > voters/2 && time.Since(e.o.anchored[e.config.Self]) > time.Second
		if enough && (e.o.cluster.Load() != nil || e.o.hurry.Load()) {
			e.o.finished.Store(&s.Now)
		}
	default:
		return true
	}
	return false
}

func (e *switched) anchor(ctx context.Context, s eras.State) {
	c := e.o.cluster.Load()
	if c == nil {
		if at := e.config.Host.(*host).at(); at > s.Now.Base && e.o.hurry.Load() {
			_ = e.Snapshot(ctx, at, state{at, 100})
		}
		return
	}
	own, leader := c.replicaOf(e.config.Self), c.replicaOf(e.Status().Leader)
	switch {
	case own == nil:
	case !own.LacksState():
		if status := own.Status(); status.Applied > s.Now.Base && status.Machine.State == "running" {
			_, _ = own.Snapshot(ctx)
		}
	case leader != nil && leader != own && e.Status().Commit > s.Now.Base:
		_ = own.TakeState(ctx, func(ctx context.Context, w io.Writer) error { _, err := leader.GiveState(ctx, w); return err })
	}
}

func (c *cluster) replicaOf(id engine.NodeID) *replica.Group {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, n := range c.nodes {
		if n.id == id {
			return n.g
		}
	}
	return nil
}

func (e *switched) Propose(batch []engine.Proposal) {
	if e.o.countdown.Add(-1) == 0 {
		e.o.makeDue()
	}
	e.Log.Propose(batch)
}

func (e *switched) ReadIndexAsync(done func(engine.Position, error)) {
	e.Read(context.Background(), false, done)
}

func (e *switched) ReadIndexAtFollower(done func(engine.Position, error)) {
	e.Read(context.Background(), true, done)
}

func (e *switched) Snapshot(ctx context.Context, at engine.Position, payload io.WriterTo) error {
	e.snapshot <- struct{}{}
	defer func() { <-e.snapshot }()
	return e.Log.Snapshot(ctx, at, payload)
}

// Transfer waits for a seal that is due, which would undo it.
func (e *switched) Transfer(ctx context.Context, to engine.NodeID) error {
	if e.o.isDue() && !e.o.transferred.Swap(true) {
		time.Sleep(300 * time.Millisecond)
	}
	return e.Log.Transfer(ctx, to)
}

// Change waits for the end of the switch.
func (e *switched) Change(ctx context.Context, change engine.Change, basedOn uint64) error {
	e.o.hurry.Store(true)
	e.o.makeDue()
	current := basedOn == e.Status().Membership.ID
	for s := e.State(); (s.Now.ID == 0 || s.HasBefore) && ctx.Err() == nil && e.Status().Role != engine.RoleStopped; s = e.State() {
		time.Sleep(10 * time.Millisecond)
		if current {
			basedOn = e.Status().Membership.ID
		}
	}
	return e.Log.Change(ctx, change, basedOn)
}

func (e *switched) Close(ctx context.Context) error {
	e.stop()
	return e.Log.Close(ctx)
}
