// Package reuse protects a state that a factory returns again and again, such as the one FSM of a program that was written for
// hashicorp/raft. The host says why it opens a state machine, and the adapter around the state claims it for that purpose.
//
// It is not a lock on the state's data. Read this file first; identity.go says when two values are the same state.
package reuse

import (
	"context"
	"errors"
	"maps"
	"reflect"
	"sync"
)

// A Purpose says why a state machine is opened.
type Purpose uint8

// The purposes.
const (
	Spare    Purpose = iota // for a trial, or anything else that is not a replica's own state
	Replays                 // a replica executes its log from the start
	Restores                // a replica first loads a snapshot or a backup
)

type purposeKey struct{}

// For returns the context for fsm.Machine.Open. Without it, the purpose is Spare.
func For(ctx context.Context, p Purpose) context.Context {
	return context.WithValue(ctx, purposeKey{}, p)
}

// The errors of Take and Claim.Apply. Nothing has touched the state.
var (
	ErrInUse = errors.New("the factory has returned an FSM that is in use: let it return a new one for each call")
	ErrStale = errors.New("the factory has returned an FSM that has earlier state, and there is no snapshot to reset it: " +
		"restart the process, or let the factory return a new FSM for each call")
)

// usage is what has happened to one state.
type usage struct {
	isOpen    bool
	hasServed bool // a replica has had it, so the program may read it at any time
	hasState  bool
}

func (u usage) refusal(p Purpose) error {
	switch {
	case u.isOpen, u.hasServed && p == Spare:
		return ErrInUse
	case u.hasState && p == Replays:
		return ErrStale
	}
	return nil
}

type record struct {
	identity
	usage
}

var (
	mu          sync.Mutex // also for each usage
	records     = map[string]*record{}
	servedEmpty = map[reflect.Type]bool{} // see takeEmpty
)

// A Claim is one state machine's hold on a state. Apply and Restore must not run concurrently. A nil Claim allows everything.
type Claim struct {
	record    *record
	isCurrent bool // the state has only what was applied or restored under this claim
	release   sync.Once
}

// Take claims a state until Release. The claim is nil if the value has no identity.
func Take(ctx context.Context, state any) (*Claim, error) {
	purpose, _ := ctx.Value(purposeKey{}).(Purpose)
	mu.Lock()
	defer mu.Unlock()
	id, ok := identify(state)
	if !ok {
		return nil, takeEmpty(state, purpose)
	}
	maps.DeleteFunc(records, func(_ string, r *record) bool { return !r.isAlive() })
	r := records[id.key]
	if r == nil {
		r = &record{identity: id}
		records[id.key] = r
	}
	if err := r.refusal(purpose); err != nil {
		return nil, err
	}
	r.isOpen, r.hasServed = true, r.hasServed || purpose != Spare
	return &Claim{record: r}, nil
}

// takeEmpty keeps spares away from a type without fields once a replica has had it, because its state can only be in package
// variables or files. It refuses no replica, because the type may have no state at all.
func takeEmpty(state any, p Purpose) error {
	switch v := reflect.Indirect(reflect.ValueOf(state)); {
	case !v.IsValid() || v.Type().Size() > 0:
	case p != Spare:
		servedEmpty[v.Type()] = true
	case servedEmpty[v.Type()]:
		return ErrInUse
	}
	return nil
}

// Apply is called before the state gets commands. It refuses them if the state may have them already.
func (c *Claim) Apply() error {
	if c == nil || c.isCurrent {
		return nil
	}
	mu.Lock()
	defer mu.Unlock()
	if c.record.hasState {
		return ErrStale
	}
	c.record.hasState, c.isCurrent = true, true
	return nil
}

// Restore is called before a snapshot replaces the state.
func (c *Claim) Restore() {
	if c == nil {
		return
	}
	mu.Lock()
	defer mu.Unlock()
	c.record.hasState, c.isCurrent = true, true
}

// Release lets another state machine take the state. It may be repeated.
func (c *Claim) Release() {
	if c == nil {
		return
	}
	c.release.Do(func() {
		mu.Lock()
		defer mu.Unlock()
		c.record.isOpen = false
	})
}
