package client_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/server"
)

// replaced is a group at command 5. When the first caller waits for command 6, the node stops, and
// the group begins another history, at the given number.
type replaced struct {
	service.Service
	number uint64
	done   atomic.Bool
}

func (r *replaced) WaitAfter(ctx context.Context, _ string, after service.Token) (service.Token, error) {
	first, second := engine.UUID{1}, engine.UUID{2}
	deadline, _ := ctx.Deadline()
	switch {
	case !r.done.Load() && time.Until(deadline) <= time.Millisecond:
		return service.Token{History: first, Number: 5}, nil
	case !r.done.Swap(true):
		return service.Token{}, engine.ErrStopped
	case after.History == first:
		return service.Token{}, engine.ErrOtherHistory
	}
	return service.Token{History: second, Number: r.number}, nil
}

func (r *replaced) TailFrom(_ context.Context, _ string, from service.Token, each func(service.TailEntry) error) error {
	switch {
	case !r.done.Swap(true):
		return engine.ErrStopped
	case from.History == engine.UUID{1}:
		return engine.ErrOtherHistory
	}
	return each(service.TailEntry{Number: from.Number, History: engine.UUID{2}})
}

// A caller that gives only a number must not slip into another history when the client retries.
func TestRetryStaysInItsHistory(t *testing.T) {
	group := func(number uint64) *client.Group {
		return start(t, 1, func(c *server.Config) { c.Service = &replaced{Service: c.Service, number: number} }).group(nil)
	}
	ctx := within(t, 20*time.Second)
	for _, from := range []uint64{0, 6} {
		for e, err := range group(9).Tail(ctx, from) {
			if !errors.Is(err, client.ErrOtherHistory) {
				t.Errorf("tail from %d: command %d, %v", from, e.Number, err)
			}
			break
		}
	}
	if n, err := group(2).WaitIndex(ctx, 5); !errors.Is(err, client.ErrOtherHistory) {
		t.Errorf("wait in a new group: %d, %v", n, err)
	}
	if n, err := group(9).WaitIndex(ctx, 5); n != 9 || err != nil {
		t.Errorf("wait while a restore raises the number: %d, %v", n, err)
	}
}
