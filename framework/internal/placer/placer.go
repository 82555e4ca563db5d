package placer

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/gossip"
	"github.com/diarchy/diarchy/framework/internal/plan"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
)

// Config is what a Placer needs of its node. The functions are called concurrently.
type Config struct {
	Tick, ReplaceAfter time.Duration
	Views              *view.Latest
	Gossip             *gossip.Listener
	Log                *slog.Logger

	LeadsSystem func() bool
	// FollowsSystem reports whether this node's replica of the system group hears from a leader.
	FollowsSystem func() bool
	// Ask asks all nodes about themselves, and about their replicas of some groups.
	Ask func(context.Context, *catalogue.State, []*catalogue.Group) health.Survey
	// Renew brings Views up to date, and reports whether the leader of the system group has answered.
	Renew func(context.Context) bool
	// Change executes a command of the catalogue, and reports whether Views has its result.
	Change func(context.Context, catalogue.Command) (bool, error)
	// Move begins a move, or joins the one that the group has, and takes steps until it or the context ends.
	Move func(context.Context, plan.Group, catalogue.Move) Outcome
	// Dismiss removes a node without replicas from the cluster.
	Dismiss func(context.Context, engine.NodeID) error
}

// An Outcome says how the work on a move has ended. A move that has begun and is not given up may go on despite an error.
type Outcome struct {
	Begun, GivenUp bool
	Err            error
}

// Placer is a node's placement controller.
type Placer struct {
	cfg      Config
	memory   *memory
	requests chan *request
	freed    chan struct{} // has an element when a move was made, for which others may have waited
	stopped  chan struct{}
	expiring atomic.Bool // see startExpiry

	// Only Run uses these.
	jobs       sync.WaitGroup
	leadsSince time.Time // zero while the node does not lead the system group
	nextPlan   time.Time // until then it looks for no planned moves
}

// A request adds a caller's goals to one round.
type request struct {
	ctx   context.Context // also limits its moves
	goals goals
	reply chan *turn // unbuffered: no move begins for a caller that has left
}

// A turn is a round as its caller sees it.
type turn struct {
	*facts
	decision
	own      []*choice
	outcomes []Outcome // of "own", once "done" has ended
	done     sync.WaitGroup
}

// New starts nothing.
func New(cfg Config) *Placer {
	return &Placer{
		cfg: cfg, memory: newMemory(cfg.Tick, cfg.ReplaceAfter),
		requests: make(chan *request), freed: make(chan struct{}, 1), stopped: make(chan struct{}),
	}
}

// Downtime returns this node's counts, for other nodes to adopt.
func (p *Placer) Downtime() *Downtime { return &p.memory.downtime }

// Run is the loop. It returns when ctx has ended, and with it the work on all moves.
func (p *Placer) Run(ctx context.Context) {
	defer p.jobs.Wait()
	defer close(p.stopped)
	tick := time.NewTicker(p.cfg.Tick)
	defer tick.Stop()
	for {
		var r *request
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		case <-p.freed:
			p.nextPlan = time.Time{}
		case r = <-p.requests:
		}
		p.round(ctx, r)
	}
}

// round takes a nil request if it has no caller.
func (p *Placer) round(ctx context.Context, r *request) {
	v, now := p.cfg.Views.Get(), time.Now()
	roster := p.cfg.Gossip.Roster(v)
	p.memory.observe(v, roster, now)
	leads := p.cfg.LeadsSystem()
	hasLeader := v.Formed() && (leads || p.cfg.FollowsSystem())
	if p.memory.downtime.observe(roster.Absences(nil, now), hasLeader, now) && p.cfg.ReplaceAfter > 0 {
		p.jobs.Go(func() { p.memory.downtime.adopt(p.cfg.Ask(ctx, v.State, nil)) })
	}
	known := p.memory.recall(v, roster, now)
	want := p.goalsNow(standingGoals(v, roster, known), leads, now)
	p.startExpiry(ctx, v, want.lost)
	if r != nil {
		want.drain, want.shrink, want.rebalance = r.goals.drain, r.goals.shrink, r.goals.rebalance
	} else if !want.finish {
		return
	}
	t := &turn{facts: p.gather(ctx, v, want, known)}
	if ctx.Err() != nil { // then no node has answered
		return
	}
	t.decision = choose(t.facts, want)
	for _, g := range t.groups { // what cannot be helped now is not asked about in every round
		chosen := slices.ContainsFunc(t.choices, func(c *choice) bool { return c.Group.ID == g.ID })
		if want.attends(t.state, g.Group, known) && !chosen && t.waits[g.ID] != othersFirst {
			p.memory.rest(g.ID, time.Now())
		}
	}
	for _, c := range t.choices {
		if c.isCallers() {
			t.own = append(t.own, c)
		} else {
			p.startStanding(ctx, c)
		}
	}
	if r != nil {
		p.answer(ctx, r, t)
	}
}

// standingGoals returns what the leader of the system group works for.
func standingGoals(v *view.View, roster gossip.Roster, known past) goals {
	return goals{finish: true, lost: known.overdue, standby: true, zones: v.State.AutoMoves && !roster.IsUpgrading()}
}

// goalsNow returns those of the standing goals that are this node's to pursue in this round.
func (p *Placer) goalsNow(want goals, leads bool, now time.Time) goals {
	if !leads {
		p.leadsSince = time.Time{}
		return goals{}
	}
	if p.leadsSince.IsZero() {
		p.leadsSince = now
	}
	if now.Sub(p.leadsSince) < min(p.cfg.ReplaceAfter, settleTicks*p.cfg.Tick) { // if this node was cut off, its gossip needs time to catch up
		want.lost = nil
	}
	if now.Before(p.nextPlan) {
		want.standby, want.zones = false, false
	} else {
		p.nextPlan = now.Add(2 * p.cfg.Tick)
	}
	return want
}

func (p *Placer) gather(ctx context.Context, v *view.View, want goals, known past) *facts {
	candidates := p.cfg.Gossip.Roster(v).Candidates()
	groups := want.concerns(v.State, candidates, known)
	if len(groups) == 0 {
		return newFacts(v.State, nil, nil, nil, known)
	}
	ask := func() *facts { return newFacts(v.State, groups, p.cfg.Ask(ctx, v.State, groups), candidates, known) }
	f := ask()
	if slices.ContainsFunc(f.groups, f.isUnmeasured) && notify.Sleep(ctx, p.cfg.Tick/2) {
		return ask() // the first question has made the leaders measure their files
	}
	return f
}

// The loop works on a move for workFor, and then treats it as any other node's. So repairs that do not end hold up no
// others. Below level.Moves nobody could take a move over.
const (
	workFor           = time.Minute
	workForUnrecorded = 10 * time.Minute
)

func (p *Placer) startStanding(ctx context.Context, c *choice) {
	log, limit := p.cfg.Log.With("group", c.Group.Name), workFor
	switch c.cause {
	case repairing:
		log.Warn("a node has been gone for long: its replica is replaced", "gone", c.Group.State.NameOf(c.Move.From))
	case yielding:
		log.Warn("a planned move is undone to make way for a repair")
	case improving:
		log.Info("the cluster moves a replica by itself", "purpose", c.Purpose)
	}
	if c.Group.State.FeatureLevel() < level.Moves {
		limit = workForUnrecorded
	}
	p.memory.begin(c)
	p.jobs.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		if o := p.work(ctx, c); o.Err != nil {
			log.Warn("a replica has not moved yet", "err", o.Err)
		}
	})
}

func (p *Placer) answer(running context.Context, r *request, t *turn) {
	t.outcomes = make([]Outcome, len(t.own))
	t.done.Add(len(t.own))
	select {
	case r.reply <- t:
	case <-r.ctx.Done():
		return
	}
	for i, c := range t.own {
		p.memory.begin(c)
		p.jobs.Go(func() {
			defer t.done.Done()
			ctx, cancel := context.WithCancel(r.ctx)
			defer cancel()
			defer context.AfterFunc(running, cancel)()
			t.outcomes[i] = p.work(ctx, c)
		})
	}
}

func (p *Placer) work(ctx context.Context, c *choice) (o Outcome) {
	if c.cause == yielding {
		back := catalogue.Command{Op: catalogue.OpStage, ID: c.Group.ID, Move: &catalogue.Move{ID: c.Move.ID}, Stage: catalogue.Back}
		_, o.Err = p.cfg.Change(ctx, back)
	} else {
		o = p.cfg.Move(ctx, c.Group, c.Move)
	}
	if o.Err != nil && (c.cause == repairing || c.cause == finishing) {
		p.memory.rest(c.Group.ID, time.Now())
	}
	if p.memory.end(c, o, time.Now()); o.Begun && o.Err == nil {
		select {
		case p.freed <- struct{}{}:
		default:
		}
	}
	return o
}

// pursue has the loop take a caller's goals into a round, and waits for the moves that begin for them. After an
// error, ErrDeadline or ErrStopped, none has begun.
func (p *Placer) pursue(ctx context.Context, want goals) (*turn, error) {
	r := &request{ctx: ctx, goals: want, reply: make(chan *turn)}
	for requests := p.requests; ctx.Err() == nil; {
		select {
		case requests <- r:
			requests = nil
		case t := <-r.reply:
			t.done.Wait()
			return t, nil
		case <-p.stopped:
			return nil, engine.ErrStopped
		case <-ctx.Done():
		}
	}
	return nil, engine.ErrDeadline
}

// preview is pursue without any move.
func (p *Placer) preview(ctx context.Context, want goals) (*turn, error) {
	v := p.cfg.Views.Get()
	f := p.gather(ctx, v, want, p.memory.recall(v, p.cfg.Gossip.Roster(v), time.Now()))
	if ctx.Err() != nil { // then no node has answered
		return nil, engine.ErrDeadline
	}
	return &turn{facts: f, decision: choose(f, want)}, nil
}
