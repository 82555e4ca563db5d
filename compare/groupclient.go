package compare

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/protocol/lifeline"
)

// groupClient uses the Go client as any program would: all callers share one connection to
// the leader, and commands go through sessions, so each is executed once.
type groupClient struct {
	c       *client.Client
	g       *client.Group
	retries atomic.Int64
}

// newGroupClient connects to a group through its nodes' client ports.
func newGroupClient(group string, c client.Config) (Client, error) {
	g := &groupClient{}
	var err error
	c.OnRetry = func(*client.Error) { g.retries.Add(1) }
	g.c, err = client.New(c)
	if err != nil {
		return nil, err
	}
	g.g = g.c.Group(group)
	return g, nil
}

// Close implements Client.
func (g *groupClient) Close() error { return g.c.Close() }

var levels = map[string]client.Consistency{
	"": client.Linearizable, "linearizable": client.Linearizable, "leader": client.FromLeader, "stale": client.Stale,
}

// Do implements Client.
func (g *groupClient) Do(ctx context.Context, op Op) (a Answer, err error) {
	switch op.Kind {
	case Put:
		a, err = g.propose(ctx, kv.Put(op.Key, op.Value, 0))
	case Add:
		a, err = g.propose(ctx, kv.Add(op.Key, 1))
		if err == nil {
			var o kv.Outcome
			o, err = kv.DecodeOutcome(a.Value)
			a.Number = o.Number
		}
	case Get, Count:
		var answer client.Answer
		if answer, err = g.g.Query(ctx, kv.GetQuery(op.Key), client.ReadOptions{Consistency: levels[op.Level]}); err == nil {
			var item kv.Item
			item, a.Found, err = kv.DecodeItem(answer.Value)
			a.Value = item.Value
			if err == nil && a.Found && op.Kind == Count {
				a.Number, err = strconv.ParseInt(string(item.Value), 10, 64)
			}
		}
	case Scan:
		_, err = g.g.Query(ctx, kv.ListQuery(kv.List{After: op.Key, Limit: ScanItems}), client.ReadOptions{Consistency: levels[op.Level]})
	case Command:
		a, err = g.propose(lifeline.Impatient(ctx), op.Value)
	case Query:
		_, err = g.g.Query(ctx, op.Value, client.ReadOptions{Consistency: levels[op.Level]})
		if errors.Is(err, client.ErrInvalid) { // the machine's own answer, such as "no such order"
			err = nil
		}
	default:
		return a, fmt.Errorf("no operation %q", op.Kind)
	}
	if g.retries.Load() > 0 {
		a.Retries = int(g.retries.Swap(0))
	}
	return a, err
}

func (g *groupClient) propose(ctx context.Context, command []byte) (Answer, error) {
	r, err := g.g.Propose(ctx, command)
	return Answer{Value: r.Value, Order: r.Token.Number}, err
}
