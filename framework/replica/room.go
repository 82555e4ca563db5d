package replica

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// This file is what a replica does while a node is short of memory or disk. The leader refuses the
// commands that free no room unless a majority has room, and each replica that is short gets rid of what it can.

func (c *GroupConfig) shortages() []service.Shortage {
	if c.Shortages == nil {
		return nil
	}
	return c.Shortages()
}

// shortOf returns a function that reports whether this replica's own node is short of a resource.
func (c *GroupConfig) shortOf(r service.Resource) func() bool {
	return func() bool {
		return slices.ContainsFunc(c.shortages(), func(s service.Shortage) bool { return s.Node == c.Self && s.Resource == r })
	}
}

// isShort reports whether a node is known to be short of anything.
func (c *GroupConfig) isShort(id engine.NodeID) bool {
	return slices.ContainsFunc(c.shortages(), func(s service.Shortage) bool { return s.Node == id })
}

// notePeersAside sets peersAside, and reports whether there are any. They count as short, although their
// nodes may have room now that their machines are closed.
func (g *Group) notePeersAside(s *engine.Status) bool {
	var aside []service.Shortage
	for _, p := range s.Peers {
		if g.cfg.PeerState == nil {
			break
		}
		if r, _ := g.cfg.PeerState(p.Node); r.Machine.Aside {
			aside = append(aside, service.Shortage{Node: p.Node, Name: r.Name, Room: service.Room{Resource: service.Memory}, StandsAside: true})
		}
	}
	if aside == nil {
		g.peersAside.Store(nil)
		return false
	}
	g.peersAside.Store(new(aside))
	return true
}

// noRoom returns why this replica leads and refuses the commands that free no room, or "".
func (g *Group) noRoom() string {
	if short := g.blocking(g.cfg.shortages()); short != nil {
		return health.DescribeShortage(short.Name, short.Room)
	}
	return ""
}

// shouldMakeWay reports whether this leader's node is short, and the group could grow under another leader.
func (g *Group) shouldMakeWay() bool {
	if !g.cfg.isShort(g.cfg.Self) {
		return false
	}
	asFollower := slices.Clone(g.cfg.shortages())
	for i, s := range asFollower {
		asFollower[i].StandsAside = s.StandsAside || s.Node == g.cfg.Self
	}
	return g.blocking(asFollower) == nil
}

// blocking applies health.Blocking to what this replica knows. It returns nil unless the replica leads.
func (g *Group) blocking(shortages []service.Shortage) *service.Shortage {
	if len(shortages) > 0 && !g.CanStandAside() { // then no member can
		shortages = slices.Clone(shortages)
		for i := range shortages {
			shortages[i].StandsAside = false
		}
	}
	if aside := g.peersAside.Load(); aside != nil {
		shortages = slices.Concat(shortages, *aside)
	}
	if len(shortages) == 0 {
		return nil
	}
	s := g.consensus.status()
	if s.Role != engine.RoleLeader {
		return nil
	}
	return health.Blocking(shortages, s.Membership, func(id engine.NodeID) bool {
		return id == g.cfg.Self || slices.ContainsFunc(s.Peers, func(p engine.PeerProgress) bool {
			return p.Node == id && time.Since(p.Contact) <= health.SilenceMax
		})
	})
}

// screening has the commands that wait while the machine is asked whether they free room. Each batch
// has a goroutine, because a proposal must not block and a plugin may be slow.
type screening struct {
	commands atomic.Int64 // changed under mu

	mu    sync.Mutex
	bytes int
	last  chan struct{} // closed when the newest batch has left; nil before the first
}

// enter adds a batch, unless the queue is full. The batch must wait for the channel "turn" if that is
// not nil, and then call the function "leave".
func (s *screening) enter(cs []service.Command, limits QueueLimits) (turn <-chan struct{}, leave func()) {
	size := 0
	for i := range cs {
		size += len(cs[i].Data)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := int(s.commands.Load()); n > 0 && (n+len(cs) > limits.Proposals || s.bytes+size > limits.ProposalBytes) {
		return nil, nil
	}
	left := make(chan struct{})
	turn, s.last, s.bytes = s.last, left, s.bytes+size
	s.commands.Add(int64(len(cs)))
	return turn, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.bytes -= size
		s.commands.Add(-int64(len(cs)))
		close(left)
	}
}

// screen proposes the commands that free room, and refuses the others for the given reason. With the
// reason "" it proposes all, behind those that wait: no command overtakes another when a shortage ends.
func (g *Group) screen(ctx context.Context, why string, cs []service.Command, done func(int, service.Receipt, error)) {
	turn, leave := g.screening.enter(cs, g.cfg.Queues)
	if leave == nil {
		for i := range cs {
			g.a.metrics.full.Inc()
			g.a.metrics.failed(engine.ErrBusy)
			done(i, service.Receipt{}, engine.ErrBusy)
		}
		return
	}
	cs = slices.Clone(cs) // the caller may reuse them when ProposeAsync has returned
	for i := range cs {
		cs[i].Data = slices.Clone(cs[i].Data)
	}
	go func() {
		defer leave()
		refused := map[int]error{}
		if why != "" {
			g.askMachine(ctx, why, cs, refused)
		}
		if turn != nil {
			<-turn
		}
		g.submit(ctx, engine.KindCommand, cs, refused, done)
	}()
}

// askMachine adds the commands that free no room to the map "refused".
func (g *Group) askMachine(ctx context.Context, why string, cs []service.Command, refused map[int]error) {
	h, down := g.a.state.acquire()
	if down != nil {
		for i := range cs {
			refused[i] = down
		}
		return
	}
	defer g.a.state.release(h)
	m, marks := h.Machine.(fsm.RoomFreer)
	noRoom := engine.ErrNoRoom.Because("group %q takes only commands that free room, because %s", g.cfg.Identity.Name, why)
	ctx, cancel := context.WithTimeout(ctx, g.cfg.MachineStallAfter)
	defer cancel()
	for i := range cs {
		switch {
		case marks && m.FreesRoom(ctx, cs[i].Data):
		case ctx.Err() != nil:
			refused[i] = engine.ErrBusy.Because("the machine has not said in time whether the command frees room, and %s", why)
		default:
			refused[i] = noRoom
		}
	}
}

// nudges are ticks that a leader proposes while a member is short and no commands come. Engines
// shrink their caches at a new entry, and drop an old snapshot only after two at later positions.
// The pauses grow, because each tick takes a little room too.
type nudges struct {
	number uint64 // of the newest command
	pause  time.Duration
	next   time.Time
}

const nudgePauseMax = 10 * time.Minute

// nudge proposes a tick if one is due. It reports whether a member is short.
func (g *Group) nudge(ctx context.Context, s *engine.Status, n *nudges) bool {
	if !slices.ContainsFunc(g.cfg.shortages(), func(short service.Shortage) bool { _, ok := s.Membership.Find(short.Node); return ok }) {
		*n = nudges{}
		return false
	}
	switch _, number, _, _ := g.a.progress.get(); {
	case n.pause == 0 || number != n.number:
		*n = nudges{number, time.Second, time.Now().Add(time.Second)}
	case time.Now().After(n.next) && g.a.state.healthy(patienceOfLeader):
		n.pause = min(2*n.pause, nudgePauseMax)
		n.next = time.Now().Add(n.pause)
		g.proposeControl(ctx, []byte{byte(controlTick)})
	}
	return true
}

// lastTry is the last time that GiveUpRoom has tried a snapshot.
type lastTry struct {
	at          engine.Position
	state, free int64 // the size that the machine counts, and the disk's free bytes
	pause       time.Duration
	next        time.Time
}

// due reports whether to try again, and notes that. While the state does not shrink and the disk gets
// no more room, snapshots evidently do not help, so the pauses between them grow.
func (l *lastTry) due(at engine.Position, state, free int64, now time.Time) bool {
	pause := min(max(2*l.pause, time.Second), nudgePauseMax)
	switch {
	case at <= l.at:
		return false
	case state < l.state-l.state/16, free-l.free > l.free/8:
		pause = 0
	case now.Before(l.next):
		return false
	}
	*l = lastTry{at, state, free, pause, now.Add(pause)}
	return true
}

// GiveUpRoom gets rid of what this replica can do without, while its own node is short and its disk has
// so many free bytes. It may take a snapshot, so that the engine can shorten the log. A leader also does
// that for a member whose disk is short. Only one goroutine may call it.
func (g *Group) GiveUpRoom(ctx context.Context, free int64) {
	g.openWayBack(ctx, free)
	if g.shouldMakeWay() && g.MustLead() == nil {
		g.wakeLead()
	}
	memory, volatile := g.cfg.shortOf(service.Memory)(), g.consensus.volatile()
	if memory {
		g.a.tail.trim(g.cfg.Queues.TailBytes / 8)
		g.a.events.trim(g.cfg.Queues.TailBytes / 8)
	}
	if volatile && !memory || !volatile && !g.cfg.shortOf(service.Disk)() {
		return
	}
	at := g.a.progress.position()
	if at <= g.consensus.status().Snapshot || !g.gaveUp.due(at, g.Usage().Size, free, time.Now()) {
		return
	}
	var err error
	if !volatile {
		err = g.checkSnapshotFits(ctx, health.RoomForSnapshot(free))
	}
	if err == nil {
		_, err = g.Snapshot(ctx)
	} else if errors.Is(err, errDoesNotFit) {
		err = g.makeRoomForSnapshot(ctx, free)
	}
	if err != nil {
		g.cfg.Logger.Debug("no snapshot to free room", "err", err)
	}
}

// makeRoomForSnapshot deletes the older snapshots if a new one fits in their place, and lets the next call of GiveUpRoom take
// it. They are kept in case the newest is damaged, so only a replica that could get its leader's state does without them.
func (g *Group) makeRoomForSnapshot(ctx context.Context, free int64) error {
	d, s := g.consensus.snapshotDropper(), g.consensus.status()
	if d == nil || s.Leader == "" || s.Leader == g.cfg.Self {
		return errDoesNotFit
	}
	older := d.OlderSnapshotBytes()
	if older == 0 {
		return errDoesNotFit
	}
	if err := g.checkSnapshotFits(ctx, min(older, health.RoomForSnapshot(free+older))); err != nil {
		return err
	}
	if err := d.DropOlderSnapshots(); err != nil {
		return err
	}
	g.cfg.Logger.Info("the older snapshot is deleted, to make room for a new one", "bytes", older)
	g.gaveUp = lastTry{}
	return nil
}

var errDoesNotFit = errors.New("it does not fit on the disk")

// checkSnapshotFits makes a snapshot without storing it. Nothing else tells its size: it is compressed,
// and the state may have shrunk since the last one.
func (g *Group) checkSnapshotFits(ctx context.Context, room int64) error {
	return g.a.captureNow(ctx, func(ctx context.Context, w *payloadWriter, _ engine.Position) error {
		defer w.machine.Release()
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		w.ctx, w.progress = ctx, func(written int64) {
			if written > room {
				cancel(errDoesNotFit)
			}
		}
		_, err := w.WriteTo(io.Discard)
		return cmp.Or(context.Cause(ctx), err)
	})
}
