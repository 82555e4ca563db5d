package links

import (
	"cmp"
	"context"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// A successor needs the whole log, and that must cross the narrow link. If clients write more than the link carries,
// no hand-over succeeds: an engine only holds new commands back for one attempt, and then appends them. Nor does an
// election help, because the leader has the longest log and wins it. So the leader refuses commands, waits until
// it has committed those that it has, and only then hands over.

const (
	giveWayFor = 30 * time.Second
	// giveWayPause is the time between two attempts. Commands get in then, in case no voter can take over.
	giveWayPause   = 250 * time.Millisecond
	giveWaysAtOnce = 8
	drainPoll      = 50 * time.Millisecond
)

// leaders has replicas that lead, or did a moment ago.
type leaders = map[engine.UUID]*replica.Group

// withBetterLeaders returns the groups that this node should hand over.
func (m *Monitor) withBetterLeaders(slow *replica.Group) leaders {
	led := m.cfg.Led(true)
	id := slow.Identity().ID
	led[id] = cmp.Or(led[id], slow) // it may be between two terms
	maps.DeleteFunc(led, func(_ engine.UUID, g *replica.Group) bool {
		return !g.CanTransfer() || len(m.links.Successors(m.cfg.ID, voters(g))) == 0
	})
	return led
}

// giveWay hands groups over. It reports whether there were some, and none is left.
func (m *Monitor) giveWay(ctx context.Context, groups leaders) bool {
	if len(groups) == 0 {
		return false
	}
	if m.gaveWayAt.IsZero() {
		m.gaveWayAt = time.Now()
	}
	m.holdUntil.Store(new(time.Now().Add(health.HoldAfterGivingWay)))
	limited, cancel := context.WithTimeout(ctx, giveWayFor)
	defer cancel()
	var all sync.WaitGroup
	var someStay atomic.Bool
	turns := make(chan struct{}, giveWaysAtOnce)
	for _, g := range groups {
		all.Go(func() {
			for m.attempt(limited, g, turns); !m.isOver(g); m.attempt(limited, g, turns) {
				if !notify.Sleep(limited, giveWayPause) {
					someStay.Store(true)
					return
				}
			}
		})
	}
	all.Wait()
	return !someStay.Load()
}

// attempt tries once to hand a group over. The channel has an element for each hand-over that is under way.
func (m *Monitor) attempt(ctx context.Context, g *replica.Group, turns chan struct{}) {
	id := g.Identity().ID
	defer m.brake.apply(leaders{id: g})()
	for s := g.EngineStatus(); s.Role == engine.RoleLeader && s.Commit < s.Last; s = g.EngineStatus() {
		if !notify.Sleep(ctx, drainPoll) {
			return
		}
	}
	turns <- struct{}{}
	defer func() { <-turns }()
	if ctx.Err() == nil {
		m.cfg.Note(health.GaveWay(m.gaveWayAt, time.Now())) // first, or the successor could hand the leadership back
		m.cfg.GiveWay(ctx, id, m.links.Successors(m.cfg.ID, voters(g)))
	}
}

// isOver reports whether another node leads a group, or this node's replica has stopped.
func (m *Monitor) isOver(g *replica.Group) bool {
	s := g.EngineStatus()
	return s.Role == engine.RoleStopped || s.Leader != "" && s.Leader != m.cfg.ID
}

// brake has the groups that refuse commands. It is safe for concurrent use.
type brake struct {
	applied atomic.Int32 // so that a command costs one load at all other times
	groups  sync.Map     // as leaders
}

// apply makes groups refuse commands until the result is called. None of them may do so already.
func (b *brake) apply(groups leaders) (release func()) {
	for id, g := range groups {
		b.groups.Store(id, g)
	}
	b.applied.Add(1)
	return func() {
		b.applied.Add(-1)
		for id := range groups {
			b.groups.Delete(id)
		}
	}
}

// Refusal returns ErrBusy if a group's new commands would keep this node from giving way.
func (m *Monitor) Refusal(group engine.UUID) error {
	if m.brake.applied.Load() == 0 {
		return nil
	}
	if g, ok := m.brake.groups.Load(group); !ok || g.(*replica.Group).EngineStatus().Role != engine.RoleLeader {
		return nil
	}
	return engine.ErrBusy.Because("the leader has a narrow link, and sends its log to a successor first: try again in a moment")
}

func voters(g *replica.Group) (ids []engine.NodeID) {
	for _, m := range g.EngineStatus().Membership.Members {
		if m.Suffrage == engine.Voter {
			ids = append(ids, m.ID)
		}
	}
	return ids
}
