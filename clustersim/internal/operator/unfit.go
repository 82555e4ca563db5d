package operator

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/internal/level"
)

const (
	// UnfitKind is the step in which the nodes outside a group cannot run it. Displace looks for it too.
	UnfitKind = "nodes cannot run a program"
	// FindsAFitNode and VoteReturns are the checks of Displace.
	FindsAFitNode = "a replica finds the node that can run it"
	VoteReturns   = "a vote returns with its node"

	repairedPastUnfit = "a repair has unfit nodes to choose from"
	drainedPastUnfit  = "a drain has unfit nodes to choose from"
	voteReturned      = "a vote returns after a drain"

	// tryTakes is enough to begin a move, give it up, and undo it.
	tryTakes = 40 * time.Second
)

// UnfitKinds returns the step of that kind.
func UnfitKinds(o *Operator) []world.Kind {
	return []world.Kind{task(UnfitKind, 4, 1, 5*time.Second, plan.Length, func(ctx context.Context, r *rand.Rand) {
		if s := o.anyGroup(ctx, r); o.runsLedger(s) {
			for _, c := range o.w.Computers {
				if replicaOn(s, c.Name) == nil && r.IntN(4) > 0 {
					defer o.makeUnfit(c, s)()
				}
			}
			<-ctx.Done()
		}
	})}
}

// UnfitCounters returns the names of what this file counts.
func UnfitCounters() []string { return []string{repairedPastUnfit, drainedPastUnfit, voteReturned} }

// runsLedger reports whether a group has the kind of machine that LackProgram stops.
func (o *Operator) runsLedger(s *pb.GroupStatusResponse) bool {
	return slices.Contains(o.w.Ledger.Groups(), nameOf(s))
}

func (o *Operator) makeUnfit(c *world.Computer, s *pb.GroupStatusResponse) (undo func()) {
	o.w.Say("fault", "%s cannot run %s", c.Name, nameOf(s))
	install := c.LackProgram(nameOf(s))
	return func() {
		o.w.Say("fault", "%s can run %s again", c.Name, nameOf(s))
		install()
	}
}

// Displace takes a voter from its node, in a cluster that has come back, if the plan has a step of UnfitKind. Only one
// other node can run the group, and must get the vote. If there is none, the group shrinks, and must grow again.
func (o *Operator) Displace() {
	i := o.stepOf(UnfitKind)
	if i < 0 || slices.ContainsFunc(o.w.Plan.Steps, func(s plan.Step) bool { return s.Kind == SiteKind }) { // a standby gets no vote
		return
	}
	ctx, r := context.Background(), o.w.Plan.Steps[i].Rand()
	cl := o.client(r)
	defer cl.Close()
	all, err := statuses(ctx, cl)
	isSpecial := func(s *pb.GroupStatusResponse) bool {
		return leaderOf(s) == nil || s.GetInfo().GetIncarnation() > 0 || s.GetInfo().GetSpec().GetDurability() == "memory"
	}
	mayDrain := slices.ContainsFunc(o.nodes(), func(c *world.Computer) bool { return o.drained[c.Name] })
	if err != nil || len(all) == 0 || !o.runsLedger(all[0]) || slices.ContainsFunc(all, isSpecial) || mayDrain {
		return
	}
	s, at := all[0], o.clusterLevel(ctx, r) // a drain begins with the first group
	from, votes := plan.OneOf(r, voters(s)...).GetName(), len(voters(s))
	switch outside := o.outside(s); {
	case len(outside) > 1 && at >= level.Moves:
		isNeeded := slices.ContainsFunc(all, func(s *pb.GroupStatusResponse) bool { return needs(s, from) })
		o.movePastUnfit(r, s, from, plan.OneOf(r, outside...), o.w.Plan.Setup.ReplaceAfter > 0 && !isNeeded)
		o.Mend()
	case len(outside) == 0 && at >= level.VotesReturn && votes >= 3 && votes == int(s.GetInfo().GetSpec().GetReplicas()) && !s.GetHealth().GetTied():
		o.shrinkAndGrow(r, s, from)
	}
}

// movePastUnfit gives each unfit node the time for one try.
func (o *Operator) movePastUnfit(r *rand.Rand, s *pb.GroupStatusResponse, from string, fit *world.Computer, byLoss bool) {
	defer o.w.Steps.Begin()()
	for _, c := range o.outside(s) {
		if c != fit {
			defer o.makeUnfit(c, s)()
		}
	}
	tries, counter, within := len(o.outside(s)), drainedPastUnfit, tryTakes
	if c := o.w.Computer(from); byLoss {
		o.w.Say("fault", "%s loses its power until it is replaced", from)
		defer c.Hold()()
		c.PowerCut()
		counter, within = repairedPastUnfit, replacedWithin+time.Duration(tries)*tryTakes
	} else {
		o.drainFirstGroup(r, from, tries)
	}
	if !o.comesTo(r, s, within, func(s *pb.GroupStatusResponse) bool { return replicaOn(s, fit.Name).GetSuffrage() == "voter" }) {
		o.w.Fail(FindsAFitNode, "the vote of %s in %s has not gone to %s", from, nameOf(s), fit.Name)
	}
	o.w.Count(counter)
}

func (o *Operator) shrinkAndGrow(r *rand.Rand, s *pb.GroupStatusResponse, from string) {
	end := o.w.Steps.Begin()
	o.drainFirstGroup(r, from, 1)
	end()
	o.Mend() // it rebalances only where automatic moves are off
	if !o.comesTo(r, s, tryTakes, func(now *pb.GroupStatusResponse) bool { return len(voters(now)) >= len(voters(s)) }) {
		o.w.Fail(VoteReturns, "%s has fewer than its %d voters, although %s stays", nameOf(s), len(voters(s)), from)
	}
	o.w.Count(voteReturned)
}

// drainFirstGroup takes one replica off a node, each try through any node, and then cancels the drain.
func (o *Operator) drainFirstGroup(r *rand.Rand, node string, tries int) {
	ask := func(q *pb.DrainNodeRequest, flag string) command {
		return commandf(func(ctx context.Context, cl *client.Client) error {
			_, err := cl.DrainNode(ctx, q)
			return err
		}, "node drain %s %s", node, flag)
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Duration(tries+1)*tryTakes)
	defer cancel()
	for range tries {
		if o.run(ctx, r, o.move(ask(&pb.DrainNodeRequest{Node: node, Shrink: true, AcceptLoss: true}, "--shrink --i-accept-loss"), allGroups, node)) == nil {
			break
		}
	}
	_ = o.finish(ctx, r, ask(&pb.DrainNodeRequest{Node: node, Cancel: true}, "--cancel")) // Mend repeats it
	time.Sleep(patience)                                                                  // all nodes learn of that
}

// comesTo reports whether a group's status meets a condition in time.
func (o *Operator) comesTo(r *rand.Rand, s *pb.GroupStatusResponse, within time.Duration, isMet func(*pb.GroupStatusResponse) bool) bool {
	for began := time.Now(); time.Since(began) < within; time.Sleep(time.Second) {
		cl := o.client(r)
		ctx, cancel := context.WithTimeout(context.Background(), lookFor)
		now, err := cl.Group(nameOf(s)).Status(ctx)
		cancel()
		if _ = cl.Close(); err == nil && isMet(now) {
			return true
		}
	}
	return false
}
