package sqlite

import (
	"errors"

	"github.com/diarchy/diarchy/fsm/typed"
	"github.com/diarchy/diarchy/internal/machine/envelope"
)

// TypedConfig is the [Config] of [NewTyped]. Leave Handle, Decode and Query unset: the handlers replace them.
type TypedConfig = Config[[]byte, []byte]

// A Handler connects a function to a declared command or query. Pass it to [NewTyped].
type Handler struct {
	addTo func(*envelope.Router[*Tx]) error
}

// OnCommand handles a command, under the rules of [Config].Handle: an error or a panic undoes it.
func OnCommand[A, R any](command typed.Command[A, R], handle func(*Tx, A) (R, error)) Handler {
	return Handler{func(r *envelope.Router[*Tx]) error { return envelope.Add(r, envelope.Command, string(command), handle) }}
}

// OnQuery handles a query, under the rules of [Config].Query.
func OnQuery[A, R any](query typed.Query[A, R], handle func(*Tx, A) (R, error)) Handler {
	return Handler{func(r *envelope.Router[*Tx]) error { return envelope.Add(r, envelope.Query, string(query), handle) }}
}

// NewTyped returns an empty machine for commands and queries that are declared with package typed. Its Open reports any
// mistake in the arguments.
func NewTyped(c TypedConfig, handlers ...Handler) *Machine[[]byte, []byte] {
	var mistake error
	if c.Handle != nil || c.Decode != nil || c.Query != nil {
		mistake = errors.New("sqlite.NewTyped takes no Handle, Decode or Query: use sqlite.OnCommand and sqlite.OnQuery")
	}
	var router envelope.Router[*Tx]
	for _, h := range handlers {
		mistake = errors.Join(mistake, h.addTo(&router))
	}
	c.Decode = func(request []byte) ([]byte, error) { return request, nil }
	c.Handle = func(tx *Tx, request []byte) ([]byte, error) { return router.Call(tx, envelope.Command, request) }
	c.Query = func(tx *Tx, request []byte) (any, error) { return router.Call(tx, envelope.Query, request) }
	return &Machine[[]byte, []byte]{config: c, mistake: mistake, isTyped: true}
}
