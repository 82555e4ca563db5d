package operator

import (
	"context"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
)

// Install starts the first nodes and creates the groups.
func (o *Operator) Install() {
	w := o.w
	for _, c := range w.Computers[:w.Plan.Setup.Nodes] {
		c.Enable()
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	r := plan.Rand(w.Plan.Seed, "install")
	for _, g := range w.Plan.Setup.Groups {
		for {
			err := o.run(ctx, r, o.create(g))
			if err == nil {
				break
			}
			if !world.Sleep(ctx, 500*time.Millisecond) {
				w.Fail("the cluster forms", "%v", err)
				return
			}
		}
	}
}

func (o *Operator) create(g plan.Group) command {
	return commandf(func(ctx context.Context, cl *client.Client) error {
		_, err := cl.CreateGroup(ctx, &pb.GroupSpec{
			Name: g.Name, Engine: g.Engine, Machine: "builtin:kv", Replicas: int64(g.Replicas), Options: g.Options,
			Limits: &pb.Limits{Sessions: int64(g.Sessions), SessionWindow: int64(g.SessionWindow)},
		})
		return err
	}, "group create %s --engine %s --replicas %d", g.Name, g.Engine, g.Replicas)
}
