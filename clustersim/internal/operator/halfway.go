package operator

import (
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
)

// In the steps of this file, the network only half works. They are taken in a cluster that has come back,
// because another fault could be a reason for whatever the cluster does.
const (
	NarrowKind   = "narrow port"
	FlappingKind = "flapping leader"
	NoGossipKind = "blocked gossip"
	NoNamesKind  = "restart without names or gossip"

	// The checks.
	NarrowGivesWay = "a leader with a narrow link gives way"
	ProbationHolds = "a node that keeps failing is offered no leadership"
	GossipIsNamed  = "status names a node that gossip misses"
	RestartsAlone  = "a cluster at unchanged addresses restarts without DNS or gossip"

	// The counters.
	gaveWay      = "a node gives way for a narrow link"
	staysNarrow  = "a node with a narrow link only reports"
	onProbation  = "a node is on probation"
	gossipMissed = "status names a blocked gossip port"
	restartTried = "a cluster restarts without DNS or gossip"
)

// HalfwayKinds returns those steps.
func HalfwayKinds(o *Operator) []world.Kind {
	return []world.Kind{
		task(NarrowKind, 15, 1, 0, 0, o.afterwards(o.onLeader(o.narrowPort))),
		task(FlappingKind, 15, 1, 0, 0, o.afterwards(o.onLeader(o.flapLeader))),
		task(NoGossipKind, 20, 1, 0, 0, o.afterwards(o.onLeader(o.blockGossip))),
		task(NoNamesKind, 20, 1, 0, 0, o.afterwards(func(ctx context.Context, r *rand.Rand) { restartWithoutNames(ctx, o, r) })),
	}
}

// HalfwayCounters returns the names of what they count.
func HalfwayCounters() []string {
	return []string{gaveWay, staysNarrow, onProbation, gossipMissed, restartTried}
}

// A victim is the node that leads a sound group with three voters or more.
type victim struct {
	*world.Computer
	group  *client.Group
	name   string   // of the group
	others []string // the hosts of the other nodes
}

func (o *Operator) onLeader(do func(context.Context, victim)) func(context.Context, *rand.Rand) {
	return func(ctx context.Context, r *rand.Rand) {
		cl := o.client(r)
		defer cl.Close()
		all := slices.DeleteFunc(soundGroups(ctx, cl), func(s *pb.GroupStatusResponse) bool { return leaderOf(s) == nil || len(voters(s)) < 3 })
		// After a few seconds without gossip, replace_after would move the victim's replicas away.
		if len(all) == 0 || o.w.Plan.Setup.ReplaceAfter != 0 {
			return
		}
		s := plan.OneOf(r, all...)
		v := victim{Computer: o.w.Computer(leaderOf(s).GetName()), group: cl.Group(nameOf(s)), name: nameOf(s)}
		for _, c := range o.nodes() {
			if c != v.Computer {
				v.others = append(v.others, c.Host)
			}
		}
		defer o.w.Steps.Begin()()
		do(ctx, v)
	}
}

// leadership returns the latest change of leader that the victim's replica has seen, if it leads.
func (v victim) leadership(ctx context.Context) (last service.Leadership, leads bool) {
	_, node := v.Running()
	if node == nil {
		return last, false
	}
	s, _ := node.GroupStatus(ctx, v.name)
	for _, r := range s.Replicas {
		if r.Node == node.ID() && r.Role == engine.RoleLeader.String() && len(r.Leaderships) > 0 {
			return r.Leaderships[len(r.Leaderships)-1], true
		}
	}
	return last, false
}

// problemOf returns the text of a problem that 'diarchy status' names on another node, or "".
func (o *Operator) problemOf(ctx context.Context, v victim, name string) string {
	for _, c := range o.nodes() {
		if _, node := c.Running(); node != nil && c != v.Computer {
			h, _ := node.ClusterHealth(ctx)
			if i := slices.IndexFunc(h.Problems, func(p service.Problem) bool { return p.Name == name && p.Node == v.Name }); i >= 0 {
				return h.Problems[i].Text
			}
			break
		}
	}
	return ""
}

// soon asks every second until the answer is yes, or the time is over.
func soon(ctx context.Context, within time.Duration, yes func() bool) bool {
	for began := time.Now(); !yes(); {
		if time.Since(began) > within || !world.Sleep(ctx, time.Second) {
			return false
		}
	}
	return true
}

// narrowPort lets the leader send 20 kB a second to each other node, under writes of 4 kB.
func (o *Operator) narrowPort(ctx context.Context, v victim) {
	const within = 90 * time.Second // earlier slow commits may have made the node pause for a minute
	o.w.Say("fault", "%s, which leads %s, sends only 20 kB a second to each node", v.Name, v.name)
	defer o.w.Net.Inject(memnet.Fault{From: []string{v.Host}, To: v.others, OneWay: true, Quality: memnet.Quality{Bandwidth: 20_000}})()
	defer notify.Go(ctx, func(ctx context.Context) {
		for world.Sleep(ctx, 100*time.Millisecond) {
			one, cancel := context.WithTimeout(ctx, pause)
			_, _ = v.group.ProposeWithoutSession(one, kv.Delete(strings.Repeat("o", 4000)))
			cancel()
		}
	})()
	ended := soon(ctx, within, func() bool {
		_, leads := v.leadership(ctx)
		switch text := o.problemOf(ctx, v, "narrow-link"); {
		case strings.Contains(text, "keeps its leaderships"): // another node has given way among the faults
			o.w.Count(staysNarrow)
			return true
		case !leads && text != "":
			o.w.Count(gaveWay)
		}
		return !leads // it may also lose an election
	})
	if !ended {
		o.w.Fail(NarrowGivesWay, "%s still leads %s after %v", v.Name, v.name, within)
	}
}

// flapLeader places the leader where it is, and cuts that node off twice while it leads.
func (o *Operator) flapLeader(ctx context.Context, v victim) {
	if v.group.PlaceLeader(ctx, v.Name, "") != nil {
		return
	}
	for range 2 {
		if !soon(ctx, 30*time.Second, func() bool { return v.group.Transfer(ctx, v.Name) == nil }) {
			return
		}
		world.Sleep(ctx, 3*time.Second)
		o.w.Say("fault", "%s, which should lead %s, is cut off", v.Name, v.name)
		heal := o.w.Net.Inject(memnet.Fault{From: []string{v.Host}, To: v.others, Cut: true})
		world.Sleep(ctx, 7*time.Second)
		heal()
		world.Sleep(ctx, 3*time.Second)
	}
	o.w.Say("fault", "%s is back for good", v.Name)
	if soon(ctx, 20*time.Second, func() bool { last, leads := v.leadership(ctx); return leads && last.Handed }) {
		o.w.Fail(ProbationHolds, "%s has got %s back just after its second outage", v.Name, v.name)
	} else if o.problemOf(ctx, v, "probation") != "" {
		o.w.Count(onProbation)
	}
}

func (o *Operator) blockGossip(ctx context.Context, v victim) {
	const within = time.Minute
	o.w.Say("fault", "the gossip of %s is blocked", v.Name)
	defer o.w.Net.Inject(memnet.Fault{From: []string{v.Host}, To: v.others, Cut: true, Port: world.GossipPort})()
	if soon(ctx, within, func() bool { return o.problemOf(ctx, v, "gossip-blocked") != "" }) {
		o.w.Count(gossipMissed)
	} else {
		o.w.Fail(GossipIsNamed, "the gossip of %s has been blocked for %v", v.Name, within)
	}
}

// ChooseNames makes the nodes use host names for the whole run, if it has the step that breaks their name service.
func ChooseNames(o *Operator) {
	if o.stepOf(NoNamesKind) >= 0 {
		o.w.Names = new(world.Names)
	}
}

// restartWithoutNames breaks the name service, and mostly closes the gossip port too. It then kills all nodes.
func restartWithoutNames(ctx context.Context, o *Operator, r *rand.Rand) {
	const (
		noticedAfter = 15 * time.Second // by the nodes that follow their names, and by gossip
		within       = 30 * time.Second
	)
	cl := o.client(r)
	defer cl.Close()
	all := soundGroups(ctx, cl)
	if len(all) == 0 || o.w.Plan.Setup.ReplaceAfter != 0 { // see onLeader
		return
	}
	g := plan.OneOf(r, all...).GetInfo()
	if g.GetSpec().GetDurability() == "memory" || write(ctx, cl, g, pause) != nil {
		return
	}
	defer o.w.Steps.Begin()()
	fault := plan.OneOf(r, world.NamesAreSilent, world.NamesAreStale, world.NamesAreSeveral, world.NamesOnLoopback)
	o.w.Say("fault", "the name service %s", fault)
	o.w.Names.Set(fault)
	defer o.w.Names.Set(world.NamesWork)
	if r.IntN(4) > 0 {
		o.w.Say("fault", "the gossip port of all nodes is closed")
		defer o.w.Net.Inject(memnet.Fault{Cut: true, Port: world.GossipPort})()
	}
	world.Sleep(ctx, noticedAfter)
	o.w.Say("fault", "all nodes are killed")
	for _, c := range o.nodes() {
		c.Kill()
	}
	if err := write(ctx, cl, g, within); err != nil {
		o.w.Fail(RestartsAlone, "%s has taken no write for %v: %v", g.GetSpec().GetName(), within, err)
	}
	o.w.Count(restartTried)
}
