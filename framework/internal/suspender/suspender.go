package suspender

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/framework/internal/resources"
	"github.com/diarchy/diarchy/framework/internal/supervisor"
	"github.com/diarchy/diarchy/framework/internal/survey"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/base/flow/stall"
	"github.com/diarchy/diarchy/internal/node/donor"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// Config is what a Suspender needs of its node. framework.NodeConfig documents the settings.
type Config struct {
	ID          engine.NodeID
	Name        string
	Tick        time.Duration
	CallTimeout time.Duration

	Dir      *datadir.Dir
	Others   *peercalls.Nodes
	Room     *resources.Watch
	Replicas *supervisor.Supervisor
	Survey   *survey.Surveyor
	Log      *slog.Logger
}

// A Suspender suspends and resumes followers. Only the goroutine of Run uses the fields, unless they say otherwise.
type Suspender struct {
	cfg *Config

	histories map[engine.UUID]*history
	// calmAt is when the memory of an attempt that was given up is free again. Until then, the shortage
	// that it has caused closes no other machine.
	calmAt time.Time
	// nextCheck is when to check the suspended replicas again.
	nextCheck time.Time
	// busy is set while another goroutine copies states and starts machines. That one sets copyAt, the end
	// of a pause that leaves the leaders time for their own snapshots.
	busy    atomic.Bool
	copyAt  time.Time
	working sync.WaitGroup
}

// New returns a Suspender. The node must run Run.
func New(c Config) *Suspender { return &Suspender{cfg: &c} }

// A follower is a running replica, with what the Suspender remembers of it.
type follower struct {
	*supervisor.Replica
	cfg *Config
	g   *replica.Group
	*history
}

// history is what the node remembers of a replica.
type history struct {
	number uint64    // of its newest command when the shortage began
	short  bool      // "number" is set
	busy   time.Time // when it was first seen past that command
	size   int64     // of the group's state, when a machine last told it
	needed bool      // it has resumed because of health.MustComeBack
	// returnedAt is when it last started its machine again, and hasFailed says that it was suspended soon after that.
	returnedAt time.Time
	hasFailed  bool
	permits    health.Permits
	// permitAt is when to decide again how far its log may go into the disk's reserve.
	permitAt time.Time
	returns  health.Returns
	copyTime stall.Timeout
	// The pause after a copy that failed, and its end. While Suspender.busy is set, they belong to that goroutine.
	retryPause time.Duration
	retryAt    time.Time
}

const (
	pollInterval = 100 * time.Millisecond
	calmAfter    = 2 * time.Second
	// copyTimeout keeps a copy that hangs from holding up the node's other replicas for ever.
	copyTimeout = 10 * time.Minute
	// returnSettles is how long a replica must run again, with the time for its copy, for its resumption to count.
	returnSettles = copyTimeout

	retryPauseMin, retryPauseMax = 2 * time.Second, 5 * time.Minute
)

// Run suspends and resumes followers until ctx ends. It is idle while the node has enough memory and disk.
func (a *Suspender) Run(ctx context.Context) {
	defer a.working.Wait()
	for !a.cfg.Dir.Volatile && a.cfg.Room.AwaitShortage(ctx, func() bool { return len(a.cfg.Room.Lacking()) > 0 }) {
		for again := true; again && ctx.Err() == nil; {
			short, disk := a.cfg.Room.Memory().Left() < 0, a.cfg.Room.Disk()
			executing, standing := a.classify(short)
			if short {
				a.closeMachines(ctx, executing)
			} else {
				a.calmAt = time.Time{}
			}
			if len(standing) > 0 && !time.Now().Before(a.nextCheck) {
				a.resumeOrCopy(ctx, standing)
				a.nextCheck = time.Now().Add(a.cfg.Tick)
			}
			a.permitLogs(ctx, slices.Concat(executing, standing), disk)
			again = short || disk.Left() < 0 || len(standing) > 0
			notify.Sleep(ctx, pollInterval+time.Duration(len(executing))*time.Millisecond/4) // each costs its leader a report
		}
	}
}

// classify brings the field "notes" up to date, and returns the replicas with and without a machine. It leaves
// out the system group, which is small, and which the operator needs to end a shortage, and replicas whose state may be
// only in memory.
func (a *Suspender) classify(short bool) (executing, standing []*follower) {
	notes := map[engine.UUID]*history{}
	for _, h := range a.cfg.Replicas.All().ByID {
		g := h.Live()
		if g == nil || h.Info().System || h.FilesGone() != nil {
			continue
		}
		r := &follower{h, a.cfg, g, cmp.Or(a.histories[h.GroupID], new(history))}
		if notes[h.GroupID] = r.history; !short {
			r.short, r.busy = false, time.Time{}
		}
		if g.StandsAside() {
			standing = append(standing, r)
		} else if g.CanStandAside() {
			executing = append(executing, r)
		}
	}
	a.histories = notes
	return executing, standing
}

// busyFor returns the time since the replica's first command in this shortage.
func (r *history) busyFor(number uint64) time.Duration {
	if !r.short {
		r.short, r.number = true, number
	}
	if r.busy.IsZero() || number == r.number {
		r.busy = time.Now()
	}
	return time.Since(r.busy)
}

// closeMachines suspends the replicas whose memory is needed. It asks only their leaders: it is in a hurry,
// and another member may hang.
func (a *Suspender) closeMachines(ctx context.Context, replicas []*follower) {
	ask, before := map[engine.NodeID][]engine.UUID{}, map[*follower]uint64{}
	for _, r := range replicas {
		switch s := r.g.Status(); {
		case !r.needed && (s.Machine.Aside || health.MustStopLoading(&s, r.cfg.Room.Memory())): // the state does not fit
			r.suspend(r.cfg.Room.Memory())
			a.calmAt = time.Now().Add(calmAfter)
		case s.Leader != "" && s.Leader != r.cfg.ID:
			ask[s.Leader], before[r] = append(ask[s.Leader], r.GroupID), s.Number
		}
	}
	if time.Now().Before(a.calmAt) {
		return
	}
	answers := a.cfg.Survey.AskNodes(ctx, ask)
	memory := a.cfg.Room.Memory()
	for r, number := range before {
		own, leader := r.g.Status(), answers.On(r.GroupID).Best()
		if !leader.Status.Reachable && own.Number > number && health.Executes(&own) { // it does not respond, but evidently takes commands
			leader.Status = service.ReplicaStatus{Role: engine.RoleLeader.String(), Machine: own.Machine}
		}
		if health.MustStandAside(&own, &leader, memory, r.busyFor(own.Number)) {
			r.size = own.Usage.Size
			r.suspend(memory)
		}
	}
}

func (r *follower) suspend(memory service.Room) {
	r.cfg.Log.Warn("replica stands aside", "group", r.Info().Name, "because", health.DescribeShortage(r.cfg.Name, memory))
	r.needed, r.hasFailed = false, time.Since(r.returnedAt) < returnSettles
	r.returns.Left(time.Now())
	r.g.StandAside()
}

// resumeOrCopy brings those replicas back that are needed or fit, and keeps the logs of the others short.
func (a *Suspender) resumeOrCopy(ctx context.Context, replicas []*follower) {
	answers := a.ask(ctx, replicas)
	memory, idle := a.cfg.Room.Memory(), !a.busy.Load()
	var returns, copies []func()
	for _, r := range replicas {
		reports := answers.On(r.GroupID)
		own, leader := reports[r.cfg.ID], reports.Best()
		durable, from := own.Durable || leader.Durable, &leader.Status
		if health.Executes(from) {
			r.size = resources.MemoryToReturn(from, durable)
		} else if durable {
			r.size = 0
		}
		canCopy := leader.Leads() && health.Executes(from) && from.Era.ID == own.Status.Era.ID && from.Applied > own.Status.Snapshot
		canCopy = canCopy && donor.MayCopy(&from.Machine, &own.Status.Machine)
		switch {
		case health.MustComeBack(r.cfg.ID, reports):
			r.cfg.Log.Warn("replica comes back, because no other voter has a machine", "group", r.Info().Name)
			r.needed = true
			r.g.ComeBack()
		case !idle || !r.g.StandsAside():
		case r.returns.Due(time.Now(), memory, r.size):
			r.returns.Attempt(time.Now(), memory, r.size)
			memory.Free -= r.size
			r.returnedAt = time.Now()
			isFromCopy := canCopy && resources.ReturnsFromCopy(&own.Status, from, durable, r.hasFailed)
			returns = append(returns, func() {
				if isFromCopy {
					r.copyState(ctx, from.Node)
				}
				r.resume(ctx)
			})
		case canCopy && from.Snapshot > own.Status.Snapshot && !time.Now().Before(a.copyAt) && !time.Now().Before(r.retryAt):
			copies = append(copies, func() { r.copyState(ctx, from.Node) })
		}
	}
	if jobs := append(returns, copies...); len(jobs) > 0 {
		a.busy.Store(true)
		a.working.Go(func() {
			began := time.Now()
			for _, job := range jobs {
				if ctx.Err() == nil {
					resources.AwaitDisk(ctx, job)
				}
			}
			a.copyAt = time.Now().Add(time.Since(began))
			a.busy.Store(false)
		})
	}
}

// ask gets the reports of all replicas of some groups. It does not wait long, because no machine is closed meanwhile.
func (a *Suspender) ask(ctx context.Context, replicas []*follower) health.Survey {
	ask := map[engine.NodeID][]engine.UUID{}
	for _, r := range replicas {
		for _, id := range service.SortedIDs(append(peercalls.MemberIDs(r.g.EngineStatus().Membership), r.cfg.ID)) {
			ask[id] = append(ask[id], r.GroupID)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, a.cfg.CallTimeout/2)
	defer cancel()
	return a.cfg.Survey.AskNodes(ctx, ask)
}

// copyState makes the leader's state this replica's snapshot. If that fails, the replica still has its log.
// It may use a part of the disk's reserve, because nothing else shortens that log.
func (r *follower) copyState(ctx context.Context, leader engine.NodeID) {
	ctx, cancel := r.copyTime.Begin(ctx, copyTimeout)
	defer cancel()
	pointless := func() bool {
		s := r.g.EngineStatus()
		return s.Leader != leader || s.Warning != "" || !r.g.StandsAside() || health.NearlyOut(r.cfg.Room.Disk())
	}
	if pointless() {
		return
	}
	ctx, end := peer.WaitUnless(ctx, pointless)
	defer end()
	err := r.cfg.Others.TakeState(ctx, r.g, r.GroupID, leader)
	if err == nil {
		r.retryPause = 0
		return
	}
	r.retryPause = min(max(2*r.retryPause, retryPauseMin), retryPauseMax)
	r.retryAt = time.Now().Add(r.retryPause)
	if ctx.Err() == nil {
		r.cfg.Log.Warn("a replica that stands aside could not copy its leader's state", "group", r.Info().Name, "err", err)
	}
}

// resume starts the machine, and gives it some time to load before the next one starts.
func (r *follower) resume(ctx context.Context) {
	if r.cfg.Room.Memory().Left() < 0 {
		return
	}
	r.cfg.Log.Info("replica comes back", "group", r.Info().Name)
	r.g.ComeBack()
	ctx, cancel := context.WithTimeout(ctx, 10*r.cfg.Tick)
	defer cancel()
	for ctx.Err() == nil && !r.g.StandsAside() && r.g.Status().Machine.Aside {
		notify.Sleep(ctx, pollInterval/10)
	}
}

// permitLogs renews the permits of the logs that have asked for one. A permit ends with its shortage.
func (a *Suspender) permitLogs(ctx context.Context, replicas []*follower, disk service.Room) {
	replicas = slices.DeleteFunc(replicas, func(r *follower) bool {
		if disk.Left() >= 0 {
			r.RevokeLogPermit()
			r.permits = health.Permits{}
		}
		return !r.WantsLogPermit() || time.Now().Before(r.permitAt)
	})
	if len(replicas) == 0 {
		return
	}
	answers := a.ask(ctx, replicas)
	for _, r := range replicas {
		r.GrantLogPermit(r.permits.Next(time.Now(), r.cfg.ID, r.GroupID, answers, disk))
		r.permitAt = time.Now().Add(r.cfg.Tick)
	}
}
