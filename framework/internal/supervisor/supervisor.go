package supervisor

import (
	"context"
	"iter"
	"log/slog"
	"maps"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/framework/internal/engineswitch"
	"github.com/diarchy/diarchy/framework/internal/gossip"
	"github.com/diarchy/diarchy/framework/internal/identity"
	"github.com/diarchy/diarchy/framework/internal/lineage"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/framework/internal/probation"
	"github.com/diarchy/diarchy/framework/internal/resources"
	"github.com/diarchy/diarchy/framework/internal/rollcall"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/diarchy/diarchy/storage/sharedlog"
	"github.com/prometheus/client_golang/prometheus"
)

// Config is what a Supervisor needs of its node. framework.NodeConfig documents the settings.
type Config struct {
	ID      engine.NodeID
	Name    string
	Tick    time.Duration
	Now     func() time.Time
	Engines map[string]engine.Driver

	Machines func(group, machine string) (fsm.Factory, error)
	Metrics  prometheus.Registerer // may be nil

	// These are passed on to each replica.
	Streams                       engine.Streams
	Heartbeat, Election           time.Duration
	StallAfter, MachineStallAfter time.Duration
	DiskFaults                    *engine.DiskFaults
	SharedLog                     *sharedlog.Log
	Snapshots                     replica.SnapshotPolicy
	Queues                        replica.QueueLimits
	Switcher                      *engineswitch.Config

	Dir       *datadir.Dir
	Identity  *identity.Identity
	Views     *view.Latest
	Gossip    *gossip.Listener
	Others    *peercalls.Nodes
	Room      *resources.Watch
	RollCall  *rollcall.Caller
	Lineage   *lineage.Keeper
	Probation *probation.Watch

	Running context.Context // ends when the node begins to close
	Changed *notify.Signal  // raised when the node's replicas, cluster or registration change
	Log     *slog.Logger
}

// A Supervisor holds a node's replicas.
//
// Invariants:
//   - a Table is never modified: a changed copy replaces it in the field "table". At
//     first only OpenNode does this, then only the reconciler;
//   - each replica in "table" is running, being opened, or waiting to be opened again.
type Supervisor struct {
	*shared
	table atomic.Pointer[Table]
}

// New returns a Supervisor without replicas. Its methods that only read may be called at once, and the others after
// Configure. The two steps are needed because several parts in Config read the replicas.
func New() *Supervisor {
	sup := new(Supervisor)
	sup.table.Store(&Table{})
	return sup
}

// Configure must be called once, before a replica is started.
func (sup *Supervisor) Configure(c Config) {
	sup.shared = &shared{cfg: c, neighbours: replica.NewNeighbours(), recovering: make(recoverySlots, recoveriesAtOnce)}
}

// Table holds the replicas of this node.
type Table struct {
	ByID   map[engine.UUID]*Replica
	ByName map[string]*Replica
}

// with returns a copy of the table. If the parameter "in" is true, the copy contains r,
// otherwise it does not.
func (t *Table) with(r *Replica, in bool) *Table {
	all := make([]*Replica, 0, len(t.ByID)+1)
	for id, x := range t.ByID {
		if id != r.GroupID {
			all = append(all, x)
		}
	}
	if in {
		all = append(all, r)
	}
	return newTable(all)
}

func newTable(all []*Replica) *Table {
	t := &Table{ByID: make(map[engine.UUID]*Replica, len(all)), ByName: make(map[string]*Replica, len(all))}
	for _, r := range all {
		t.ByID[r.GroupID], t.ByName[r.Info().Name] = r, r
	}
	return t
}

// All returns the replicas that the node has now.
func (sup *Supervisor) All() *Table { return sup.table.Load() }

// Get returns a group's replica, or nil.
func (sup *Supervisor) Get(id engine.UUID) *Replica { return sup.All().ByID[id] }

// Live returns a group's replica if it takes requests, or nil.
func (sup *Supervisor) Live(id engine.UUID) *replica.Group {
	if r := sup.Get(id); r != nil {
		return r.Live()
	}
	return nil
}

// Put enters a replica into the table, under the name that its group has now.
func (sup *Supervisor) Put(r *Replica) { sup.table.Store(sup.All().with(r, true)) }

// Start puts a replica in the table and runs it.
func (sup *Supervisor) Start(record datadir.Record) {
	r := sup.newReplica(record)
	sup.Put(r)
	go r.run(sup.cfg.Running, func() {})
	sup.cfg.Changed.Raise()
}

// dropTimeout is the time that the method "stop" gives a replica to close in order.
const dropTimeout = 3 * time.Second

// Stop takes a replica out of the table, stops it and waits until it has ended.
func (sup *Supervisor) Stop(ctx context.Context, r *Replica) {
	ctx, cancel := context.WithTimeout(ctx, dropTimeout)
	defer cancel()
	sup.table.Store(sup.All().with(r, false))
	r.BeginStop(ctx)
	<-r.done
	sup.cfg.Changed.Raise()
}

// Close stops all replicas at the same time, and waits until they have ended.
func (sup *Supervisor) Close(ctx context.Context) {
	replicas := sup.All().ByID
	for _, r := range replicas {
		r.BeginStop(ctx)
	}
	for _, r := range replicas {
		<-r.done
	}
}

// Membership returns a group's members as this node's replica knows them; none if it does not run.
func (sup *Supervisor) Membership(id engine.UUID) engine.Membership {
	if g := sup.Live(id); g != nil {
		return g.EngineStatus().Membership
	}
	return engine.Membership{}
}

// FreeSpace makes the replicas get rid of what they can, while this node is low on memory or disk, and its leaders while
// another is. They take their snapshots one after the other, and in a fifth of the time at most.
func (sup *Supervisor) FreeSpace(ctx context.Context) {
	for sup.cfg.Room.AwaitShortage(ctx, func() bool { return len(sup.cfg.Room.Shortages()) > 0 }) {
		began, short := time.Now(), len(sup.cfg.Room.Lacking()) > 0
		for _, h := range sup.All().ByID {
			if g := h.Live(); g != nil && ctx.Err() == nil && (short || Leads(g)) {
				resources.AwaitDisk(ctx, func() { g.GiveUpRoom(ctx, sup.cfg.Room.DiskNow().Free) }) // the snapshot of the replica before may have changed it
			}
		}
		notify.Sleep(ctx, max(time.Second, 4*time.Since(began)))
	}
}

// IDs implements resources.Replicas.
func (sup *Supervisor) IDs() iter.Seq[engine.UUID] { return maps.Keys(sup.All().ByID) }

// Groups yields the replicas' groups, as their records have them.
func (sup *Supervisor) Groups(yield func(service.GroupInfo) bool) {
	for _, r := range sup.All().ByID {
		if !yield(r.Info()) {
			return
		}
	}
}
