package cli

import (
	"context"
	"fmt"
	"net"
	"regexp"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
	"github.com/diarchy/diarchy/server"
)

// A slowRebuilder needs ten minutes for a rebuild. Its replica is unreachable for a while.
type slowRebuilder struct {
	service.Service
	leaves, returns time.Time
}

func (slowRebuilder) Rebuild(ctx context.Context, _, _ string) error {
	if !notify.Sleep(ctx, 10*time.Minute) {
		return engine.ErrDeadline
	}
	return nil
}

func (s slowRebuilder) GroupStatus(ctx context.Context, group string) (service.GroupStatus, error) {
	status, err := s.Service.GroupStatus(ctx, group)
	for i := range status.Replicas {
		status.Replicas[i].Reachable = time.Now().Before(s.leaves) || time.Now().After(s.returns)
	}
	return status, err
}

func TestCommandWaitsForAReplicaOnlyWhileItAnswers(t *testing.T) {
	for _, c := range []struct {
		leaves, away time.Duration
		hasTimeout   bool
		want         string
	}{
		{time.Minute, 20 * time.Second, false, "<nil>"},
		{0, 20 * time.Second, false, "<nil>"},
		{time.Minute, time.Hour, false, "node n1 has not answered for 30s"},
		{0, time.Hour, false, "nothing was begun"},
		{time.Hour, 0, true, "deadline|time"},
	} {
		synctest.Test(t, func(t *testing.T) {
			leaves := time.Now().Add(c.leaves)
			withServedTarget(t, slowRebuilder{servertest.New(t, 1).Node(0), leaves, leaves.Add(c.away)}, func(target *target) {
				if c.hasTimeout {
					target.given = target.timeout
				}
				err := target.whileAnswering(t.Context(), servertest.GroupName, "n1", func(ctx context.Context) error {
					return target.Group(servertest.GroupName).Rebuild(ctx, "n1")
				})
				if !regexp.MustCompile(c.want).MatchString(fmt.Sprint(err)) {
					t.Errorf("%+v: %v", c, err)
				}
			})
		})
	}
}

// withServedTarget serves a service on a network in memory, for a target with a timeout of 30 s. It is for a bubble.
func withServedTarget(t *testing.T, served service.Service, use func(*target)) {
	network := memnet.New(1)
	l, err := network.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s, err := server.New(server.Config{Service: served})
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = s.Serve(l) }()
	defer time.Sleep(time.Minute) // the last attempt ends
	defer s.Close(t.Context())
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
		return network.Dialer("127.0.0.2")(ctx, addr)
	}
	target, err := (&target{dial: dial, timeout: 30 * time.Second}).at(l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer target.Close()
	use(target)
}
