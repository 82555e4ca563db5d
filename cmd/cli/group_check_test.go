package cli

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
	"github.com/diarchy/diarchy/server"
	"github.com/diarchy/diarchy/server/servertest"
)

// A slowChecker needs ten minutes for a check, whatever its machine does.
type slowChecker struct{ service.Service }

func (slowChecker) CheckStates(ctx context.Context, _ string) (service.StateReport, error) {
	if !notify.Sleep(ctx, 10*time.Minute) {
		return service.StateReport{}, engine.ErrDeadline
	}
	return service.StateReport{}, nil
}

func TestCheckWaitsWithoutLimitOnlyForAMachineThatRuns(t *testing.T) {
	for _, c := range []struct {
		machine           string
		hasTimeout, waits bool
	}{{"running", false, true}, {"running", true, false}, {"down", false, false}} {
		synctest.Test(t, func(t *testing.T) {
			network, node := memnet.New(1), servertest.New(1).Node(0)
			node.SetMachineState(c.machine)
			l, err := network.Listen("127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			s, err := server.New(server.Config{Service: slowChecker{node}})
			if err != nil {
				t.Fatal(err)
			}
			go func() { _ = s.Serve(l) }()
			defer time.Sleep(time.Minute) // in the bubble: the last attempt ends
			defer s.Close(t.Context())
			dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
				return network.Dialer("127.0.0.2")(ctx, addr)
			}
			target, err := (&target{dial: dial, timeout: 30 * time.Second}).at(l.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			defer target.Close()
			if _, err := target.checkStates(t.Context(), servertest.GroupName, c.hasTimeout); (err == nil) != c.waits {
				t.Errorf("%+v: %v", c, err)
			}
		})
	}
}
