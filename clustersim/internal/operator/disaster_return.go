package operator

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
)

// Two counters, and their check.
const (
	FormerReturn  = "former members return after a recovery"
	nameReused    = "a new node has the name of a lost one"
	FormerAreMute = "former members acknowledge nothing"
)

// reuseNames starts new nodes under the names of the lost ones. It returns the computers that have the old disks.
func (o *Operator) reuseNames(ctx context.Context, lost []*world.Computer) []*world.Computer {
	former := o.w.MoveDisks(lost)
	for _, c := range lost {
		o.w.Say("operator", "starts a new node called %s", c.Name)
		c.Enable()
	}
	for _, c := range lost {
		if o.awaitReady(ctx, c) != nil {
			o.w.Count(nameReused)
		}
	}
	return former
}

// bringBack starts the lost nodes with their old disks, while clients that know only them write.
// Then they are lost again.
func (o *Operator) bringBack(ctx context.Context, r *rand.Rand, recoveries []*recovery, lost []*world.Computer) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	o.w.Count(FormerReturn)
	var writing sync.WaitGroup
	for _, c := range lost {
		world.Sleep(ctx, plan.Spread(r, 10*time.Millisecond, time.Second))
		o.w.Say("fault", "%s returns with its old disk", c.Name)
		c.Enable()
		for _, rec := range recoveries {
			if rec.group != service.SystemGroup && len(rec.survivors) > 0 {
				writing.Go(func() { o.writeThrough(ctx, c, rec.group) })
			}
		}
	}
	<-ctx.Done()
	writing.Wait()
	for _, c := range lost {
		o.w.Say("fault", "%s is lost for ever", c.Name)
		c.Disable()
		c.PowerCut()
	}
}

// writeThrough checks that only the recovered group acknowledges what is sent to a former member.
func (o *Operator) writeThrough(ctx context.Context, c *world.Computer, group string) {
	cl := o.w.NewClient("operator", client.Config{Token: o.w.AdminToken()}, c)
	defer cl.Close()
	for world.Sleep(ctx, 50*time.Millisecond) {
		command := kv.Delete(fmt.Sprintf("operator/%s/%s/%v", group, c.Name, o.w.Trace.Now()))
		receipt, err := cl.Group(group).ProposeWithoutSession(ctx, command)
		if err == nil && o.w.Ledger.Identity(receipt.Token.History).Incarnation == 0 {
			o.w.Fail(FormerAreMute, "%s has acknowledged command %d of %s as it was before the recovery", c.Name, receipt.Token.Number, group)
			return
		}
	}
}
