// Package clients has the users of a simulated cluster, and the checks of what they are told.
package clients

import (
	"context"
	"sync"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/clustersim/internal/trace"
	"github.com/diarchy/diarchy/clustersim/internal/world"
)

// Clients are all users of one run.
type Clients struct {
	w       *world.World
	stop    context.CancelFunc
	running sync.WaitGroup
}

// New returns clients that do nothing yet.
func New(w *world.World) *Clients { return &Clients{w: w} }

// Start makes the clients use the groups.
func (c *Clients) Start() {
	var ctx context.Context
	ctx, c.stop = context.WithCancel(context.Background())
	for _, g := range c.w.Plan.Setup.Groups {
		c.running.Go(func() {
			cl := c.w.NewClient("client1", client.Config{}, c.w.Computers...)
			defer cl.Close()
			for world.Sleep(ctx, 50*time.Millisecond) {
				got, err := cl.Group(g.Name).KV().Add(ctx, "k", 1)
				c.w.Trace.Printf(trace.History, "client1", "%s add: %d %v", g.Name, got.Number, err)
			}
		})
	}
}

// Stop waits until the clients' operations have ended. The cluster has come back by then.
func (c *Clients) Stop() {
	c.stop()
	c.running.Wait()
}

// Check checks what could not be checked during the run.
func (c *Clients) Check() {}
