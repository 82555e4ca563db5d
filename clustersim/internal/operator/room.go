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
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/fsm/kv"
)

// The checks of a shortage. That writes go on after it is part of the last check of the clients.
const (
	ShortageRefuses = "a shortage refuses writes"
	ShortageDeletes = "a shortage lets deletes through"

	shortageTried = "a shortage is tried"
)

// noticing is how long a leader may take to hear of a shortage: the node measures, and is asked.
const noticing = 5 * time.Second

// runShort uses up the memory of a node, and checks what the groups on it do.
func (o *Operator) runShort(ctx context.Context, r *rand.Rand) {
	nodes, began := o.nodes(), time.Now()
	if len(nodes) == 0 {
		return
	}
	c, cl := plan.OneOf(r, nodes...), o.client(r)
	defer cl.Close()
	all, _ := statuses(ctx, cl) // before the shortage, which is a problem itself
	o.w.Say("fault", "%s is short of memory", c.Name)
	defer o.w.Say("fault", "%s has memory again", c.Name)
	c.WasShort.Store(true)
	defer c.UseUpMemory()()
	all = slices.DeleteFunc(all, func(s *pb.GroupStatusResponse) bool {
		return s.GetInfo().GetSystem() || len(problems(s)) > 0 || replicaOn(s, c.Name).GetSuffrage() != "voter"
	})
	if len(all) > 0 {
		o.checkShortage(ctx, cl, plan.OneOf(r, all...).GetInfo(), c.Name, began)
	}
	<-ctx.Done()
}

func (o *Operator) checkShortage(ctx context.Context, cl *client.Client, g *pb.GroupInfo, node string, began time.Time) {
	name := g.GetSpec().GetName()
	propose := func(ctx context.Context, command []byte) error {
		ctx, cancel := context.WithTimeout(ctx, 2*pause) // longer than the client waits for room
		defer cancel()
		_, err := cl.Group(name).ProposeWithoutSession(ctx, command)
		return err
	}
	for asked := time.Now(); ; {
		err := propose(ctx, kv.Put("operator", nil, 0))
		if errors.Is(err, client.ErrNoRoom) && strings.Contains(err.Error(), "node "+node+" is short of memory") {
			break
		}
		if err == nil && time.Since(asked) > noticing && o.undisturbed(began) {
			o.w.Fail(ShortageRefuses, "%s takes a write, and %s has been short of memory for %s", name, node, time.Since(began))
			return
		}
		if !world.Sleep(ctx, 300*time.Millisecond) {
			return
		}
	}
	o.w.Count(shortageTried)
	if err := propose(context.Background(), kv.Delete("operator")); errors.Is(err, client.ErrNoRoom) {
		o.w.Fail(ShortageDeletes, "%s refuses a delete: %v", name, err)
	}
}
