package replica

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/budget"
	"github.com/diarchy/diarchy/internal/node/replica/internal/applyqueue"
	"github.com/diarchy/diarchy/internal/node/replica/internal/cadence"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/consumers"
	"github.com/diarchy/diarchy/internal/node/replica/internal/datadir"
	"github.com/diarchy/diarchy/internal/node/replica/internal/digests"
	"github.com/diarchy/diarchy/internal/node/replica/internal/fsmhandle"
	"github.com/diarchy/diarchy/internal/node/replica/internal/instance"
	"github.com/diarchy/diarchy/internal/node/replica/internal/keys"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/internal/node/replica/internal/pending"
	"github.com/diarchy/diarchy/internal/node/replica/internal/progress"
	"github.com/diarchy/diarchy/internal/node/replica/internal/recorder"
	"github.com/diarchy/diarchy/internal/node/replica/internal/slot"
	"github.com/diarchy/diarchy/internal/node/replica/internal/staging"
)

// shared is the part of the applier that is safe for concurrent use. It has nothing that a Playback lacks: see member.
type shared struct {
	*retained
	cfg      *GroupConfig
	log      *slog.Logger
	origin   uint64
	openedAt time.Time // by the clock GroupConfig.Now
	source   logSource // set once, before the applier starts
	queue    *applyqueue.Queue[applier]
	pending  *pending.Table
	valves   valves
	dataDir  datadir.Dir
	staged   *staging.Store
	ctx      context.Context
	cancel   context.CancelFunc
	done     chan struct{}
	loaded   chan struct{} // closed when the first machine has loaded its state

	progress         *progress.Tracker
	handle           *fsmhandle.Handle
	upgrading        atomic.Pointer[pendingUpgrade] // nil unless an upgrade waits for its outcome; never modified
	snapshotFailures snapshotFailures
	usage            usage
	machineTimers    machineTimers
	seedIsDue        atomic.Bool // the group's first machine takes a seed, and can still get one
	noticeFailure    atomic.Pointer[noticeFailure]
	snapshotBytes    atomic.Int64 // bytes written so far of the current snapshot; -1 for none
	changed          func()
	closing          sync.WaitGroup // counts the goroutines that close replaced machines
	launcher         *instance.Launcher
	kept             atomic.Pointer[keptState] // of the last upgrade
	compared         atomic.Pointer[service.DigestReport]
	renumbering      atomic.Bool // the group was recovered, and its numbers may not have jumped yet (see numbers.go)
	queried          atomic.Bool // a client has read from this replica since the last call of gather
	metrics          *groupMetrics
	level            atomic.Int32                 // replicatedState.level
	skipped          atomic.Pointer[[]uint64]     // replicatedState.skipped
	limits           atomic.Pointer[codec.Limits] // replicatedState.limits
	keys             atomic.Pointer[keys.Table]   // replicatedState.keys
	consumers        consumerView                 // replicatedState.consumers
	lastSkip         atomic.Pointer[service.SkippedCommand]
	postponed        postponedReads
	retries          retries
	departure        departure

	captures       captures
	newestSnapshot atomic.Pointer[cadence.Snapshot] // never nil, and never modified
	trail          digests.Trail
	checker        stateChecker
	buildOrigin    buildOrigin
	isCuttingLog   atomic.Bool // for a new member: see formerBuild
	retention      retention
	reloadSpace    reloadSpace

	recorder recorder.Recorder // for inspection
}

func newShared(c *GroupConfig, origin uint64, dir datadir.Dir, st *staging.Store, changed func()) *shared {
	s := &shared{
		cfg: c, log: c.Logger, origin: origin, openedAt: c.Now(),
		queue: applyqueue.New[applier](c.Queues.RingBytes), pending: pending.New(c.Queues.Proposals, c.Queues.ProposalBytes),
		retained: newRetained(c.Queues), dataDir: dir, staged: st, done: make(chan struct{}), loaded: make(chan struct{}),
		changed: changed, metrics: newGroupMetrics(), valves: newValves(c),
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.captures.replica, s.captures.slot = s, slot.New()
	s.retention.replica = s
	s.machineTimers.due.earlier = make(chan struct{}, 1)
	s.progress = progress.New(historyOf(c.Identity, FirstHistory(c.Identity.ID)), s.queue.EndGathering)
	s.postponed.none = make(chan struct{}, 1)
	s.snapshotBytes.Store(-1)
	s.newestSnapshot.Store(new(cadence.Snapshot))
	s.handle = fsmhandle.New(life.New(time.Now()))
	s.level.Store(int32(max(1, c.CreatedLevel)))
	s.limits.Store(&codec.Limits{Limits: c.Limits})
	s.keys.Store(keys.New(c.Limits))
	s.consumers.Store(new(consumers.Table))
	s.consumers.changes = notify.New()
	s.launcher = newLauncher(c, dir, func() service.Limits { return s.limits.Load().Limits })
	s.skipped.Store(new([]uint64))
	s.renumbering.Store(c.Identity.Incarnation != 0)
	return s
}

func newLauncher(c *GroupConfig, dir datadir.Dir, limits func() service.Limits) *instance.Launcher {
	l := &instance.Launcher{Dirs: instance.NewDirs(dir.FS, dir.Root), Budget: c.MachineBudget, First: c.Machine, Later: c.Machines}
	if l.Budget == nil {
		var disk budget.Gauge
		if c.TempBudget != nil {
			disk = c.TempBudget.Disk
		}
		l.Budget = budget.New(string(c.Self), nil, disk)
	}
	if c.CreatedLevel >= level.MachineLimits {
		l.Limits = limits
	}
	return l
}

// life returns the present state of the machine's life. It takes no lock.
func (s *shared) life() *life.State { return s.handle.Life() }

// whileOpen returns a context that also ends when the replica is closed.
func (s *shared) whileOpen(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	unwatch := context.AfterFunc(s.ctx, cancel)
	return ctx, func() {
		unwatch()
		cancel()
	}
}
