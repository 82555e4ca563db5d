package framework

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/internal/donor"
	"github.com/diarchy/diarchy/framework/internal/room"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/base/flow/stall"
)

// aside is the part of a node that lets its followers stand aside while it is short, and brings them back.
// health/aside.go has the rules. For memory it closes their machines (replica/aside.go), and starts them again
// when their states fit. For disk it stops their logs (node_aside_log.go).
//
// A replica without a machine can take no snapshot. It copies its leader's state to its disk instead, so
// that its log stays short. It also does so before it comes back: its log leads through states that did not fit.
//
// Only the goroutine of the method "run" uses the fields, unless they say otherwise.
type aside struct {
	nodeEnv
	replicas *replicaSet
	survey   *survey

	notes map[engine.UUID]*asideNotes
	// calmAt is when the memory of an attempt that was given up is free again. Until then, the shortage
	// that it has caused closes no other machine.
	calmAt time.Time
	// lookAt is when to look after the replicas that stand aside.
	lookAt time.Time
	// busy is set while another goroutine copies states and starts machines. That one sets copyAt, the end
	// of a pause that leaves the leaders time for their own snapshots.
	busy    atomic.Bool
	copyAt  time.Time
	working sync.WaitGroup
}

type asideReplica struct {
	*hosted
	g *replica.Group
	*asideNotes
}

// asideNotes is what the node remembers of a replica.
type asideNotes struct {
	number uint64    // of its newest command when the shortage began
	short  bool      // "number" is set
	busy   time.Time // when it was first seen past that command
	size   int64     // of the group's state, when a machine last told it
	needed bool      // it has come back because of health.MustComeBack
	// returnedAt is when it last started its machine again, and hasFailed says that it stood aside soon after that.
	returnedAt time.Time
	hasFailed  bool
	permits    health.Permits
	// permitAt is when to decide again how far its log may go into the disk's reserve.
	permitAt time.Time
	returns  health.Returns
	copyTime stall.Timeout
	// The pause after a copy that failed, and its end. While aside.busy is set, they belong to that goroutine.
	retryPause time.Duration
	retryAt    time.Time
}

const (
	asideEvery = 100 * time.Millisecond
	calmAfter  = 2 * time.Second
	// copyTimeout keeps a copy that hangs from holding up the node's other replicas for ever.
	copyTimeout = 10 * time.Minute
	// returnSettles is how long a replica must stay back, with the time for its copy, for its return to count.
	returnSettles = copyTimeout

	retryPauseMin, retryPauseMax = 2 * time.Second, 5 * time.Minute
)

func (a *aside) run(ctx context.Context) {
	defer a.working.Wait()
	for !a.dir.Volatile && a.room.AwaitShortage(ctx, func() bool { return len(a.room.Lacking()) > 0 }) {
		for again := true; again && ctx.Err() == nil; {
			short, disk := a.room.Memory().Left() < 0, a.room.Disk()
			executing, standing := a.watch(short)
			if short {
				a.closeMachines(ctx, executing)
			} else {
				a.calmAt = time.Time{}
			}
			if len(standing) > 0 && !time.Now().Before(a.lookAt) {
				a.lookAfter(ctx, standing)
				a.lookAt = time.Now().Add(a.cfg.Tick)
			}
			a.permitLogs(ctx, slices.Concat(executing, standing), disk)
			again = short || disk.Left() < 0 || len(standing) > 0
			notify.Sleep(ctx, asideEvery+time.Duration(len(executing))*time.Millisecond/4) // each costs its leader a report
		}
	}
}

// watch brings the field "notes" up to date, and returns the replicas with and without a machine. It leaves
// out the system group, which is small, and which the operator needs to end a shortage.
func (a *aside) watch(short bool) (executing, standing []*asideReplica) {
	notes := map[engine.UUID]*asideNotes{}
	for _, h := range a.replicas.all().byID {
		g := h.live.Load()
		if g == nil || h.info().System {
			continue
		}
		r := &asideReplica{h, g, cmp.Or(a.notes[h.id], new(asideNotes))}
		if notes[h.id] = r.asideNotes; !short {
			r.short, r.busy = false, time.Time{}
		}
		if g.StandsAside() {
			standing = append(standing, r)
		} else if g.CanStandAside() {
			executing = append(executing, r)
		}
	}
	a.notes = notes
	return executing, standing
}

// busyFor returns the time since the replica's first command in this shortage.
func (r *asideNotes) busyFor(number uint64) time.Duration {
	if !r.short {
		r.short, r.number = true, number
	}
	if r.busy.IsZero() || number == r.number {
		r.busy = time.Now()
	}
	return time.Since(r.busy)
}

// closeMachines lets those replicas stand aside that must. It asks only their leaders: it is in a hurry,
// and another member may hang.
func (a *aside) closeMachines(ctx context.Context, replicas []*asideReplica) {
	ask, before := map[engine.NodeID][]engine.UUID{}, map[*asideReplica]uint64{}
	for _, r := range replicas {
		switch s := r.g.Status(); {
		case !r.needed && (s.Machine.Aside || health.MustStopLoading(&s, r.room.Memory())): // the state does not fit
			r.standAside(r.room.Memory())
			a.calmAt = time.Now().Add(calmAfter)
		case s.Leader != "" && s.Leader != r.cfg.ID:
			ask[s.Leader], before[r] = append(ask[s.Leader], r.id), s.Number
		}
	}
	if time.Now().Before(a.calmAt) {
		return
	}
	answers := a.survey.askEach(ctx, ask)
	memory := a.room.Memory()
	for r, number := range before {
		own, leader := r.g.Status(), answers.On(r.id).Best()
		if !leader.Status.Reachable && own.Number > number && health.Executes(&own) { // it does not answer, but evidently takes commands
			leader.Status = service.ReplicaStatus{Role: engine.RoleLeader.String(), Machine: own.Machine}
		}
		if health.MustStandAside(&own, &leader, memory, r.busyFor(own.Number)) {
			r.size = own.Usage.Size
			r.standAside(memory)
		}
	}
}

func (r *asideReplica) standAside(memory service.Room) {
	r.log.Warn("replica stands aside", "group", r.info().Name, "because", health.DescribeShortage(r.cfg.Name, memory))
	r.needed, r.hasFailed = false, time.Since(r.returnedAt) < returnSettles
	r.returns.Left(time.Now())
	r.g.StandAside()
}

// lookAfter brings those replicas back that are needed or fit, and keeps the logs of the others short.
func (a *aside) lookAfter(ctx context.Context, replicas []*asideReplica) {
	answers := a.ask(ctx, replicas)
	memory, idle := a.room.Memory(), !a.busy.Load()
	var returns, copies []func()
	for _, r := range replicas {
		reports := answers.On(r.id)
		own, leader := reports[r.cfg.ID], reports.Best()
		durable, from := own.Durable || leader.Durable, &leader.Status
		if health.Executes(from) {
			r.size = room.MemoryToReturn(from, durable)
		} else if durable {
			r.size = 0
		}
		canCopy := leader.Leads() && health.Executes(from) && from.Era.ID == own.Status.Era.ID && from.Applied > own.Status.Snapshot
		canCopy = canCopy && donor.MayCopy(&from.Machine, &own.Status.Machine)
		switch {
		case health.MustComeBack(r.cfg.ID, reports):
			r.log.Warn("replica comes back, because no other voter has a machine", "group", r.info().Name)
			r.needed = true
			r.g.ComeBack()
		case !idle || !r.g.StandsAside():
		case r.returns.Due(time.Now(), memory, r.size):
			r.returns.Attempt(time.Now(), memory, r.size)
			memory.Free -= r.size
			r.returnedAt = time.Now()
			isFromCopy := canCopy && room.ReturnsFromCopy(&own.Status, from, durable, r.hasFailed)
			returns = append(returns, func() {
				if isFromCopy {
					r.copyState(ctx, from.Node)
				}
				r.comeBack(ctx)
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
					room.AwaitDisk(ctx, job)
				}
			}
			a.copyAt = time.Now().Add(time.Since(began))
			a.busy.Store(false)
		})
	}
}

// ask gets the reports of all replicas of some groups. It does not wait long, because no machine is closed meanwhile.
func (a *aside) ask(ctx context.Context, replicas []*asideReplica) health.Survey {
	ask := map[engine.NodeID][]engine.UUID{}
	for _, r := range replicas {
		for _, id := range service.SortedIDs(append(memberIDs(r.g.EngineStatus().Membership), r.cfg.ID)) {
			ask[id] = append(ask[id], r.id)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, a.cfg.CallTimeout/2)
	defer cancel()
	return a.survey.askEach(ctx, ask)
}

// copyState makes the leader's state this replica's snapshot. If that fails, the replica still has its log.
// It may use a part of the disk's reserve, because nothing else shortens that log.
func (r *asideReplica) copyState(ctx context.Context, leader engine.NodeID) {
	ctx, cancel := r.copyTime.Begin(ctx, copyTimeout)
	defer cancel()
	pointless := func() bool {
		s := r.g.EngineStatus()
		return s.Leader != leader || s.Warning != "" || !r.g.StandsAside() || health.NearlyOut(r.room.Disk())
	}
	if pointless() {
		return
	}
	ctx, end := peer.WaitUnless(ctx, pointless)
	defer end()
	err := r.others.TakeState(ctx, r.g, r.id, leader)
	if err == nil {
		r.retryPause = 0
		return
	}
	r.retryPause = min(max(2*r.retryPause, retryPauseMin), retryPauseMax)
	r.retryAt = time.Now().Add(r.retryPause)
	if ctx.Err() == nil {
		r.log.Warn("a replica that stands aside could not copy its leader's state", "group", r.info().Name, "err", err)
	}
}

// comeBack starts the machine, and gives it some time to load before the next one starts.
func (r *asideReplica) comeBack(ctx context.Context) {
	if r.room.Memory().Left() < 0 {
		return
	}
	r.log.Info("replica comes back", "group", r.info().Name)
	r.g.ComeBack()
	ctx, cancel := context.WithTimeout(ctx, 10*r.cfg.Tick)
	defer cancel()
	for ctx.Err() == nil && !r.g.StandsAside() && r.g.Status().Machine.Aside {
		notify.Sleep(ctx, asideEvery/10)
	}
}
