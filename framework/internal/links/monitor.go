package links

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// Config is what a Monitor needs of its node.
type Config struct {
	ID     engine.NodeID
	Views  *view.Latest
	Others *peercalls.Nodes
	// Led returns the replicas that lead their groups, with or without those that are quiet.
	Led func(quietToo bool) map[engine.UUID]*replica.Group
	// GiveWay tries once to hand a group's leadership to one of the given voters. It is called concurrently.
	GiveWay func(ctx context.Context, group engine.UUID, successors []engine.NodeID)
	// Note puts this node on probation.
	Note func(health.Outages)
	Log  *slog.Logger
}

const (
	// After an examination that has changed nothing, the next one waits. The pause doubles while commits stay slow,
	// as they always do between distant nodes.
	pauseMin = 5 * time.Second
	pauseMax = time.Minute
	// recheckEvery is shorter than a probation, which therefore lasts while the links are narrow.
	recheckEvery = 15 * time.Second
)

// Monitor watches one node's links. It is safe for concurrent use.
type Monitor struct {
	cfg       Config
	answering chan struct{} // has an element while Answer measures

	narrow    atomic.Pointer[service.NarrowLinks] // never modified
	holdUntil atomic.Pointer[time.Time]           // until then, other nodes keep their leaderships; never nil
	brake     brake

	// Only Run uses these.
	links     health.Links // what "narrow" rests on
	checkedAt time.Time    // when this node's own links were last measured
	gaveWayAt time.Time    // zero unless this node has given way, and its links have been narrow since
	staysTill time.Time    // the hold of other nodes
}

// New returns a monitor that answers other nodes at once, and watches this one's links while it runs.
func New(c Config) *Monitor {
	m := &Monitor{cfg: c, answering: make(chan struct{}, 1)}
	m.holdUntil.Store(new(time.Time))
	return m
}

// Narrow is NodeInfo.Narrow.
func (m *Monitor) Narrow() *service.NarrowLinks { return m.narrow.Load() }

func (m *Monitor) hold() time.Duration { return max(0, time.Until(*m.holdUntil.Load())) }

// Run returns when ctx ends.
func (m *Monitor) Run(ctx context.Context) {
	var c commits
	var pause time.Duration
	var examinedAt time.Time
	for ctx.Err() == nil {
		if busy := m.cfg.Led(false); len(busy) == 0 {
			notify.Sleep(ctx, lookFor)
		} else if c.look(ctx, busy) {
			pause = min(pause, pauseMin)
		}
		switch {
		case c.areSlow() && time.Since(examinedAt) >= pause:
			pause = min(max(2*pause, pauseMin), pauseMax)
			if m.examine(ctx, c.slowest) {
				pause = 0
			}
			c, examinedAt = commits{}, time.Now()
		case m.Narrow() != nil && time.Since(m.checkedAt) >= recheckEvery:
			m.recheck(ctx)
		}
	}
}

// examine measures the links of the groups that this node leads, first those of a group with slow commits. It reports
// whether the node has handed groups over, and none is left.
func (m *Monitor) examine(ctx context.Context, slow *replica.Group) bool {
	if !m.gaveWayAt.IsZero() { // it leads again, and the links were narrow at the last check
		if groups := m.withBetterLeaders(slow); len(groups) > 0 {
			return m.giveWay(ctx, groups)
		}
	}
	var nodes []engine.NodeID
	for _, g := range slices.AppendSeq([]*replica.Group{slow}, maps.Values(m.cfg.Led(true))) {
		for _, id := range voters(g) {
			nodes = m.withNode(nodes, id)
		}
	}
	own := m.measure(ctx, nodes)
	if !slices.ContainsFunc(slices.Collect(maps.Values(own)), health.Link.IsSlow) {
		m.publish(nil)
		return false
	}
	m.links, m.staysTill = m.askOthers(ctx, slices.Collect(maps.Keys(own)))
	m.links[m.cfg.ID] = own
	if m.links.Narrow(m.cfg.ID) == nil {
		m.publish(nil)
		return false
	}
	if time.Now().Before(m.staysTill) {
		if m.recheck(ctx); m.Narrow() != nil && m.hold() == 0 {
			m.holdUntil.Store(new(m.staysTill)) // so that the predecessor stays too, if the leadership returns to it
		}
		return false
	}
	// The network may only have stalled for a moment, or the load may be the cause. So measure again, without new commands.
	release := m.brake.apply(m.withBetterLeaders(slow))
	m.recheck(ctx)
	release()
	return m.giveWay(ctx, m.withBetterLeaders(slow))
}

// recheck measures this node's links again, and compares them with what the other nodes have measured before.
func (m *Monitor) recheck(ctx context.Context) {
	m.links[m.cfg.ID] = m.measure(ctx, slices.Collect(maps.Keys(m.links[m.cfg.ID])))
	m.checkedAt = time.Now()
	narrow := m.links.Narrow(m.cfg.ID)
	if narrow != nil {
		narrow.Stays = time.Now().Before(m.staysTill)
		if !m.gaveWayAt.IsZero() {
			m.cfg.Note(health.GaveWay(m.gaveWayAt, time.Now()))
		}
	}
	m.publish(narrow)
}

func (m *Monitor) publish(narrow *service.NarrowLinks) {
	if narrow == nil {
		m.gaveWayAt = time.Time{}
	}
	switch was := m.narrow.Swap(narrow); {
	case was == nil && narrow != nil:
		m.cfg.Log.Warn("this node " + health.DescribeNarrow(m.cfg.Views.Get().State, narrow))
	case was != nil && narrow == nil:
		m.cfg.Log.Info("this node no longer finds a narrow link")
	}
}
