package framework

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/internal/gossip"
	"github.com/diarchy/diarchy/framework/internal/room"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/plan"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
)

// planner is the part of a node that moves replicas and leaderships by its own choice: it drains
// nodes (node_drain.go), replaces those that are gone, finishes moves that others have begun, and
// balances leaders. It collects the facts, lets package plan decide, and has the mover act.
type planner struct {
	nodeEnv
	replicas     *replicaSet
	survey       *survey
	catalogue    *catalogueClient
	registration *registration
	mover        *mover
	failed       *failedMoves
}

// examine judges groups, with one call to each node. The function that it returns lists the nodes
// that may get a replica of a group.
func (pl *planner) examine(ctx context.Context, v *view.View, groups []*catalogue.Group) (out []plan.Group, candidates func(g plan.Group, avoid engine.NodeID) []engine.NodeID) {
	answers := pl.survey.askAbout(ctx, v.State, groups)
	for _, g := range groups {
		out = append(out, forPlan(v.State, g, answers.On(g.ID)))
	}
	all, infos := pl.gossip.Roster(v).Candidates(), map[engine.NodeID]service.NodeInfo{}
	for _, id := range all {
		infos[id] = room.WithPlaced(answers[id].Info, v.State)
	}
	return out, func(g plan.Group, avoid engine.NodeID) []engine.NodeID {
		able, _ := room.Able(v.State, all, answers, g.GroupSpec)
		return g.Prefer(able, func(id engine.NodeID) bool {
			return id != avoid && answers[id].Reached && infos[id].Disk.Hangs == 0 && room.ForReplica(infos[id], g.GroupSpec) == nil
		})
	}
}

// moveOnce carries out the move that the given function chooses for a group. It returns the move if
// that has begun.
func (pl *planner) moveOnce(ctx context.Context, g plan.Group, choose func(plan.Group) (*catalogue.Move, error)) (m *catalogue.Move, err error) {
	if m, err = choose(g); m == nil {
		return nil, err
	}
	t, err := pl.mover.router.target(g.ID, g.Name)
	if err != nil {
		return nil, err
	}
	j, err := pl.mover.begin(ctx, t, g, *m, false)
	if err != nil {
		return nil, err
	}
	return m, j.run(ctx)
}

const (
	// beginsMax is how many moves the planner has begun and works on at a time. It works on one for
	// changeTimeout, and then treats it as any other's. So moves that do not end hold up no group.
	beginsMax = 4
	// restTicks is how long a move is left to the node that has begun it, and a group alone after a failure.
	restTicks = 5
)

// choreTimeout is long if nobody could take the move over afterwards.
func choreTimeout(v *view.View) time.Duration {
	if v.State.FeatureLevel() < level.Moves {
		return replaceTimeout
	}
	return changeTimeout
}

// A chore is the planner's work on one group.
type chore struct {
	running, begun bool
	after          time.Time     // no new attempt before this
	avoid          engine.NodeID // where the last attempt has failed
}

type choreResult struct {
	group engine.UUID
	to    engine.NodeID
	err   error
}

// repair runs on the node that leads the system group. It finishes the moves that the catalogue has,
// and moves the replicas of nodes that have been gone for ReplaceAfter.
func (pl *planner) repair(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	var gone gossip.Absences
	chores, results := map[engine.UUID]*chore{}, make(chan choreResult)
	tick := time.NewTicker(pl.cfg.Tick)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		case r := <-results:
			if chores[r.group] = new(chore); r.err != nil {
				pl.log.Warn("a replica has not moved yet", "err", r.err)
				chores[r.group] = &chore{after: time.Now().Add(restTicks * pl.cfg.Tick), avoid: r.to}
			}
		}
		if !pl.replicas.leadsSystem() {
			gone = nil
			continue
		}
		v := pl.views.Get()
		known := pl.gossip.Roster(v)
		gone = known.Absences(gone, time.Now())
		for _, work := range pl.chooseChores(ctx, v, known.Overdue(gone, time.Now(), pl.cfg.ReplaceAfter), chores) {
			running.Go(func() {
				limited, cancel := context.WithTimeout(ctx, choreTimeout(v))
				defer cancel()
				select {
				case results <- work(limited):
				case <-ctx.Done():
				}
			})
		}
	}
}

// dueChores brings the chores in line with the catalogue. It returns the groups that want an attempt,
// and how many moves may begin.
func (pl *planner) dueChores(v *view.View, lost []engine.NodeID, chores map[engine.UUID]*chore) (due []*catalogue.Group, room int) {
	needsWork := func(g *catalogue.Group) bool {
		return g != nil && (g.Move != nil || slices.ContainsFunc(lost, func(id engine.NodeID) bool { return slices.Contains(g.Placed, id) }))
	}
	room = beginsMax
	for id, c := range chores {
		if c.begun {
			room--
		} else if !c.running && !needsWork(v.ByID[id]) {
			delete(chores, id)
		}
	}
	for i := range v.State.Groups {
		g := &v.State.Groups[i]
		switch c := chores[g.ID]; {
		case !needsWork(g):
		case c == nil && g.Move != nil:
			chores[g.ID] = &chore{after: time.Now().Add(restTicks * pl.cfg.Tick)}
		case c != nil && (c.running || time.Now().Before(c.after)), g.Move == nil && room <= 0:
		default:
			chores[g.ID], due = cmp.Or(c, new(chore)), append(due, g)
		}
	}
	return due, room
}

// chooseChores returns the work that begins now, and notes it in the chores.
func (pl *planner) chooseChores(ctx context.Context, v *view.View, lost []engine.NodeID, chores map[engine.UUID]*chore) (work []func(context.Context) choreResult) {
	due, room := pl.dueChores(v, lost, chores)
	if len(due) == 0 {
		return nil
	}
	groups, candidates := pl.examine(ctx, v, due)
	for _, g := range groups {
		c := chores[g.ID]
		m := g.Repair(lost, candidates(g, c.avoid))
		switch {
		case m == nil:
			if g.Switch != nil {
				pl.log.Info("a node has been gone for long: its replica is replaced when the group has switched its engine", "group", g.Name)
			}
			c.after = time.Now().Add(restTicks * pl.cfg.Tick)
			continue
		case g.Move == nil && room <= 0:
			continue
		case g.Move == nil:
			c.begun, room = true, room-1
			pl.log.Warn("a node has been gone for long: its replica is replaced", "group", g.Name, "gone", v.NodeName(m.From))
		}
		c.running = true
		work = append(work, func(ctx context.Context) choreResult {
			_, err := pl.moveOnce(ctx, g, func(plan.Group) (*catalogue.Move, error) { return m, nil })
			return choreResult{g.ID, m.To, err}
		})
	}
	return work
}

// balanceEvery is how many ticks a node waits before it gives away another leadership.
const balanceEvery = 10

// balanceLeaders gives leaderships to nodes that lead fewer groups, one at a time.
func (pl *planner) balanceLeaders(ctx context.Context) {
	if !pl.cfg.BalanceLeaders {
		return
	}
	for notify.Sleep(ctx, balanceEvery*pl.cfg.Tick) {
		if g, _ := pl.leadershipToGive(); g != nil {
			g.AskPeers(ctx) // the status of a quiet group's replica is seconds old
		}
		if g, to := pl.leadershipToGive(); g != nil {
			g.HandOver(ctx, to, "its node leads fewer groups")
		}
	}
}

// leadershipToGive returns a group that this node leads, and a member that should lead it instead.
func (pl *planner) leadershipToGive() (*replica.Group, engine.NodeID) {
	led, v := pl.replicas.led(), pl.views.Get()
	ledBy := func(id engine.NodeID) int {
		info := pl.others.Heard.Node(id)
		if len(info.Short) > 0 || pl.probation.Left(id) > 0 { // it would not keep the leadership, so it counts as no less busy
			return len(led)
		}
		return info.Leads
	}
	for _, r := range led {
		g, live := v.ByID[r.id], r.live.Load()
		if g == nil || live == nil {
			continue
		}
		status := health.Group(v.State, g, r.knownReports())
		if to := (plan.Group{State: v.State, Group: g, Status: &status}).LessBusyLeader(len(led), ledBy); to != "" {
			return live, to
		}
	}
	return nil, ""
}
