package fsmtest

import (
	"context"

	"github.com/diarchy/diarchy/internal/machine/envelope"
)

// CallCommand implements typed.Target, with [Replica.Propose].
func (r *Replica) CallCommand(_ context.Context, name string, args, result any) error {
	r.t.Helper()
	return r.call(r.Propose, name, args, result)
}

// CallQuery implements typed.Target. As in a cluster, only the text of an error reaches the caller.
func (r *Replica) CallQuery(_ context.Context, name string, args, result any) error {
	return r.call(func(query string) (string, error) {
		value, err := r.Query(query)
		if err != nil {
			return "", envelope.Refused(err.Error())
		}
		return value, nil
	}, name, args, result)
}

// CallCommand implements typed.Target, with [Caller.Propose]. It returns fsm.ErrLater for a command that waits: use
// [Caller.Send] to follow one.
func (c *Caller) CallCommand(_ context.Context, name string, args, result any) error {
	c.r.t.Helper()
	return c.r.call(c.Propose, name, args, result)
}

// CallQuery implements typed.Target, like [Replica.CallQuery].
func (c *Caller) CallQuery(ctx context.Context, name string, args, result any) error {
	return c.r.CallQuery(ctx, name, args, result)
}

func (r *Replica) call(send func(string) (string, error), name string, args, result any) error {
	r.t.Helper()
	request, err := envelope.Encode(name, args)
	if err != nil {
		return err
	}
	value, err := send(string(request))
	if err != nil {
		return err
	}
	return envelope.DecodeResult(name, []byte(value), result)
}
