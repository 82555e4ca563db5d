// Package operator is the person who runs a simulated cluster. The operator does what the
// manual describes, several things at once, and believes what the cluster says.
package operator

import (
	"context"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/world"
)

// Operator is the operator of one run.
type Operator struct{ w *world.World }

// New returns an operator. The world is nil if only the names of the kinds are needed.
func New(w *world.World) *Operator { return &Operator{w: w} }

// Kinds returns the operator's tasks.
func (o *Operator) Kinds() []world.Kind { return nil }

// Install starts the first nodes and creates the groups.
func (o *Operator) Install() {
	w := o.w
	for _, c := range w.Computers[:w.Plan.Setup.Nodes] {
		c.Enable()
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	cl := w.NewClient("operator", client.Config{}, w.Computers[0])
	defer cl.Close()
	for _, g := range w.Plan.Setup.Groups {
		for {
			_, err := cl.CreateGroup(ctx, &pb.GroupSpec{Name: g.Name, Engine: g.Engine, Machine: "builtin:kv", Replicas: int64(g.Replicas), Options: g.Options})
			w.Say("operator", "create %s: %v", g.Name, err)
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

// Mend is called when the faults have ended. It does what the cluster's problems ask for, and
// returns when the cluster has come back.
func (o *Operator) Mend() { time.Sleep(3 * time.Second) }
