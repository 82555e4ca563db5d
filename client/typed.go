package client

import (
	"context"
	"errors"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/fsm/typed"
	"github.com/diarchy/diarchy/internal/machine/envelope"
)

// CallOptions change typed calls; see [Group.With].
type CallOptions struct {
	// Read applies to queries.
	Read ReadOptions
	// WithoutSession sends commands with [Group.ProposeWithoutSession].
	WithoutSession bool
	// Token, if set, receives the token of each successful call. The target is then not safe for concurrent use.
	Token *Token
	// Duplicate, if set, receives [Result.Duplicate] of each command, with the same restriction.
	Duplicate *bool
}

// With returns a target for typed calls with options. Without options, the group itself is the target.
func (g *Group) With(o CallOptions) typed.Target {
	if o.WithoutSession {
		return &target{g, g.ProposeWithoutSession, o}
	}
	return &target{g, g.Propose, o}
}

// CallCommand implements [typed.Target], with [Group.Propose].
func (g *Group) CallCommand(ctx context.Context, name string, args, result any) error {
	return g.With(CallOptions{}).CallCommand(ctx, name, args, result)
}

// CallQuery implements [typed.Target], with a linearizable read. If the state machine rejects the query, the error has
// the code "invalid", like that of [Group.Query], and also matches [ErrRefused].
func (g *Group) CallQuery(ctx context.Context, name string, args, result any) error {
	return g.With(CallOptions{}).CallQuery(ctx, name, args, result)
}

// CallCommand implements [typed.Target], with [Session.Propose].
func (s *Session) CallCommand(ctx context.Context, name string, args, result any) error {
	return (&target{group: s.g, propose: s.Propose}).CallCommand(ctx, name, args, result)
}

// CallQuery implements [typed.Target], like [Group.CallQuery]. A query does not use the session.
func (s *Session) CallQuery(ctx context.Context, name string, args, result any) error {
	return s.g.CallQuery(ctx, name, args, result)
}

type target struct {
	group   *Group
	propose func(context.Context, []byte) (Result, error)
	options CallOptions
}

func (t *target) CallCommand(ctx context.Context, name string, args, result any) error {
	request, err := envelope.Encode(name, args)
	if err != nil {
		return &Error{Code: pb.CodeInvalid, Message: err.Error()}
	}
	res, err := t.propose(ctx, request)
	if t.options.Duplicate != nil {
		*t.options.Duplicate = res.Duplicate
	}
	if errors.Is(err, ErrRefused) {
		return envelope.Refused(err.Error(), err)
	} else if err != nil {
		return err
	}
	if err := envelope.DecodeResult(name, res.Value, result); err != nil {
		return &Error{Code: pb.CodeResultGone, Happened: Yes, Message: err.Error(), Index: res.Token.Number}
	}
	t.report(res.Token)
	return nil
}

func (t *target) CallQuery(ctx context.Context, name string, args, result any) error {
	request, err := envelope.Encode(name, args)
	if err != nil {
		return &Error{Code: pb.CodeInvalid, Message: err.Error()}
	}
	res, err := t.group.Query(ctx, request, t.options.Read)
	if err != nil {
		if text, ok := envelope.QueryRefusal(err.Error()); ok && errors.Is(err, ErrInvalid) {
			return envelope.Refused(text, err, ErrRefused)
		}
		return err
	}
	if err := envelope.DecodeResult(name, res.Value, result); err != nil {
		return &Error{Code: pb.CodeInvalid, Message: err.Error()}
	}
	t.report(res.Token)
	return nil
}

func (t *target) report(token Token) {
	if t.options.Token != nil {
		*t.options.Token = token
	}
}
