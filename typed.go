package diarchy

import (
	"context"
	"errors"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/machine/envelope"
)

// OpenGroup is the function [OpenGroup] for a state machine whose commands and queries are declared with package
// fsm/typed. Pass the group to their Call methods.
func (n *Node) OpenGroup(ctx context.Context, spec GroupSpec) (*Group[any, any], error) {
	return OpenGroup[any, any](ctx, n, spec)
}

// CallCommand implements typed.Target, with the guarantees and errors of [Group.Propose].
func (g *Group[C, R]) CallCommand(ctx context.Context, name string, args, result any) error {
	return callCommand(ctx, g.g.propose, name, args, result)
}

// CallQuery implements typed.Target, with a linearizable read. If the state machine rejects the query, the error matches
// both engine.ErrInvalid and [ErrRefused].
func (g *Group[C, R]) CallQuery(ctx context.Context, name string, args, result any) error {
	return g.g.callQuery(ctx, name, args, result)
}

// CallCommand implements typed.Target, with the guarantees and errors of [Session.Propose].
func (s *Session[C, R]) CallCommand(ctx context.Context, name string, args, result any) error {
	return callCommand(ctx, s.s.propose, name, args, result)
}

// CallQuery implements typed.Target, like [Group.CallQuery]. A query does not use the session.
func (s *Session[C, R]) CallQuery(ctx context.Context, name string, args, result any) error {
	return s.s.g.callQuery(ctx, name, args, result)
}

func callCommand(ctx context.Context, execute func(context.Context, []byte) ([]byte, error), name string, args, result any) error {
	request, err := envelope.Encode(name, args)
	if err != nil {
		return engine.ErrInvalid.Because("%s", err)
	}
	value, err := execute(ctx, request)
	if errors.Is(err, ErrRefused) {
		return envelope.Refused(engine.AsError(err).Message, err)
	} else if err != nil {
		return err
	}
	if err := envelope.DecodeResult(name, value, result); err != nil {
		return engine.ErrResultGone.Because("%s", err)
	}
	return nil
}

func (g *group) callQuery(ctx context.Context, name string, args, result any) error {
	request, err := envelope.Encode(name, args)
	if err != nil {
		return engine.ErrInvalid.Because("%s", err)
	}
	value, err := g.query(ctx, request)
	if err != nil {
		if text, ok := envelope.QueryRefusal(engine.AsError(err).Message); ok && errors.Is(err, engine.ErrInvalid) {
			return envelope.Refused(text, err, ErrRefused)
		}
		return err
	}
	if err := envelope.DecodeResult(name, value, result); err != nil {
		return engine.ErrInvalid.Because("%s", err)
	}
	return nil
}
