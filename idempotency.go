package diarchy

import (
	"context"
	"unicode/utf8"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/protocol/owners"
)

// Keyed sends one command with an idempotency key. The group executes it once, whichever node's program repeats it
// while the group keeps the key, by default for an hour. A repeat gets the first result or rejection. Clients of the
// client port have their own keys.
//
// In addition to the errors of [Group.Propose], these say that the command was not executed:
//   - engine.ErrInvalid: the key is not 1 to 255 bytes of UTF-8.
//   - engine.ErrUnsupported: the cluster is below feature level 8.
//   - engine.ErrKeyReused: an earlier command with this key and other bytes was executed, as the error's Index.
//     A release that adds a field to a command causes this for a repeat, so do not report the operation as failed.
//   - engine.ErrTooManyKeys: the group has no room for a new key.
//
// If the first command's result was deferred, a repeat gets engine.ErrWaiting, and later that result or [ErrGivenUp].
type Keyed[C, R any] struct {
	g      *group
	submit func(context.Context, service.Command) (service.Receipt, error)
	key    string
}

// WithIdempotencyKey returns the group for one command with this key. It is also a target for a typed call.
func (g *Group[C, R]) WithIdempotencyKey(key string) Keyed[C, R] {
	return Keyed[C, R]{g.g, g.g.submit, key}
}

// WithIdempotencyKey is [Group.WithIdempotencyKey] for a command in this session. A repeat may use another session.
func (s *Session[C, R]) WithIdempotencyKey(key string) Keyed[C, R] {
	return Keyed[C, R]{s.s.g, s.s.submit, key}
}

// Propose is [Group.Propose] or [Session.Propose], with the key.
func (k Keyed[C, R]) Propose(ctx context.Context, command C) (R, error) {
	answer, _, err := k.ProposeWithReceipt(ctx, command)
	return answer, err
}

// A Receipt describes the execution of a command.
type Receipt struct {
	// Index is the command's number, which the state machine gets as fsm.Entry.Index.
	Index uint64
	// Duplicate is true if an earlier call, or an earlier attempt of this one, had executed the command.
	Duplicate bool
}

// ProposeWithReceipt is [Keyed.Propose], and also returns a receipt with a result or a rejection.
func (k Keyed[C, R]) ProposeWithReceipt(ctx context.Context, command C) (answer R, receipt Receipt, err error) {
	answer, err = propose[R](ctx, k.g.name, command, func(ctx context.Context, data []byte) ([]byte, error) {
		r, err := k.execute(ctx, data)
		receipt = Receipt{Index: r.Token.Number, Duplicate: r.Duplicate}
		return r.Value, err
	})
	return answer, receipt, err
}

// CallCommand implements typed.Target, with the guarantees and errors of [Keyed.Propose].
func (k Keyed[C, R]) CallCommand(ctx context.Context, name string, args, result any) error {
	return callCommand(ctx, Keyed[[]byte, []byte](k).Propose, name, args, result)
}

// CallQuery implements typed.Target, like [Group.CallQuery]. A query does not use the key.
func (k Keyed[C, R]) CallQuery(ctx context.Context, name string, args, result any) error {
	return k.g.callQuery(ctx, name, args, result)
}

func (k Keyed[C, R]) execute(ctx context.Context, data []byte) (service.Receipt, error) {
	key := service.IdempotencyKey{Name: k.key, Owner: owners.Program}
	if err := key.Validate(); err != nil {
		return service.Receipt{}, err
	}
	if !utf8.ValidString(key.Name) {
		return service.Receipt{}, engine.ErrInvalid.Because("an idempotency key must be UTF-8: encode a binary one as hex; nothing was done")
	}
	return k.submit(ctx, service.Command{Data: data, Key: key})
}
