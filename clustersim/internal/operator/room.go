package operator

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/fsm/kv"
)

// The checks of a shortage. That writes go on after it is part of the last check of the clients, and that all
// replicas come back is part of the check that the cluster does.
const (
	ShortageRefuses = "a shortage refuses writes"
	ShortageDeletes = "a shortage lets deletes through"
	ShortageIsLocal = "one node without room stops nobody"
	ShortageSpares  = "a replica without room stands aside"

	shortageTried = "a shortage is tried"
	asideTried    = "a replica stands aside"
)

// noticing is how long a group may take to act on a shortage: the node measures, hands leadership over, and is asked.
const noticing = 5 * time.Second

// crowdOne lets other programs use up the memory of one node. Its groups go on without its machines.
func (o *Operator) crowdOne(ctx context.Context, r *rand.Rand) {
	nodes, began := o.nodes(), time.Now()
	if len(nodes) == 0 {
		return
	}
	c, cl := plan.OneOf(r, nodes...), o.client(r)
	defer cl.Close()
	all := slices.DeleteFunc(soundGroups(ctx, cl), func(s *pb.GroupStatusResponse) bool {
		own := replicaOn(s, c.Name)
		return own == nil || o.w.Ledger.Expected(nameOf(s), ledger.LimitBacklog) ||
			s.GetInfo().GetSpec().GetDurability() == "memory" || own.GetSuffrage() == "voter" && s.GetHealth().GetVoters() < 3
	})
	defer o.useUpMemory(c)()
	if len(all) > 0 && world.Sleep(ctx, noticing) {
		name := plan.OneOf(r, all...).GetInfo().GetSpec().GetName()
		if err := proposeOnce(cl, name, kv.Put("operator", nil, 0)); errors.Is(err, client.ErrNoRoom) && o.undisturbed(began) {
			o.w.Fail(ShortageIsLocal, "only %s is short of memory, and %s refuses a write: %v", c.Name, name, err)
		}
		switch s, err := status(ctx, cl, name); {
		case err != nil:
		case slices.ContainsFunc(s.GetProblems(), func(p string) bool { return strings.Contains(p, "replica "+c.Name+" stands aside") }):
			o.w.Count(asideTried)
		case replicaOn(s, c.Name).GetMachine().GetState() == "running" && o.undisturbed(began):
			o.w.Fail(ShortageSpares, "%s is short of memory, and still runs the machine of %s", c.Name, name)
		}
	}
	<-ctx.Done()
}

// outgrowAll is a state that outgrows equal nodes: they run short one soon after the other.
func (o *Operator) outgrowAll(ctx context.Context, r *rand.Rand) {
	nodes, began := o.nodes(), time.Now()
	if len(nodes) == 0 {
		return
	}
	cl := o.client(r)
	defer cl.Close()
	all := soundGroups(ctx, cl)
	for _, i := range r.Perm(len(nodes)) {
		defer o.useUpMemory(nodes[i])()
		world.Sleep(ctx, plan.Spread(r, time.Millisecond, 2*time.Second))
	}
	if len(all) > 0 && world.Sleep(ctx, noticing) {
		name := plan.OneOf(r, all...).GetInfo().GetSpec().GetName()
		switch err := proposeOnce(cl, name, kv.Put("operator", nil, 0)); {
		case errors.Is(err, client.ErrNoRoom):
			o.w.Count(shortageTried)
		case err == nil && o.undisturbed(began):
			o.w.Fail(ShortageRefuses, "%s takes a write, and all nodes are short of memory", name)
		}
		if err := proposeOnce(cl, name, kv.Delete("operator")); errors.Is(err, client.ErrNoRoom) || err != nil && o.undisturbed(began) {
			o.w.Fail(ShortageDeletes, "%s takes no delete: %v", name, err)
		}
	}
	<-ctx.Done()
}

func (o *Operator) useUpMemory(c *world.Computer) (release func()) {
	o.w.Say("fault", "%s is short of memory", c.Name)
	c.WasShort.Store(true)
	free := c.UseUpMemory()
	return func() {
		free()
		o.w.Say("fault", "%s has memory again", c.Name)
	}
}

// soundGroups returns the users' groups that have no problem.
func soundGroups(ctx context.Context, cl *client.Client) []*pb.GroupStatusResponse {
	all, _ := statuses(ctx, cl)
	return slices.DeleteFunc(all, func(s *pb.GroupStatusResponse) bool {
		return s == nil || s.GetInfo().GetSystem() || len(problems(s)) > 0
	})
}

func proposeOnce(cl *client.Client, group string, command []byte) error {
	ctx, cancel := context.WithTimeout(context.Background(), 2*pause) // longer than the client waits for room
	defer cancel()
	_, err := cl.Group(group).ProposeWithoutSession(ctx, command)
	return err
}
