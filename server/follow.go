package server

import (
	"context"

	"github.com/diarchy/diarchy/framework/service"
)

// follower returns the service itself if it can follow a history. Otherwise it returns a wrapper
// that goes by numbers alone.
func follower(s service.Service) service.Follower {
	if f, ok := s.(service.Follower); ok {
		return f
	}
	return byNumbers{s}
}

type byNumbers struct{ s service.Service }

func (b byNumbers) TailFrom(ctx context.Context, group string, from service.Token, each func(service.TailEntry) error) error {
	return b.s.Tail(ctx, group, from.Number, each)
}

func (b byNumbers) WaitAfter(ctx context.Context, group string, after service.Token) (service.Token, error) {
	number, err := b.s.WaitIndex(ctx, group, after.Number)
	return service.Token{History: after.History, Number: number}, err
}
