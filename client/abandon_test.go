package client_test

import (
	"context"
	"errors"
	"testing"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
	"github.com/diarchy/diarchy/server"
)

// reports is a node whose queries run until their contexts end, which it passes to the test.
type reports struct {
	service.Service
	running chan<- context.Context
}

func (r reports) Query(ctx context.Context, _ string, _ service.ReadQuery) (service.Answer, error) {
	r.running <- ctx
	<-ctx.Done()
	return service.Answer{}, ctx.Err()
}

func (r reports) QueryAsync(ctx context.Context, group string, queries []service.ReadQuery, done func(int, service.Answer, error)) {
	servertest.QueryEach(ctx, r, group, queries, done)
}

func TestACancelledQueryEndsOnTheNode(t *testing.T) {
	running := make(chan context.Context, 10)
	g := start(t, 1, func(c *server.Config) { c.Service = reports{c.Service, running} }).group(nil)
	ask := func() (onNode context.Context, cancel func()) {
		ctx, cancel := context.WithCancel(t.Context())
		go func() { _, _ = g.Query(ctx, []byte("report"), client.ReadOptions{}) }()
		return <-running, cancel
	}
	first, cancelFirst := ask()
	second, cancelSecond := ask()
	cancelFirst()
	if <-first.Done(); !errors.Is(first.Err(), context.Canceled) || second.Err() != nil {
		t.Errorf("the cancelled query has ended with %v, and the other with %v", first.Err(), second.Err())
	}
	cancelSecond()
	if <-second.Done(); !errors.Is(second.Err(), context.Canceled) {
		t.Errorf("the second query has ended with %v", second.Err())
	}
}
