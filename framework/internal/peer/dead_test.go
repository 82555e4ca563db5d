package peer

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
	"github.com/diarchy/diarchy/internal/testkit/testnet"
)

// A firewall forgets the connection. The call on it ends before its deadline, and the next has a new connection.
func TestForgottenConnectionIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := testnet.InMemory(memnet.Quality{Delay: time.Millisecond})
		a, errA := network.Connect("a", nil)
		b, errB := network.Connect("b", nil)
		if err := errors.Join(errA, errB); err != nil {
			t.Fatal(err)
		}
		defer a.Close()
		defer b.Close()
		server, err := Serve(b, peerpb.UnimplementedPeerServer{}, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		defer server.Stop(t.Context())
		pool := NewPool(a, Limits{Ops: 1, Bytes: 1})
		defer pool.Close()
		p, err := pool.Get("b")
		if err != nil {
			t.Fatal(err)
		}
		call := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
			defer cancel()
			_, err := p.NextEvents(ctx, engine.UUID{}, service.EventQuery{})
			return err
		}
		before := call()
		time.Sleep(time.Second)
		network.Memory().Forget("a", "b", "")
		during, after := call(), call()
		if !errors.Is(before, engine.ErrUnsupported) || !IsUnreachable(during) || !errors.Is(after, engine.ErrUnsupported) {
			t.Errorf("want an answer, a lost connection and an answer; got\n%v\n%v\n%v", before, during, after)
		}
	})
}
