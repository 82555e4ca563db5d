package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/diarchy/diarchy/fsm"
)

// A Command is what clients send. Exactly one of its fields is set, for example
// {"add":{"item":"apples","count":3}}. For a new command, add a field here and a case in
// apply.
type Command struct {
	Add  *Add  `json:"add,omitempty"`
	Take *Take `json:"take,omitempty"`
}

// Add adds some of an item to the store.
type Add struct {
	Item  string `json:"item"`
	Count int    `json:"count"`
}

// Take removes some of an item from the store.
type Take struct {
	Item  string `json:"item"`
	Count int    `json:"count"`
}

// Stock is the current amount of an item. It is the answer to every command, and to a query for
// one item.
type Stock struct {
	Count   int       `json:"count"`
	Changed time.Time `json:"changed"`
}

// Machine is the replicated state. fsm.Typed decodes a command, calls apply and encodes
// the answer. fsm.Base provides the optional methods that this machine does not define.
type Machine struct {
	fsm.Base
	fsm.Typed[Command, Stock]

	mu    sync.RWMutex // locked by fsm.Typed while apply runs
	store map[string]Stock
}

// New returns an empty machine.
func New() *Machine {
	m := &Machine{store: map[string]Stock{}}
	m.Handle, m.Locker = m.apply, &m.mu
	m.Decode = fsm.StrictJSON[Command] // rejects unknown fields; the default ignores them
	return m
}

// Open describes the machine. Keep the name: Diarchy gives a machine only snapshots that
// were written under its name. Change the version when you change the format of commands
// or snapshots, so that Restore can recognise old snapshots by fsm.SnapshotInfo.
func (m *Machine) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{
		Name: "yourplugin", Version: "1",
		// Equal states write equal snapshots, so the replicas can compare them. The tests check this.
		Capabilities: fsm.Capabilities{CanonicalSnapshots: true},
		Commands:     fsm.Draw(example), Queries: fsm.Draw(exampleQuery), Invariant: m.invariant,
	}, nil
}

// invariant says what must always hold. Tests and 'diarchy plugin verify' search for
// commands that break it, and an upgrade checks it on the real state.
func (m *Machine) invariant(context.Context, fsm.Step) error {
	for item, s := range fsm.Sorted(m.store) {
		if s.Count < 0 {
			return fmt.Errorf("the stock of %q is %d", item, s.Count)
		}
	}
	return nil
}

// example returns a random command, as a client might send it. Tests and 'diarchy
// plugin verify' use these examples, so add one for every new command.
func example(r *rand.Rand) []byte {
	item, count := fmt.Sprintf("item %d", r.IntN(10)), r.IntN(20)
	all := []Command{
		{Add: &Add{Item: item, Count: count}},
		{Add: &Add{Item: item, Count: count}}, // twice, so that Take often succeeds
		{Take: &Take{Item: item, Count: count}},
	}
	b, _ := json.Marshal(all[r.IntN(len(all))]) // a Command can always be encoded
	return b
}

func exampleQuery(r *rand.Rand) []byte { return fmt.Appendf(nil, "item %d", r.IntN(10)) }

// These errors are answers to the client. They must be the same on every replica.
var (
	errNoCommand = errors.New("expected a command: add or take")
	errBadCount  = errors.New("expected an item, and a count from 1 to 1000000")
	errNotEnough = errors.New("not enough in stock")
)

const countMax = 1_000_000

// apply executes one command. Every replica runs the same commands in the same order,
// and must reach the same state. So apply may use only its arguments and the machine's
// state. Use e.When() for the time, e.ID() for a new identifier, e.Rand() for random
// numbers, and fsm.Sorted to iterate over a map.
func (m *Machine) apply(e fsm.Entry, c Command) (Stock, error) {
	switch {
	case c.Add != nil:
		return m.change(e, c.Add.Item, c.Add.Count, c.Add.Count)
	case c.Take != nil:
		return m.change(e, c.Take.Item, c.Take.Count, -c.Take.Count)
	}
	return Stock{}, errNoCommand
}

func (m *Machine) change(e fsm.Entry, item string, count, by int) (Stock, error) {
	s := m.store[item]
	switch {
	case item == "" || count < 1 || count > countMax:
		return Stock{}, errBadCount
	case s.Count+by < 0:
		return Stock{}, errNotEnough
	}
	s.Count, s.Changed = s.Count+by, e.When()
	m.store[item] = s
	return s, nil
}

// Query returns the stock of one item, or the whole store if the query is empty. It
// must not change anything. It can run at any time except while a command is executed.
func (m *Machine) Query(_ context.Context, q fsm.Query) ([]byte, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if len(q.Data) == 0 {
		return json.Marshal(m.store)
	}
	s, ok := m.store[string(q.Data)]
	if !ok {
		return nil, fmt.Errorf("unknown item %q", q.Data)
	}
	return json.Marshal(s)
}

// Snapshot captures the state. It must contain everything: a replica that restarts
// knows only what is in the snapshot and in the commands after it.
func (m *Machine) Snapshot(context.Context) (fsm.Snapshot, error) { return fsm.SnapshotJSON(m.store) }

// Restore replaces the whole state with the one in a snapshot.
func (m *Machine) Restore(_ context.Context, _ fsm.SnapshotInfo, r io.Reader) error {
	store, err := fsm.RestoreJSON[map[string]Stock](r)
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.store = store
	return nil
}
