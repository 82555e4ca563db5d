package rollcall

import (
	"context"
	"iter"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/gossip"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// Config is what a Caller needs of its node.
type Config struct {
	// These are the fields of framework.NodeConfig with the same names.
	ID   engine.NodeID
	Tick time.Duration
	Now  func() time.Time

	Views  *view.Latest
	Gossip *gossip.Listener
	Peers  *peer.Pool
	// Cluster is zero until the node is in one. Hosted yields the groups of the node's replicas, as their
	// records have them. Changed is raised when either has changed.
	Cluster func() engine.UUID
	Hosted  iter.Seq[service.GroupInfo]
	Changed *notify.Signal
	Log     *slog.Logger
}

// Caller holds one node's roll calls. It is safe for concurrent use.
type Caller struct {
	cfg       Config
	recovered *recoveries
	rivals    rivals

	bearings atomic.Pointer[bearings] // nil until Run has begun
	leapt    chan struct{}            // buffers one signal that a request has found the bearings outdated
	// agreed is the last time that a majority agreed on. Only Run uses it.
	agreed moment
}

// New returns a caller that lets no replica acknowledge anything until it runs.
func New(c Config) *Caller {
	return &Caller{cfg: c, recovered: newRecoveries(), rivals: rivals{claims: map[engine.NodeID]claim{}}, leapt: make(chan struct{}, 1)}
}

func (rc *Caller) patience() time.Duration { return min(rc.cfg.Tick, time.Second) }

// bearings are the result of a roll call so far. They are renewed every second, and never modified.
type bearings struct {
	at         int64         // by the node's clock
	correction time.Duration // from the node's clock to the cluster's time
	agreed     bool          // a majority of the nodes has that time
	sole       bool          // the node knows of no other
	// asked: all nodes have answered, or have had their time. answered: the same, but that time has
	// begun with the first answer. Until then it may be this node that reaches nobody.
	asked, answered bool
}

func (b *bearings) holdAt(now time.Time) bool {
	return b != nil && (b.sole || time.Duration(now.UnixNano()-b.at).Abs() <= health.ClockFar)
}

// greetingTimeout is long, because a node behind a slow link needs an answer too.
const greetingTimeout = 10 * time.Second

// ClusterTime turns a reading of this node's clock into the cluster's time, and reports whether a replica may
// acknowledge requests. A group's only voter may do so even if no other node answers. The replica may be nil.
func (rc *Caller) ClusterTime(now time.Time, g *replica.Group) (_ time.Time, ok bool) {
	b := rc.bearings.Load()
	if !b.holdAt(now) {
		notify.Poke(rc.leapt)
		return now, false
	}
	// Without a majority, the earlier clock may be the wrong one, such as one that has begun at 1970.
	if b.correction != 0 && (b.agreed || b.correction > 0 || g == nil || !health.IsNearer(now, now.Add(b.correction), g.Time())) {
		now = now.Add(b.correction)
	}
	return now, b.answered || b.asked && g != nil && g.EngineStatus().Membership.Voters() == 1
}

// ClockAhead is NodeInfo.ClockAhead.
func (rc *Caller) ClockAhead() time.Duration {
	if b := rc.bearings.Load(); b != nil {
		return -b.correction
	}
	return 0
}

// Run holds one roll call after the other, until ctx ends.
func (rc *Caller) Run(ctx context.Context) {
	for rc.callUntilLeap(ctx); ctx.Err() == nil; rc.callUntilLeap(ctx) {
		rc.cfg.Log.Warn("this node's clock was set, or its process was paused: it asks the other nodes before it acknowledges more")
	}
}

// callUntilLeap is one roll call. It returns when the clock leaps, which outdates all answers.
func (rc *Caller) callUntilLeap(ctx context.Context) {
	var calls sync.WaitGroup
	defer calls.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r, replies := newRoll(rc.cfg.ID, time.Now(), rc.patience()), make(chan reply)
	var views, own, members <-chan struct{}
	var listed time.Time // zero after a change
	var told uint64
	for now := momentOf(rc.cfg.Now); ; {
		if !r.answered || time.Since(listed) >= r.patience {
			views, own, members = rc.cfg.Views.Changed(), rc.cfg.Changed.Wait(), rc.cfg.Gossip.Changed()
			nodes := rc.otherNodes()
			rc.recovered.forget(func(id engine.NodeID) bool { _, known := nodes[id]; return !known })
			r.list(nodes)
			if listed.IsZero() {
				if news := fingerprint(rc.greeting().Recoveries); news != told {
					told = news
					r.greetAll()
				}
			}
			listed = time.Now()
		}
		if rc.cfg.Gossip.AwaitsSources() {
			r.prolong(time.Now())
		}
		for _, id := range r.advance(time.Now()) {
			calls.Go(func() {
				select {
				case replies <- rc.greet(ctx, id):
				case <-ctx.Done():
				}
			})
		}
		rc.publish(r, now)
		select {
		case a := <-replies:
			r.note(time.Now(), a)
		case <-time.After(r.pause()):
		case <-rc.leapt:
		case <-views:
			listed = time.Time{}
		case <-own:
			listed = time.Time{}
		case <-members:
			listed = time.Time{}
		case <-ctx.Done():
			return
		}
		if now = momentOf(rc.cfg.Now); !rc.bearings.Load().holdAt(now.wall) {
			return
		}
	}
}

// publish renews the bearings. The moment may be long past.
func (rc *Caller) publish(r *roll, now moment) {
	clocks := r.clocks()
	if last := rc.agreed; !last.monotonic.IsZero() {
		clocks.Agreed = new(last.wall.Add(now.monotonic.Sub(last.monotonic)).Sub(now.wall))
	}
	correction, agreed := clocks.Correction()
	if agreed {
		rc.agreed = moment{now.wall.Add(correction), now.monotonic}
	}
	if !r.asked { // too few have answered to blame a clock
		correction = 0
	}
	if correction != 0 && rc.ClockAhead() == 0 {
		rc.cfg.Log.Warn("this node's clock is far from the cluster's time, and is not used: check the time service", "ahead", -correction.Round(time.Second))
	}
	rc.bearings.Store(&bearings{at: now.wall.UnixNano(), correction: correction, agreed: agreed, sole: clocks.Nodes == 1, asked: r.asked, answered: r.answered})
}

// otherNodes returns the nodes to ask. The catalogue may be old or missing, so gossip and the replicas' records
// count too.
func (rc *Caller) otherNodes() map[engine.NodeID]presence {
	nodes, v, cluster := map[engine.NodeID]presence{}, rc.cfg.Views.Get(), rc.cfg.Cluster()
	if cluster == (engine.UUID{}) {
		return nil
	}
	for id := range v.Nodes {
		if !v.IsPast(id) {
			nodes[id] = presence{}
		}
	}
	partners := map[engine.NodeID]bool{}
	for g := range rc.cfg.Hosted {
		for _, id := range g.Placed {
			nodes[id], partners[id] = presence{}, true
		}
		partners[rc.Witness(g.ID, g.Incarnation)] = true // it may take that back, or stop
	}
	for _, m := range rc.cfg.Gossip.Members() {
		switch _, listed := nodes[m.ID]; {
		case m.Cluster != cluster || m.Status != "alive":
		case !v.IsPast(m.ID):
			nodes[m.ID] = presence{alive: true}
		case !listed: // it may have drained this node too, and then never calls
			nodes[m.ID] = presence{outsider: true, former: true}
		}
	}
	for _, id := range rc.cfg.Gossip.Strangers() {
		if _, listed := nodes[id]; !v.IsPast(id) {
			nodes[id] = presence{alive: true, outsider: !listed}
		}
	}
	for id := range partners {
		if p, listed := nodes[id]; listed {
			p.partner = true
			nodes[id] = p
		}
	}
	delete(nodes, rc.cfg.ID)
	return nodes
}

func (rc *Caller) greeting() *peerpb.Greeting {
	return &peerpb.Greeting{Recoveries: knownRecoveries(rc.cfg.Views.Get(), rc.cfg.Hosted), ClockNs: rc.cfg.Now().UnixNano()}
}

// greet calls one node. What that says of recoveries is in force when greet returns.
func (rc *Caller) greet(ctx context.Context, id engine.NodeID) reply {
	p, err := rc.cfg.Peers.Get(id)
	if err != nil {
		return reply{from: id}
	}
	ctx, cancel := context.WithTimeout(ctx, greetingTimeout)
	defer cancel()
	own := rc.greeting()
	theirs, err := p.Greet(ctx, own)
	if err != nil {
		if rc.cfg.Gossip.Gone(id) { // so that to stop a node ends a recovery that was a mistake
			rc.recovered.forget(func(other engine.NodeID) bool { return other == id })
		}
		return reply{from: id}
	}
	clock := &reading{asked: time.Unix(0, own.ClockNs), theirs: time.Unix(0, theirs.ClockNs), answered: rc.cfg.Now()}
	return reply{from: id, answered: rc.hear(id, theirs) == nil, clock: clock}
}

// hear notes the recoveries in a greeting, unless its sender has left the cluster or was replaced.
func (rc *Caller) hear(from engine.NodeID, g *peerpb.Greeting) error {
	if rc.cfg.Views.Get().IsPast(from) {
		rc.hearRival(from, g)
		return nil
	}
	return rc.recovered.put(from, g.Recoveries)
}

// Answer hears another node's greeting, and returns this node's.
func (rc *Caller) Answer(from engine.NodeID, g *peerpb.Greeting) (*peerpb.Greeting, error) {
	if err := rc.hear(from, g); err != nil {
		return nil, err
	}
	return rc.greeting(), nil
}
