package operator

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
)

// A durableGroup exists for one step, and runs a durable machine.
type durableGroup struct {
	*Operator
	r         *rand.Rand
	cl        *client.Client
	name      string
	machine   func(version int) string
	version   int
	computers []*world.Computer // of the first voters
}

// onDurableGroup takes the plan's steps of a kind, each with a new group.
func (o *Operator) onDurableGroup(kind, name string, machine func(version int) string, play func(*durableGroup)) {
	for _, s := range o.w.Plan.Steps {
		if s.Kind != kind || len(o.nodes()) < 3 {
			continue
		}
		t := &durableGroup{Operator: o, r: s.Rand(), name: name, machine: machine, version: 1}
		t.cl = o.client(t.r)
		t.computers = o.createOwn(t.r, t.cl, name, machine(1))
		if t.computers != nil {
			play(t)
		}
		ctx, cancel := context.WithTimeout(context.Background(), commandTime)
		_ = o.finish(ctx, t.r, destroy(name))
		cancel()
		t.cl.Close()
		for _, c := range t.computers {
			c.DiesAfterCommit.Store(false)
		}
		o.Mend()
	}
}

func (t *durableGroup) try(c command) bool {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	return t.run(ctx, t.r, c) == nil
}

func (t *durableGroup) crash() {
	for _, i := range t.r.Perm(len(t.computers))[:plan.Between(t.r, 1, len(t.computers))] {
		c := t.computers[i]
		defer c.Hold()()
		if t.r.IntN(2) == 0 {
			t.w.Say("fault", "%s is killed", c.Name)
			c.Kill()
		} else {
			t.w.Say("fault", "%s loses its power", c.Name)
			c.PowerCut()
		}
	}
	time.Sleep(plan.Spread(t.r, time.Millisecond, time.Second))
}

func (t *durableGroup) loseMachine() {
	c := plan.OneOf(t.r, t.computers...)
	t.w.Say("fault", "the machine of group %s on %s dies after its next commit", t.name, c.Name)
	c.DiesAfterCommit.Store(true)
}

func (t *durableGroup) upgrade() {
	t.version++
	machine := t.machine(t.version)
	t.try(commandf(func(ctx context.Context, cl *client.Client) error {
		_, err := cl.Group(t.name).Upgrade(ctx, machine)
		return err
	}, "group upgrade %s --machine %s", t.name, machine))
}
