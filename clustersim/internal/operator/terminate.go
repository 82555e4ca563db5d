package operator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

const (
	canTerminate     = `"can terminate"`
	forgottenReturns = "a forgotten node is started again"
)

// terminateServers is a rollout that trusts the gate alone: it cuts the power of one server after the other, as soon as each
// one's probe allows. They return when the step ends, and replace_after may have made the cluster forget them by then.
func (o *Operator) terminateServers(ctx context.Context, r *rand.Rand) {
	if !o.restarting.TryLock() { // the probe reserves nothing
		return
	}
	defer o.restarting.Unlock()
	cl := o.client(r)
	defer cl.Close()
	o.raceForReservation(ctx)
	var terminated []string
	for ctx.Err() == nil {
		c, asked := plan.OneOf(r, o.w.Computers...), time.Now()
		before, err := statuses(ctx, cl)
		if _, node := c.Running(); err != nil || node == nil || len(node.Unready(ctx, service.ForTermination)) > 0 {
			world.Sleep(ctx, time.Second)
			continue
		}
		o.w.Say("operator", "terminates %s, as its probe allows", c.Name)
		defer c.Hold()()
		c.PowerCut()
		terminated = append(terminated, c.Name)
		o.judge(cl, canTerminate, asked, c.Name, before...)
	}
	if len(terminated) == 0 {
		return
	}
	if h, err := o.anyHealth(); err == nil && !lists(h, terminated[0]) {
		o.w.Count(forgottenReturns)
	}
	o.w.Say("operator", "%v have power again", terminated)
}

// raceForReservation lets each node reserve its own termination, two of them at the same moment and the others soon after.
func (o *Operator) raceForReservation(ctx context.Context) {
	const lasts = 2 * time.Second
	ctx, cancel := context.WithTimeout(ctx, lasts/2)
	defer cancel()
	nodes, asked := o.nodes(), time.Now()
	approved := make([]*world.Computer, len(nodes))
	var asking sync.WaitGroup
	for i, c := range nodes {
		asking.Go(func() {
			world.Sleep(ctx, time.Duration(min(i/2, 1))*lasts/8)
			if _, node := c.Running(); node != nil && !c.Clock.WasDisturbed() {
				if obstacles, err := node.ReserveTermination(ctx, c.Name, lasts); err == nil && len(obstacles) == 0 {
					approved[i] = c
				}
			}
		})
	}
	asking.Wait()
	approved = slices.DeleteFunc(approved, func(c *world.Computer) bool { return c == nil })
	if len(approved) > 1 && time.Since(asked) < lasts/2 && o.undisturbed(asked) { // a drain or a recovery ends a reservation
		o.w.Fail("one termination is reserved at a time", "%s and %s may both be terminated", approved[0].Name, approved[1].Name)
	}
	for _, c := range approved {
		if _, node := c.Running(); node != nil {
			_ = node.ReleaseTermination(ctx, c.Name) // otherwise it expires
		}
	}
}

// anyHealth is 'diarchy status' on the first node that runs.
func (o *Operator) anyHealth() (service.ClusterHealth, error) {
	ctx, cancel := context.WithTimeout(context.Background(), lookFor)
	defer cancel()
	for _, c := range o.nodes() {
		if _, node := c.Running(); node != nil {
			return node.ClusterHealth(ctx)
		}
	}
	return service.ClusterHealth{}, errors.New("no node runs")
}

func lists(h service.ClusterHealth, node string) bool {
	return slices.ContainsFunc(h.Nodes, func(n service.NodeHealth) bool { return n.Name == node })
}

// listsLiveNodes checks a cluster with replace_after that is otherwise well. It must list every node that runs, and forget the dead.
func (m *mending) listsLiveNodes() error {
	after := m.w.Plan.Setup.ReplaceAfter
	if after == 0 {
		return nil
	}
	h, err := m.anyHealth()
	if err != nil || h.Level < level.NodeExpiry {
		return err
	}
	for _, c := range m.nodes() {
		if !lists(h, c.Name) {
			return fmt.Errorf("%s runs, and has not registered again", c.Name)
		}
	}
	for _, n := range h.Nodes {
		stays := func(z service.ZoneHealth) bool { return z.Name == n.Zone && (z.Nodes == 1 || z.Site == "out") }
		if n.Reachable || n.Replicas > 0 || slices.ContainsFunc(h.Zones, stays) {
			continue
		}
		if m.deadSince = cmp.Or(m.deadSince, time.Now()); time.Since(m.deadSince) > after+replacedWithin {
			m.w.Fail("a dead node is forgotten", "%s has no replicas, and is still listed", n.Name)
		}
		return fmt.Errorf("%s is dead, and still listed", n.Name)
	}
	return nil
}
