package framework

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// rollCall is the part of a node that asks the other nodes what no quorum of a group can tell: whether
// this node's clock is right, and whether a group was recovered without it (node_recovered.go).
//
// A node acknowledges nothing until the others have answered, or have had their time. That holds after
// its start, and after each leap of its clock, which means that the clock was set or the process was
// paused. Elections and replication go on meanwhile. Afterwards the node asks again now and then.
type rollCall struct {
	nodeEnv
	recovered *recoveries
	// replicas returns a part of the node that is made later.
	replicas func() *replicaTable

	bearings atomic.Pointer[bearings] // nil until run has begun
	leapt    chan struct{}            // buffers one signal that a request has found the bearings outdated
	// agreed is the last time that a majority agreed on, and agreedAt the moment by the monotonic clock.
	// Only run uses them.
	agreed, agreedAt time.Time
}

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

// clusterTime turns a reading of this node's clock into the cluster's time, and reports whether a replica may
// acknowledge requests. A group's only voter may do so even if no other node answers. The replica may be nil.
func (rc *rollCall) clusterTime(now time.Time, g *replica.Group) (_ time.Time, ok bool) {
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

// clockAhead is NodeInfo.ClockAhead.
func (rc *rollCall) clockAhead() time.Duration {
	if b := rc.bearings.Load(); b != nil {
		return -b.correction
	}
	return 0
}

// Now returns the cluster's time. That is this node's clock, unless it is far from the others'. The second
// result is false while the node compares them, after its start or after its clock was set.
func (n *Node) Now() (time.Time, bool) {
	var system *replica.Group
	if r := n.replicas.get(n.identity.systemID()); r != nil {
		system = r.live.Load()
	}
	return n.rollCall.clusterTime(n.cfg.Now(), system)
}

func (rc *rollCall) run(ctx context.Context) {
	for rc.callUntilLeap(ctx); ctx.Err() == nil; rc.callUntilLeap(ctx) {
		rc.log.Warn("this node's clock was set, or its process was paused: it asks the other nodes before it acknowledges more")
	}
}

// callUntilLeap is one roll call. It returns when the clock leaps, which outdates all answers.
func (rc *rollCall) callUntilLeap(ctx context.Context) {
	var calls sync.WaitGroup
	defer calls.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r, replies := newRoll(time.Now(), min(rc.cfg.Tick, time.Second)), make(chan reply)
	for now := rc.cfg.Now(); ; {
		views, own, members := rc.views.Changed(), rc.changed.Wait(), rc.gossip.Changed()
		nodes := rc.otherNodes()
		rc.recovered.forget(func(id engine.NodeID) bool { _, known := nodes[id]; return !known })
		for _, id := range r.advance(time.Now(), nodes) {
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
		case <-own:
		case <-members:
		case <-ctx.Done():
			return
		}
		if now = rc.cfg.Now(); !rc.bearings.Load().holdAt(now) {
			return
		}
	}
}

// publish renews the bearings.
func (rc *rollCall) publish(r *roll, now time.Time) {
	now, clocks := now.Round(0), r.clocks()
	if !rc.agreedAt.IsZero() {
		clocks.Agreed = new(rc.agreed.Add(time.Since(rc.agreedAt)).Sub(now))
	}
	correction, agreed := clocks.Correction()
	if agreed {
		rc.agreed, rc.agreedAt = now.Add(correction), time.Now()
	}
	if !r.asked { // too few have answered to blame a clock
		correction = 0
	}
	if correction != 0 && rc.clockAhead() == 0 {
		rc.log.Warn("this node's clock is far from the cluster's time, and is not used: check the time service", "ahead", -correction.Round(time.Second))
	}
	rc.bearings.Store(&bearings{at: now.UnixNano(), correction: correction, agreed: agreed, sole: clocks.Nodes == 1, asked: r.asked, answered: r.answered})
}

// otherNodes returns the nodes to ask. The catalogue may be old or missing, so gossip and the replicas' records
// count too.
func (rc *rollCall) otherNodes() map[engine.NodeID]presence {
	nodes, v, cluster := map[engine.NodeID]presence{}, rc.views.Get(), rc.identity.cluster()
	if cluster == (engine.UUID{}) {
		return nil
	}
	for id := range v.Nodes {
		if !v.IsPast(id) {
			nodes[id] = presence{}
		}
	}
	for _, r := range rc.replicas().byID {
		for _, id := range r.info().Placed {
			nodes[id] = presence{}
		}
	}
	for _, m := range rc.gossip.Members() {
		if m.Cluster == cluster && m.Status == "alive" && !v.IsPast(m.ID) {
			nodes[m.ID] = presence{alive: true}
		}
	}
	for _, id := range rc.gossip.Strangers() {
		if _, listed := nodes[id]; !v.IsPast(id) {
			nodes[id] = presence{alive: true, outsider: !listed}
		}
	}
	delete(nodes, rc.cfg.ID)
	return nodes
}

func (rc *rollCall) greeting() *peerpb.Greeting {
	return &peerpb.Greeting{Recoveries: knownRecoveries(rc.views.Get(), rc.replicas()), ClockNs: rc.cfg.Now().UnixNano()}
}

// greet calls one node. What that says of recoveries is in force when greet returns.
func (rc *rollCall) greet(ctx context.Context, id engine.NodeID) reply {
	p, err := rc.others.Peers.Get(id)
	if err != nil {
		return reply{from: id}
	}
	ctx, cancel := context.WithTimeout(ctx, greetingTimeout)
	defer cancel()
	own := rc.greeting()
	theirs, err := p.Greet(ctx, own)
	if err != nil {
		if rc.gossip.Gone(id) { // so that to stop a node ends a recovery that was a mistake
			rc.recovered.forget(func(other engine.NodeID) bool { return other == id })
		}
		return reply{from: id, answered: status.Code(err) == codes.Unimplemented} // an earlier release
	}
	ahead := health.ReadClock(time.Unix(0, theirs.ClockNs), time.Unix(0, own.ClockNs), rc.cfg.Now())
	return reply{from: id, answered: rc.hear(id, theirs) == nil, ahead: &ahead}
}

// hear notes the recoveries in a greeting, unless its sender has left the cluster or was replaced.
func (rc *rollCall) hear(from engine.NodeID, g *peerpb.Greeting) error {
	if rc.views.Get().IsPast(from) {
		return nil
	}
	return rc.recovered.put(from, g.Recoveries)
}

// Greet implements peerpb.PeerServer.
func (s *peerService) Greet(ctx context.Context, g *peerpb.Greeting) (*peerpb.Greeting, error) {
	from, err := callerOf(ctx)
	if err == nil {
		err = s.replicas.rollCall.hear(from, g)
	}
	if err != nil {
		return nil, peer.WireStatus(err)
	}
	return s.replicas.rollCall.greeting(), nil
}
