// Package typed is the usual way to write a state machine in Go, and to call one.
//
// Declare each command, query and refusal once, in a package that the state machine and its clients share:
//
//	const (
//		Buy     = typed.Command[Order, Ticket]("buy")
//		ErrSold = typed.Refusal("already sold")
//	)
//
// The state is a plain struct, and the handlers are its methods. [New] adds decoding, locking and snapshots:
//
//	typed.New(typed.Config[Seats]{Name: "seats"}, typed.OnCommand(Buy, (*Seats).buy))
//
// A node takes an [fsm.Factory], so wrap that: func(context.Context) (fsm.Machine, error) { return typed.New(…), nil }.
//
// The same call works on a client, on an embedded node and in a test:
//
//	ticket, err := Buy.Call(ctx, group, Order{Seat: 12})
//	if errors.Is(err, ErrSold) { … }
//
// A request is {"buy": ARGUMENTS} in JSON, as in Python and TypeScript, so clients and state machines of all languages
// work together. A result is JSON too, except that a []byte is sent as it is.
//
// Package fsm/sqlite serves the same declarations from a database. For another encoding or store, implement
// [fsm.Machine]. Read calls.go first, then machine.go.
package typed

import (
	"context"
	"strings"

	"github.com/diarchy/diarchy/internal/machine/envelope"
)

// A Command is the name of a command with arguments A and result R. Use struct{} for none. A name consists of letters,
// digits and the characters _ - . /.
//
// Arguments with an unknown field or a wrong type are rejected before the handler runs. A missing field is zero.
type Command[A, R any] string

// Call executes the command and returns its result. It has the guarantees and errors of the target's Propose: a group
// retries until ctx ends, and executes the command once. A second Call is a second command.
func (c Command[A, R]) Call(ctx context.Context, to Target, args A) (R, error) {
	var result R
	err := to.CallCommand(ctx, string(c), args, &result)
	return result, err
}

// MustEncode returns the command as a client sends it, for examples and tests. It panics if args cannot be written as JSON.
func (c Command[A, R]) MustEncode(args A) []byte { return must(envelope.Encode(string(c), args)) }

// Decode returns the arguments if data is this command. It is for invariants, and for readers of the log.
func (c Command[A, R]) Decode(data []byte) (args A, ok bool) {
	name, encoded, ok := envelope.Split(data)
	if !ok || string(name) != string(c) {
		return args, false
	}
	args, err := envelope.DecodeArgs[A](encoded)
	return args, err == nil
}

// A Query is like a [Command], but only reads the state.
type Query[A, R any] string

// Call runs the query and returns its result. The read is linearizable, unless the target has other options.
func (q Query[A, R]) Call(ctx context.Context, to Target, args A) (R, error) {
	var result R
	err := to.CallQuery(ctx, string(q), args, &result)
	return result, err
}

// MustEncode is like [Command.MustEncode].
func (q Query[A, R]) MustEncode(args A) []byte { return must(envelope.Encode(string(q), args)) }

// A Target takes typed calls. These are targets: a Group or Session of package client or of an embedded node, and a Replica
// or Caller of package fsmtest. Wrap one to add tracing or a deadline to every call.
//
// Both methods send {name: args}, and decode the response into result, which is a pointer.
type Target interface {
	CallCommand(ctx context.Context, name string, args, result any) error
	CallQuery(ctx context.Context, name string, args, result any) error
}

// A Refusal is an error that keeps its identity on the way from a handler to the caller, so that [errors.Is] finds it there.
// Any other error arrives as text only. A handler may wrap one Refusal to add details:
//
//	fmt.Errorf("%w: seat %d", ErrSold, seat)
//
// The identity is the text, so do not change that while clients depend on it. It is sent first, wherever %w stands.
type Refusal string

func (r Refusal) Error() string { return string(r) }

// MatchesText reports whether a state machine's error text, such as [fsm.Result].Err, is this refusal. It must be the
// refusal's text, alone or followed by ": " and details.
func (r Refusal) MatchesText(text string) bool {
	details, ok := strings.CutPrefix(text, string(r))
	return ok && (details == "" || strings.HasPrefix(details, ": "))
}

func must(data []byte, err error) []byte {
	if err != nil {
		panic(err)
	}
	return data
}
