package typed

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/envelope"
)

// A Handler connects a method of the state S to a command, a query, timers or notices. Pass it to [New].
//
// Handlers must be deterministic: see package fsm. They must keep neither the [Context] nor a pointer into the state.
type Handler[S any] struct {
	addTo func(*Machine[S]) error
}

// OnCommand handles a command. An error rejects the command but undoes nothing, so validate before you change the state.
// To defer the result, return the error of [fsm.Calls.Wait], and call [Context.Answer] later.
func OnCommand[S, A, R any](command Command[A, R], handle func(*S, *Context, A) (R, error)) Handler[S] {
	if !hasTime(reflect.TypeFor[A](), map[reflect.Type]bool{}) {
		return onRequest(envelope.Command, string(command), handle)
	}
	// A time.Time reads offsets such as +24:00, but cannot write them. In the state, one would make every snapshot fail.
	return onRequest(envelope.Command, string(command), func(s *S, c *Context, args A) (none R, _ error) {
		if _, err := json.Marshal(&args); err != nil {
			return none, fmt.Errorf("invalid arguments for %s: a time is out of range", command)
		}
		return handle(s, c, args)
	})
}

// OnQuery handles a query. It must not change the state. Queries run concurrently with each other, but never with a command.
func OnQuery[S, A, R any](query Query[A, R], handle func(*S, *Context, A) (R, error)) Handler[S] {
	return onRequest(envelope.Query, string(query), handle)
}

func onRequest[S, A, R any](kind envelope.Kind, name string, handle func(*S, *Context, A) (R, error)) Handler[S] {
	return Handler[S]{func(m *Machine[S]) error {
		return envelope.Add(&m.router, kind, name, func(c *Context, args A) (R, error) { return handle(&m.state, c, args) })
	}}
}

// OnTimer handles each timer that is due, before any command of that time. S must have exactly one field of type
// [fsm.Timers]. For several kinds of timers, put the kind into T.
func OnTimer[S, T any](handle func(*S, *Context, fsm.Timer[T])) Handler[S] {
	return Handler[S]{func(m *Machine[S]) error {
		timers := fieldsOf[fsm.Timers[T]](&m.state)
		if len(timers) != 1 {
			return fmt.Errorf("OnTimer needs exactly one field of type fsm.Timers[%s] in %s", reflect.TypeFor[T](), reflect.TypeFor[S]())
		}
		if m.hasTimers {
			return errors.New("OnTimer is given twice")
		}
		m.hasTimers = true
		m.executor.Timers = timers[0].OnFire(func(t fsm.Timer[T]) { handle(&m.state, m.timerContext(t.Key, t.At), t) })
		return nil
	}}
}

// OnNotice handles the end of a session, and the cancellation of a waiting call.
//
// With or without it, the calls that a notice ends are removed from the [fsm.Calls] fields of S. The handler gets them as
// withdrawn. It must call [fsm.Calls.Drop] on any queue that is nested deeper, as in a map.
func OnNotice[S any](handle func(s *S, c *Context, n fsm.Notice, withdrawn []fsm.Call)) Handler[S] {
	return Handler[S]{func(m *Machine[S]) error {
		if m.onNotice != nil {
			return errors.New("OnNotice is given twice")
		}
		m.onNotice = handle
		return nil
	}}
}

// A Context gives a handler the replicated time, identifiers and random numbers, and takes its events and deferred results.
// It is valid until the handler returns. It is not a context.Context: a deadline would end a command on some replicas only.
type Context struct {
	// Entry is the command. In a query it has Index, Time and Data. In a timer or notice it has only Time.
	fsm.Entry

	executor *executor      // nil in a query
	timer    uint64         // takes the place of Index in ID and Rand; 0 outside a timer
	ofQuery  *fsm.Generator // made at its first use
}

// NewID returns a new UUID at each call; see [fsm.Generator.NewID].
func (c *Context) NewID() string { return c.generator().NewID() }

// Random returns the random numbers. A further call continues their sequence. A query has no [fsm.Seed].
func (c *Context) Random() *rand.Rand { return c.generator().Random() }

type generator interface {
	NewID() string
	Random() *rand.Rand
}

func (c *Context) generator() generator {
	if c.executor != nil {
		return c.executor
	}
	if c.ofQuery == nil {
		c.ofQuery = fsm.NewGenerator(c.Entry)
	}
	return c.ofQuery
}

// ID is [fsm.Entry.ID]. Each command and each timer has one, so a second call returns the same. Notices that are handled
// together share theirs.
//
// Deprecated: use [Context.NewID]. Its values are different, so change over in a new version of the state machine.
func (c *Context) ID() string { return c.seed().ID() }

// Rand is [fsm.Entry.Rand]. Each call starts the sequence again, which is the same wherever ID is.
//
// Deprecated: use [Context.Random]. Its values are different, so change over in a new version of the state machine.
func (c *Context) Rand() *rand.Rand { return c.seed().Rand() }

func (c *Context) seed() fsm.Entry { return fsm.Entry{Index: cmp.Or(c.timer, c.Index), Time: c.Time} }

// Emit sends an event to the subscribers of a topic. It panics in a query, or if v cannot be written as JSON.
func (c *Context) Emit(topic string, v any) {
	c.outputs().Send(fsm.Event(topic, must(envelope.EncodeValue(envelope.Addressable(v)))))
}

// Answer completes the waiting command with the given Index. The result should have that command's result type.
// Answer panics when Emit would.
func (c *Context) Answer(index uint64, result any) {
	c.outputs().Answer(index, must(envelope.EncodeValue(envelope.Addressable(result))))
}

// Refuse is like Answer, but rejects the waiting command.
func (c *Context) Refuse(index uint64, err error) {
	c.outputs().Refuse(index, envelope.RefusalFirst(err))
}

func (c *Context) outputs() *executor {
	if c.executor == nil {
		panic("typed: only a command, a timer or a notice can emit events and answer calls")
	}
	return c.executor
}
