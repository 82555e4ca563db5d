package replica

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// This file is what a replica does while a node is short of memory or disk. The leader refuses the
// commands that free no room unless a majority has room, and each replica that is short gets rid of what it can
// (room_maker.go).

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
func (l *leader) notePeersAside(s *engine.Status) bool {
	var aside []service.Shortage
	for _, p := range s.Peers {
		if r, _ := l.cfg.peer(p.Node); r.Machine.Aside {
			aside = append(aside, service.Shortage{Node: p.Node, Name: r.Name, Room: service.Room{Resource: service.Memory}, StandsAside: true})
		}
	}
	if aside == nil {
		l.peersAside.Store(nil)
		return false
	}
	l.peersAside.Store(new(aside))
	return true
}

// noRoom returns why this replica leads and refuses the commands that free no room, or "".
func (loop *leaderLoop) noRoom() string {
	if short := loop.blocking(loop.cfg.shortages()); short != nil {
		return health.DescribeShortage(short.Name, short.Room)
	}
	return ""
}

// shouldMakeWay reports whether this leader's node is short, and the group could grow under another leader.
func (loop *leaderLoop) shouldMakeWay() bool {
	if !loop.cfg.isShort(loop.cfg.Self) {
		return false
	}
	asFollower := slices.Clone(loop.cfg.shortages())
	for i, s := range asFollower {
		asFollower[i].StandsAside = s.StandsAside || s.Node == loop.cfg.Self
	}
	return loop.blocking(asFollower) == nil
}

// blocking applies health.Blocking to what this replica knows. It returns nil unless the replica leads.
func (loop *leaderLoop) blocking(shortages []service.Shortage) *service.Shortage {
	if l := loop.holder.Load(); len(shortages) == 0 && (l == nil || l.peersAside.Load() == nil) {
		return nil // the usual case, without a call into the engine
	}
	s, l := loop.current()
	if l == nil {
		return nil
	}
	if !loop.group.CanStandAside() { // then no member can
		shortages = slices.Clone(shortages)
		for i := range shortages {
			shortages[i].StandsAside = false
		}
	}
	if aside := l.peersAside.Load(); aside != nil {
		shortages = slices.Concat(shortages, *aside)
	}
	return health.Blocking(shortages, s.Membership, func(id engine.NodeID) bool { return loop.cfg.hears(s.Peers, id) })
}

// screening has the commands that wait while the machine is asked whether they free room. Each batch
// has a goroutine, because a proposal must not block and a plugin may be slow. It outlives a term, so that
// commands keep their order.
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

// screen proposes the commands that free room, and refuses the others because of the restriction. Without
// one it proposes all, behind those that wait: no command overtakes another when a shortage ends. The first commands of a
// new group wait here too, until its machine has started.
func (p *proposer) screen(ctx context.Context, r restriction, cs []service.Command, done func(int, service.Receipt, error)) {
	turn, leave := p.screening.enter(cs, p.cfg.Queues)
	if leave == nil {
		for i := range cs {
			p.metrics.full.Inc()
			p.metrics.CountFailure(engine.ErrBusy)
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
		if err := p.awaitFirstMachine(ctx); err != nil {
			refuseAll(len(cs), refused, err)
			p.submit(ctx, engine.KindCommand, cs, refused, done) // now, because an earlier batch may have more time
			if turn != nil {
				<-turn
			}
			return
		}
		if r.why != "" {
			p.askMachine(ctx, r, cs, refused)
		}
		if turn != nil {
			<-turn
		}
		p.admit(ctx, cs, refused, done)
	}()
}

// askMachine adds the commands that free no room to the map "refused".
func (p *proposer) askMachine(ctx context.Context, r restriction, cs []service.Command, refused map[int]error) {
	h, down := p.handle.Acquire()
	if down != nil {
		for i := range cs {
			refused[i] = down
		}
		return
	}
	defer p.handle.Release(h)
	m, marks := h.Machine.(fsm.RoomFreer)
	noRoom := engine.ErrNoRoom.Because("group %q takes only commands that free room, because %s", p.cfg.Identity.Name, r.why)
	ctx, cancel := context.WithTimeout(ctx, p.cfg.MachineStallAfter)
	defer cancel()
	for i := range cs {
		switch {
		case p.knowsKey(p.keyInLog(cs[i].Key)): // a repeat gets its first result
		case r.passesRelays && cs[i].Key.Unquoted().RelaysEvent():
		case marks && m.FreesRoom(ctx, cs[i].Data):
		case ctx.Err() != nil:
			refused[i] = engine.ErrBusy.Because("the machine has not said in time whether the command frees room, and %s", r.why)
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
func (n *nudges) nudge(ctx context.Context, l *leader, s *engine.Status) bool {
	if !slices.ContainsFunc(l.cfg.shortages(), func(short service.Shortage) bool { _, ok := s.Membership.Find(short.Node); return ok }) {
		*n = nudges{}
		return false
	}
	switch _, number, _, _ := l.progress.Get(); {
	case n.pause == 0 || number != n.number:
		*n = nudges{number, time.Second, time.Now().Add(time.Second)}
	case time.Now().After(n.next) && l.handle.IsHealthy(patienceOfLeader):
		n.pause = min(2*n.pause, nudgePauseMax)
		n.next = time.Now().Add(n.pause)
		l.propose(ctx, []byte{byte(codec.ControlTick)})
	}
	return true
}
