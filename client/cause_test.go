package client_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/server"
)

func TestLastAttemptOutOfTimeKeepsTheCause(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *cluster) {
		c.FailNext(engine.ErrNoQuorum.Because("group lonely has no leader"), engine.ErrDeadline)
		_, err := c.group(nil).Status(eventually.Context(t))
		if client.CodeOf(err) != "deadline" || !strings.Contains(err.Error(), "lonely") {
			t.Errorf("got %v", err)
		}
	})
}

// waiting uses all the time that it gets, and then says what it has waited for.
type waiting struct{ service.Service }

func (waiting) Rebuild(ctx context.Context, _, _ string) error {
	<-ctx.Done()
	return engine.ErrDeadline.Because("group lonely has no leader")
}

func (w waiting) DrainNode(ctx context.Context, _ service.DrainRequest) (service.DrainReport, error) {
	return service.DrainReport{}, w.Rebuild(ctx, "", "")
}

func TestNodeTellsWhatItWaitedForBeforeTheDeadline(t *testing.T) {
	inBubble(t, 0, func(t *testing.T, empty *cluster) {
		c := startOn(t, empty.network, 1, func(cfg *server.Config) { cfg.Service = waiting{cfg.Service} }).client(nil)
		_, err := c.DrainNode(within(t, 5*time.Second), &pb.DrainNodeRequest{Node: "n1"})
		for _, err := range []error{err, c.Group("lonely").Rebuild(within(t, 5*time.Second), "n1")} {
			if client.HappenedOf(err) != client.No || !strings.Contains(err.Error(), "no leader") {
				t.Errorf("got %v", err)
			}
		}
	})
}
