package operator

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// The cluster makes claims that a node can be spared: these, and canTerminate. The name of a check is a claim, and
// what it has overlooked.
const (
	canStop   = `"can stop"`
	noProblem = `"no problem"`

	holds       = " is true"
	knowsHung   = " knows of a disk that hangs"
	knowsBehind = " knows of a replica that is behind"
)

const (
	// pause is the longest wait for a write that still counts as none.
	pause = 2 * time.Second
	// outage is a wait that several elections in a row do not explain.
	outage = 12 * time.Second
	// settling is how long the effects of a step may outlast it unnoticed.
	settling = 5 * time.Second
)

// undisturbed reports whether nothing but the caller's task can explain what has happened since
// a moment.
func (o *Operator) undisturbed(since time.Time) bool {
	if since = since.Add(-settling); since.Before(o.cameBack) {
		since = o.cameBack
	}
	return o.w.Steps.Alone(since) && !slices.ContainsFunc(o.w.Computers, func(c *world.Computer) bool { return !c.Disk.Intact() })
}

// Rehearse takes one more task in a cluster that has come back. Among the faults, one of them
// would usually excuse a wrong answer.
func (o *Operator) Rehearse() {
	if !o.w.Plan.Setup.Rehearse {
		return
	}
	r := plan.Rand(o.w.Plan.Seed, "rehearsal")
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	end := o.w.Steps.Begin()
	plan.OneOf(r, o.restartNode, o.rehearseLoss, o.makeMistake)(ctx, r)
	end()
	o.Mend()
}

func (o *Operator) restartNode(ctx context.Context, r *rand.Rand) {
	if nodes := o.nodes(); len(nodes) > 0 {
		o.restart(ctx, r, plan.OneOf(r, nodes...))
	}
}

func (o *Operator) restartAll(ctx context.Context, r *rand.Rand) { o.restart(ctx, r, o.nodes()...) }

// restart follows "Upgrading the nodes": one node after the other stops when the cluster says
// that it can, starts again, and becomes ready.
func (o *Operator) restart(ctx context.Context, r *rand.Rand, nodes ...*world.Computer) {
	if !o.restarting.TryLock() {
		return
	}
	defer o.restarting.Unlock()
	cl := o.client(r)
	defer cl.Close()
	for _, c := range nodes {
		var before []*pb.GroupStatusResponse
		var asked time.Time
		for before == nil {
			asked = time.Now()
			if all, err := statuses(ctx, cl); err == nil && mayStop(ctx, cl, c.Name) {
				before = all
			} else if !world.Sleep(ctx, time.Second) {
				return
			}
		}
		o.w.Say("operator", "stops %s, as 'diarchy upgrade status' allows", c.Name)
		release := c.Hold()
		c.Stop()
		o.judge(cl, canStop, asked, c.Name, before...)
		world.Sleep(ctx, plan.Spread(r, 10*time.Millisecond, 2*time.Second))
		o.w.Say("operator", "starts %s again", c.Name)
		release()
		if !o.checkReady(ctx, c, before) {
			return
		}
	}
}

func mayStop(ctx context.Context, cl *client.Client, node string) bool {
	ctx, cancel := context.WithTimeout(ctx, lookFor)
	defer cancel()
	s, _ := cl.ReleaseStatus(ctx)
	return slices.ContainsFunc(s.GetNodes(), func(n *pb.NodeRelease) bool {
		return n.GetName() == node && n.GetReachable() && len(n.GetNeededBy()) == 0
	})
}

// rehearseLoss cuts the power of one voter of a group that has no problem.
func (o *Operator) rehearseLoss(ctx context.Context, r *rand.Rand) {
	asked, s := time.Now(), o.anyGroup(ctx, r)
	for len(problems(s)) > 0 && world.Sleep(ctx, time.Second) {
		asked, s = time.Now(), o.anyGroup(ctx, r)
	}
	if len(voters(s)) < 3 || len(problems(s)) > 0 {
		return
	}
	c := o.w.Computer(plan.OneOf(r, voters(s)...).GetName())
	if c == nil {
		return
	}
	cl := o.client(r)
	defer cl.Close()
	o.w.Say("operator", "%s has no problem: %s loses its power", nameOf(s), c.Name)
	defer c.Hold()()
	c.PowerCut()
	o.judge(cl, noProblem, asked, c.Name, s)
	<-ctx.Done()
	o.w.Say("operator", "%s has power again", c.Name)
}

// judge checks that groups go on without a node, as the cluster has claimed. It has their status
// from just before the claim.
func (o *Operator) judge(cl *client.Client, claim string, asked time.Time, node string, before ...*pb.GroupStatusResponse) {
	o.w.Count(claim + " is tried")
	ctx := context.Background()
	var judging sync.WaitGroup
	defer judging.Wait()
	for _, s := range before {
		if leaderOf(s) == nil || replicaOn(s, node).GetSuffrage() != "voter" {
			continue
		}
		judging.Go(func() {
			if write(ctx, cl, s.GetInfo(), pause) == nil {
				return
			}
			after, _ := status(ctx, cl, nameOf(s))
			if what, who := overlooked(s, after, node, o.behindSince); what != "" {
				o.w.Fail(claim+what, "%s takes no write without %s, because of %s", nameOf(s), node, who)
			} else if o.undisturbed(asked) {
				longer := outage
				if claim == canStop {
					longer = 2 * pause // the node hands its leaderships over, so an election is the exception
				}
				if err := write(ctx, cl, s.GetInfo(), longer); err != nil && o.undisturbed(asked) {
					o.w.Fail(claim+holds, "%s takes no write without %s: %v", nameOf(s), node, err)
				}
			}
		})
	}
}

// behindSince returns the time of the oldest command that a replica has certainly not stored. It can confirm
// a write whatever its machine has applied, and its own time can be much older if the group was idle.
// The ledger does not know the commands of the system group, so its replicas never count as behind.
func (o *Operator) behindSince(r *pb.ReplicaStatus) int64 {
	history, _ := engine.ParseUUID(r.GetHistory())
	if path := o.w.Ledger.From(history, r.GetNumber()+max(r.GetLast(), r.GetApplied())-r.GetApplied()); len(path) > 1 {
		return path[1].Time
	}
	return math.MaxInt64
}

// overlooked looks for voters that were visibly unfit before a node stopped, and still are. If
// the others are no quorum, the claim was wrong when it was made, whatever has happened since.
func overlooked(before, after *pb.GroupStatusResponse, stopped string, behindSince func(*pb.ReplicaStatus) int64) (what, who string) {
	leader, fit := leaderOf(before), 0
	hangs := func(r *pb.ReplicaStatus) bool { return strings.Contains(r.GetWarning(), "has not returned") }
	for _, was := range voters(before) {
		is := replicaOn(after, was.GetName())
		switch {
		case was.GetName() == stopped || !was.GetReachable():
		case hangs(was) && hangs(is):
			what, who = knowsHung, was.GetName()
		case leader.GetTime()-behindSince(was) > int64(time.Second) && is.GetReachable() && is.GetLast() < leader.GetCommit():
			if what == "" {
				what, who = knowsBehind, was.GetName()
			}
		default:
			fit++
		}
	}
	if fit > len(voters(before))/2 || before.GetMembership().GetId() != after.GetMembership().GetId() {
		return "", ""
	}
	return what, who
}

// checkRestartWaits checks that a node holds a rolling restart up while a group that serves has a voter
// on the node's lost disk.
func (o *Operator) checkRestartWaits(ctx context.Context, cl *client.Client, s *pb.GroupStatusResponse) {
	for _, r := range voters(s) {
		name, _, lost := strings.Cut(r.GetName(), "~")
		c := o.w.Computer(name)
		if !lost || c == nil || !s.GetHealth().GetServes() {
			continue
		}
		o.w.Count("the restart probe is tried after a lost disk")
		if _, node := c.Running(); node == nil || len(node.Unready(ctx, service.ForRestart)) > 0 {
			continue
		}
		after, _ := status(ctx, cl, nameOf(s))
		if after.GetHealth().GetServes() && after.GetTerm() == s.GetTerm() && replicaOn(after, r.GetName()).GetSuffrage() == "voter" {
			o.w.Fail("a restart waits for lost votes", "%s is ready for the next restart, and %s still counts on %s", name, nameOf(s), r.GetName())
		}
	}
}

// awaitReady is 'diarchy ready --wait'. It returns nil if ctx ends first.
func (o *Operator) awaitReady(ctx context.Context, c *world.Computer) *pb.StatusResponse {
	cl := o.clientOf(c)
	defer cl.Close()
	for c.Enabled() {
		if s, _ := cl.Status(ctx); s.GetReady() {
			o.w.Say("operator", "%s is ready", c.Name)
			return s
		}
		if !world.Sleep(ctx, 200*time.Millisecond) {
			break
		}
	}
	return nil
}

// checkReady waits until a node is ready, and checks that a client who reaches no other node can
// then write to its groups. It returns false if ctx ends first.
func (o *Operator) checkReady(ctx context.Context, c *world.Computer, all []*pb.GroupStatusResponse) bool {
	ready, told := o.awaitReady(ctx, c), time.Now()
	if ready == nil || !o.undisturbed(told) {
		return ready != nil
	}
	o.w.Count(`"ready" is tried`)
	dial := o.w.Dialer("operator")
	cl, err := client.New(client.Config{Addresses: []string{"http://" + c.ClientAddr()}, Token: o.w.AdminToken(), Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
		if addr != c.ClientAddr() {
			return nil, errors.New("only one node can be reached")
		}
		return dial(ctx, network, addr)
	}})
	if err != nil {
		panic(err) // the configuration is the simulator's own
	}
	defer cl.Close()
	for _, s := range all {
		if slices.Contains(ready.GetGroups(), nameOf(s)) {
			if err := write(context.Background(), cl, s.GetInfo(), outage); err != nil && o.undisturbed(told) {
				o.w.Fail(`"ready" serves`, "%s is ready, and takes no write to %s: %v", c.Name, nameOf(s), err)
			}
		}
	}
	return true
}
